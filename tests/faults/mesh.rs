//! Tests three sites in a full mesh with concurrent writes, crashes, pauses and network faults. Afterwards all sites
//! must have identical versions, including every acknowledged write, and replication must go idle.
use crate::harness::Site;
use crate::harness::cores;
use crate::harness::fleet::kills;
use crate::harness::fleet::load::{Load, Settings};
use crate::harness::fleet::oracle::Oracle;
use crate::harness::fleet::proxy::Fault;
use crate::harness::fleet::s3::Miss;
use crate::harness::fleet::view::{View, nothing};
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::rng::Rng;
use futures::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const NAMES: [&str; 3] = ["fra", "ams", "waw"];
const LOAD: Settings = Settings { clients: 3, pause: Duration::from_millis(150), prefix: "" };
/// Everything is everywhere within this time after the last fault.
const HEAL: Duration = Duration::from_mins(3);
/// A network fault is waited for so long to do something; every link sends several times a second.
const BITE: Duration = Duration::from_secs(3);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: many kills"]
async fn three_sites_converge_after_kills_pauses_and_a_bad_network() {
    let _core = cores::reserve().await;
    let (mut rng, _replay) = Rng::of("three_sites_converge", 0x3517);
    let fleet = Fleet::start(&NAMES, 4).await;
    let oracle = Arc::new(Oracle::default());
    let loads: Vec<_> =
        (0..).zip(&fleet.sites).map(|(i, site)| Load::start(i, site, &oracle, LOAD, &mut rng)).collect();
    let honest = Honest::start(&fleet, &oracle, rng.fork());

    let most = kills(30);
    let (mut killed, mut paused, mut faults, mut bitten) = (0, 0, 0, [0; Fault::KINDS.len()]);
    while killed < most {
        if rng.chance(50) {
            fleet.heal();
        }
        if rng.chance(60) {
            let (proxy, kind) = (rng.index(fleet.proxies.len()), faults % bitten.len());
            let fault = Fault::of_kind(kind, &mut rng);
            bitten[kind] += u64::from(fleet.proxies[proxy].bite(fault, BITE).await);
            faults += 1;
        }
        tokio::time::sleep(Duration::from_millis(rng.range(0, 1500))).await;
        let site = &fleet.sites[rng.index(fleet.sites.len())];
        if rng.chance(20) {
            pause(site, &mut rng).await;
            paused += 1;
        } else {
            killed += kill(site, most - killed, &mut rng).await;
        }
    }
    fleet.heal();
    for load in loads {
        load.stop().await;
    }
    fleet.drained(HEAL).await;
    let looks = honest.stop().await;
    println!("{killed} kills, {paused} pauses, {faults} network faults, {looks} looks at links, {:?}", oracle.counts());
    println!("network faults that did something: {:?}", Fault::KINDS.iter().zip(bitten).collect::<Vec<_>>());
    assert!(oracle.counts().acked > 10 * most && looks > 0, "a tame run");
    let is_whole = most < 30 || (paused > 0 && bitten.iter().all(|times| *times > 0));
    assert!(is_whole, "something never happened: {paused} pauses, {bitten:?} of {:?}", Fault::KINDS);

    let views = alike(&fleet, &oracle).await;
    println!("{} versions on each site", views[0].versions());
    silent(&fleet).await;
    fleet.no_alarm();
}

/// Kills a site, perhaps again while it starts; so many kills.
async fn kill(site: &Site, most: u64, rng: &mut Rng) -> u64 {
    let mut killed = 1;
    site.kill().await;
    tokio::time::sleep(Duration::from_millis(rng.range(0, 1000))).await;
    while killed < most && rng.chance(35) {
        site.spawn();
        tokio::time::sleep(Duration::from_millis(rng.range(0, 600))).await;
        site.kill().await;
        killed += 1;
    }
    site.start().await;
    killed
}

/// Stops a site in its tracks, sometimes for longer than its peers have patience.
async fn pause(site: &Site, rng: &mut Rng) {
    site.signal("-STOP").await;
    tokio::time::sleep(Duration::from_millis(rng.range(300, 5500))).await;
    site.signal("-CONT").await;
}

