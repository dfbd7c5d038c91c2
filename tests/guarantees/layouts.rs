//! Both options together, at sites whose store and replicator are separate processes, and with an older peer.
use super::both_options;
use super::conditional::{forward_every_kind_of_write, race};
use super::s3::{MIB, content, status};
use super::sites::Sites;
use super::synchronous::change_and_check_the_peer;
use crate::harness::cores;
use crate::harness::{Layout, Site};
use isthmus_report::guarantee::PEER_TOO_OLD;
use serde_json::json;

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
    ams.until_succeeds("failover --peer fra --take-over").await;
    Box::pin(forward_and_race(fra)).await;
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: needs an older binary"]
async fn a_peer_of_a_release_without_the_options_is_reported_as_too_old() {
    let binary =
        std::env::var_os("ISTHMUS_OLD_BINARY").expect("ISTHMUS_OLD_BINARY names a release without the options");
    let mut sites = Sites::write(&[Layout::OneProcess; 2], both_options()).await;
    sites.all[1].processes[0].program = binary.into();
    let [fra, ams] = sites.pair();
    let decides = json!({"decidingSite": "fra"});
    sites.set_options(fra, &json!({"conditionalWrites": decides, "synchronous": {"peers": "One", "timeout": "5s"}}));
    sites.set_options(ams, &json!({}));
    sites.all.iter().for_each(Site::spawn_all);
    fra.until_reason(|it| it.conditional_writes, PEER_TOO_OLD).await;
    fra.until_reason(|it| it.synchronous, PEER_TOO_OLD).await;

    let body = content("body", 100);
    assert_eq!(status(fra.orders().put("synchronous", &body).send().await), 503, "an old peer cannot confirm a write");

    sites.set_options(fra, &json!({"conditionalWrites": decides}));
    let id = fra.orders().write_object("plain", &body).await;
    ams.until("the write arrives", async || ams.orders().get("plain").send().await.is_ok()).await;
    ams.orders().assert_has("plain", &id, &body).await;
    assert_eq!(status(fra.orders().put("conditional", &body).if_none_match("*").send().await), 503);
}
