//! Both options together, at sites whose store and replicator are separate processes, and the refusal of an old peer.
use super::both_options;
use super::conditional::{forward_every_kind_of_write, race};
use super::s3::{MIB, content};
use super::sites::Sites;
use super::synchronous::change_and_check_the_peer;
use crate::harness::cores;
use crate::harness::{Layout, Site};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: several sites under load"]
async fn both_options_hold_with_store_and_replicator_in_separate_processes() {
    let _core = cores::reserve().await;
    let sites = Sites::start_as(&[Layout::SeparateRoles; 2], both_options()).await;
    let [fra, ams] = sites.pair();
    forward_every_kind_of_write(&sites).await;
    race(&sites, "race", 4096).await;
    Box::pin(change_and_check_the_peer(&sites, ams, fra)).await;
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many nodes"]
async fn a_store_on_four_nodes_forwards_decides_and_replicates_synchronously() {
    let _core = cores::reserve().await;
    let sites = Sites::start_as(&[Layout::OneProcess, Layout::FourNodes], both_options()).await;
    let [fra, ams] = sites.pair();
    let forward_and_race = async |from: &Site| {
        for size in [4096, 3 * MIB] {
            let (key, body) = (format!("{}/{size}", from.name), content("body", size));
            let id = from.orders().create(&key, &body).await.unwrap();
            tokio::join!(fra.orders().assert_has(&key, &id, &body), ams.orders().assert_has(&key, &id, &body));
        }
        race(&sites, &format!("{}/race", from.name), 4096).await;
    };
    Box::pin(forward_and_race(ams)).await;
    Box::pin(change_and_check_the_peer(&sites, ams, fra)).await;
    ams.until_succeeds("failover take-over fra").await;
    Box::pin(forward_and_race(fra)).await;
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: needs an older binary"]
async fn a_peer_before_0_4_0_is_refused_and_both_sites_say_what_to_upgrade() {
    let binary = std::env::var_os("ISTHMUS_OLD_BINARY").expect("ISTHMUS_OLD_BINARY names a release before 0.4.0");
    let mut sites = Sites::write(&[Layout::OneProcess; 2], both_options()).await;
    sites.all[1].processes[0].program = binary.into();
    sites.all.iter().for_each(|site| sites.set_options(site, &serde_json::json!({})));
    sites.all.iter().for_each(Site::spawn_all);

    for site in sites.pair() {
        let names_the_upgrade = async || {
            let peers = site.status().await.map(|report| report.peers).unwrap_or_default();
            let mut errors = peers.into_iter().filter(|peer| !peer.is_up).filter_map(|peer| peer.last_error);
            errors.any(|error| error.contains("upgrade it to 0.4.0 first"))
        };
        site.until("the status names the upgrade", names_the_upgrade).await;
    }
}