/// All running sites show the same and what the oracle knows, through S3 and through `isthmus bucket diff`.
pub async fn alike(fleet: &Fleet, oracle: &Oracle) -> Vec<View> {
    let sites: Vec<_> = fleet.sites.iter().filter(|s| s.s3_if_up().is_some()).collect();
    let doors: Vec<_> = sites.iter().map(|s| s.s3()).collect();
    let views = join_all(doors.iter().map(|s3| View::read(s3, oracle, ""))).await;
    for (site, view) in sites.iter().zip(&views) {
        nothing(&format!("site {}", site.name), &oracle.judge(view));
        nothing(&format!("{} against {}", sites[0].name, site.name), &views[0].differences(view));
    }
    for site in &sites[1..] {
        let mut diff = crate::harness::command();
        diff.args(["bucket", "diff", BUCKET]).arg(sites[0].socket()).arg(site.socket());
        let said = diff.output().expect("run isthmus bucket diff");
        assert_eq!(said.status.code(), Some(0), "{}", String::from_utf8_lossy(&said.stdout));
    }
    views
}

/// After quiesce nothing travels any more: no version is sent, none is tried.
pub async fn silent(fleet: &Fleet) {
    let before = traffic(fleet).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(before, traffic(fleet).await, "versions still travel between sites that are alike");
}

/// Every counter of versions, bytes and attempts of every link.
async fn traffic(fleet: &Fleet) -> Vec<String> {
    let mut counters = Vec::new();
    for site in fleet.sites.iter().filter(|s| s.s3_if_up().is_some()) {
        let text = site.metrics().await;
        let words = ["isthmus_link_versions_total", "isthmus_link_bytes_total", "isthmus_link_attempts_failed_total"];
        let lines = text.lines().filter(|l| words.iter().any(|w| l.starts_with(w)));
        counters.extend(lines.map(|l| format!("{} {l}", site.name)));
    }
    assert!(!counters.is_empty(), "links count what they send");
    counters.sort();
    counters
}

/// Looks at links all the time: one that shows nothing pending at a moment has sent everything acked before it.
struct Honest {
    stop: CancellationToken,
    task: JoinHandle<u64>,
}

impl Honest {
    fn start(fleet: &Fleet, oracle: &Arc<Oracle>, mut rng: Rng) -> Honest {
        let stop = CancellationToken::new();
        let (token, sites, oracle) = (stop.clone(), fleet.sites.clone(), oracle.clone());
        let task = tokio::spawn(async move {
            let mut looks = 0;
            while !token.is_cancelled() {
                let at = rng.index(sites.len());
                looks += look(&sites, at, &oracle).await;
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            looks
        });
        Honest { stop, task }
    }
    async fn stop(self) -> u64 {
        self.stop.cancel();
        self.task.await.expect("a link showed nothing pending while something was")
    }
}

/// One look at the links of a site: how many showed nothing pending and were right.
async fn look(sites: &[Arc<Site>], at: usize, oracle: &Oracle) -> u64 {
    let Ok(Ok(report)) = tokio::time::timeout(Duration::from_secs(1), sites[at].status()).await else { return 0 };
    let mut right = 0;
    for link in report.links.iter().filter(|l| l.backlog_versions == Some(0)) {
        let Some(version) = oracle.newest_before(at, link.measured_at) else { continue };
        let peer = sites.iter().find(|s| s.name == link.peer).expect("a peer is a site");
        let Some(s3) = peer.s3_if_up() else { continue };
        let there = s3.client.head_object().bucket(BUCKET).key(&version.key).version_id(&version.id).send().await;
        match there.map_err(crate::harness::fleet::s3::miss) {
            Ok(_) => right += 1,
            Err(Miss::Unknown(_)) => {}
            Err(Miss::Refused(status, _)) => {
                let gone = oracle.gone(&version.key, &version.id);
                let what = format!("{version:?} answered {status} at {}: {link:?}", link.peer);
                assert_ne!(gone, crate::harness::fleet::oracle::Gone::No, "P12: shown as there and not there: {what}");
            }
        }
    }
    right
}
