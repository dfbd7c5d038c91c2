//! Moves the role of the deciding site: planned handovers under load, and forced takeovers.
use super::conditional::race;
use super::decided_by;
use super::s3::{Failure, content, settled, status};
use super::sites::{PAUSE, ROUND_TRIP, Sites};
use crate::harness::{Layout, Site};
use bytes::Bytes;
use serde_json::json;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;
use test_support::latency::LineState;
use tokio::time::{Instant, sleep};

/// The store's shortest timeout for a conditional write. Only a stalled machine makes a write wait that long during a
/// handover, so a 503 is tolerated after this time and never before.
const STALL: Duration = Duration::from_secs(3);
const FORCE: &str = "failover take-over fra --force";

/// A counter in one object, which a writer at each site increments with `If-Match`.
#[derive(Default)]
struct Counter {
    /// The values whose write was acknowledged.
    acknowledged: RefCell<BTreeSet<u64>>,
    is_stopped: Cell<bool>,
}

impl Counter {
    const KEY: &str = "counter";

    /// Returns the value and the ETag.
    async fn read(site: &Site) -> (u64, String) {
        let object = settled(async || site.orders().get(Self::KEY).send().await).await.expect("read the counter");
        let body = object.body.collect().await.expect("read the counter").to_vec();
        (String::from_utf8_lossy(&body).parse().expect("a number"), object.e_tag.expect("an ETag"))
    }

    async fn increment_until_stopped(&self, site: &Site) {
        while !self.is_stopped.get() {
            let (value, etag) = Self::read(site).await;
            let (next, began) = (value + 1, Instant::now());
            let written = site.orders().put(Self::KEY, &Bytes::from(next.to_string())).if_match(etag).send().await;
            match written.map_err(Failure::from) {
                Ok(_) => assert!(self.acknowledged.borrow_mut().insert(next), "two writers wrote {next}"),
                Err(Failure { status: 412, .. }) => {}
                Err(failure) if failure.is_transient() && began.elapsed() >= STALL => println!("stalled: {failure:?}"),
                Err(failure) => panic!("a write failed at {} after {:?}: {failure:?}", site.name, began.elapsed()),
            }
            // Without a pause, the writer at the deciding site would always win.
            sleep(PAUSE * (next % 3) as u32).await;
        }
    }

    /// Waits until both sites know that `decider` decides, and the counter advances.
    async fn until_advanced_under(&self, sites: &Sites, decider: &str) {
        for site in sites.pair() {
            site.until_decided_by(decider).await;
        }
        let count = || self.acknowledged.borrow().len();
        let target = count() + 5;
        sites.all[0].until("the counter advances", async || count() >= target).await;
    }
}

/// Runs `steps` while a writer at each site increments a counter, and checks that no increment was lost.
async fn under_load(sites: &Sites, steps: impl AsyncFnOnce(&Counter)) {
    let [fra, ams] = sites.pair();
    let counter = Counter::default();
    ams.orders().create(Counter::KEY, &Bytes::from("0")).await.expect("the key is new");
    let steps = Box::pin(async {
        counter.until_advanced_under(sites, "fra").await;
        steps(&counter).await;
        counter.is_stopped.set(true);
    });
    tokio::join!(counter.increment_until_stopped(fra), counter.increment_until_stopped(ams), steps);
    sites.verify().await;
    let last = counter.acknowledged.take().pop_last().expect("the counter has advanced");
    for site in [fra, ams] {
        assert!(Counter::read(site).await.0 >= last, "{} has lost increment {last}", site.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_handover_by_command_fails_no_request_and_loses_no_update() {
    let sites = Sites::start(decided_by("fra")).await;
    let [fra, _] = sites.pair();
    under_load(&sites, async |counter| {
        fra.until_succeeds("failover hand-over ams").await;
        counter.until_advanced_under(&sites, "ams").await;
        fra.until_reason(|it| it.conditional_writes, "DecidedElsewhere").await;
        fra.until_succeeds("failover take-over ams --rule orders").await;
        counter.until_advanced_under(&sites, "fra").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn editing_the_deciding_site_hands_over_once_all_sites_agree_and_fails_no_request() {
    let sites = Sites::start(decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    under_load(&sites, async |counter| {
        sites.set_options(ams, &decided_by("ams"));
        for site in [fra, ams] {
            site.until_reason(|it| it.conditional_writes, "SitesDisagree").await;
        }
        counter.until_advanced_under(&sites, "fra").await;
        sites.set_options(fra, &decided_by("ams"));
        counter.until_advanced_under(&sites, "ams").await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: waits for leases"]
async fn a_forced_takeover_fences_the_old_site_when_it_restarts() {
    let sites = Sites::start(decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    let (body, other) = (content("body", 100), content("other", 100));
    ams.orders().create("before", &body).await.unwrap();
    fra.kill().await;
    sites.set_network(LineState::Reset);
    ams.until_reason(|it| it.conditional_writes, "DecidingSiteUnreachable").await;
    let refusal = ams.run_failing("failover take-over fra").await;
    assert!(refusal.contains("unreachable"), "{refusal}");

    ams.until_succeeds(FORCE).await;
    assert_eq!(ams.orders().create("before", &other).await, None);
    let id = ams.orders().create("after", &body).await.unwrap();

    // The old site cannot know about the takeover yet, and its resources still name it.
    fra.spawn_all();
    fra.until_serving().await;
    assert_eq!(status(fra.orders().put("after", &other).if_none_match("*").send().await), 503);

    sites.set_network(LineState::Up(ROUND_TRIP));
    assert_eq!(fra.orders().create("after", &other).await, None);
    fra.orders().assert_has("after", &id, &body).await;
    fra.until_decided_by("ams").await;
    race(&sites, "race", 100).await;
    sites.verify().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_forced_takeover_fences_the_old_site_when_a_partition_ends() {
    let sites = Sites::start(decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    sites.set_network(LineState::Reset);
    ams.until_reason(|it| it.conditional_writes, "DecidingSiteUnreachable").await;
    ams.until_succeeds(FORCE).await;
    // This is the risk of a forced takeover: a site that is only cut off still decides for its own clients.
    let mut ids = BTreeSet::new();
    for site in [fra, ams] {
        ids.insert(site.orders().create("contested", &content(site.name, 100)).await.unwrap());
    }

    sites.set_network(LineState::Up(ROUND_TRIP));
    fra.until_decided_by("ams").await;
    race(&sites, "race", 100).await;
    sites.verify().await;
    for site in [fra, ams] {
        assert_eq!(site.orders().versions("contested").await, ids, "{} keeps both versions", site.name);
    }
}

/// Repeats a command until it is refused for this reason. It must never succeed.
async fn until_refused(site: &Site, line: &str, why: &str) {
    site.until(why, async || site.run_failing(line).await.contains(why)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_suspended_link_is_reported_and_refuses_the_moves_that_would_wait_for_it() {
    let sites = Sites::write(&[Layout::OneProcess; 2], decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    let suspended = json!({"conditionalWrites": {"decidingSite": "fra"}, "suspend": true});
    sites.set_options(fra, &suspended);
    sites.all.iter().for_each(Site::spawn_all);
    ams.until_serving().await;
    ams.until_reason(|it| it.conditional_writes, "DecidingSiteCannotSend").await;
    until_refused(ams, "failover take-over fra", "this site needs all writes first").await;
    until_refused(fra, "failover hand-over ams", "the peer needs all writes first").await;
    fra.until_decided_by("fra").await;

    sites.set_options(ams, &suspended);
    ams.until_reason(|it| it.conditional_writes, "Suspended").await;
    assert_eq!(status(ams.orders().put("key", &content("key", 10)).if_none_match("*").send().await), 503);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_move_leaves_other_rules_and_the_role_of_a_third_site_alone() {
    let under = |prefix: &str| json!({"conditionalWrites": {"decidingSite": "fra"}, "filter": {"prefix": prefix}});
    let sites = Sites::write(&[Layout::OneProcess; 3], under("orders/")).await;
    for site in &sites.all {
        sites.set_rule(site, "tables", &under("tables/"));
        site.spawn_all();
    }
    let until_decided_by = async |expected: [&str; 2]| {
        for site in &sites.all {
            site.until(&format!("{expected:?} decide"), async || {
                let mut rules = site.status().await.unwrap_or_default().guarantees;
                rules.retain(|it| it.conditional_writes.as_ref().is_some_and(|state| state.works == Some(true)));
                rules.iter().filter_map(|it| it.deciding_site.as_deref()).eq(expected)
            })
            .await;
        }
    };
    let [fra, _] = sites.pair();
    until_decided_by(["fra", "fra"]).await;
    fra.until_succeeds("failover hand-over ams --rule tables").await;
    until_refused(fra, "failover take-over nyc --rule tables", "neither this site nor the peer").await;
    until_refused(fra, "failover hand-over ams --rule other", "no rule named other").await;
    until_decided_by(["fra", "ams"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_handover_stops_waiting_once_its_link_is_suspended() {
    let sites = Sites::write(&[Layout::OneProcess; 3], decided_by("fra")).await;
    let [fra, ams] = sites.pair();
    sites.all.iter().for_each(Site::spawn_all);
    for site in &sites.all {
        site.until_decided_by("fra").await;
    }

    // Without the third site, the move is accepted, but cannot end.
    sites.all[2].kill().await;
    let suspend = async {
        fra.until_status("the role has moved", |it| it.guarantees[0].deciding_site.as_deref() == Some("ams")).await;
        fra.run("peer suspend ams", 0).await;
        Instant::now()
    };
    let (pending, suspended) = tokio::join!(fra.run("failover hand-over ams", 2), suspend);
    assert!(suspended.elapsed() < Duration::from_secs(30), "it has waited for its timeout of a minute:\n{pending}");

    let remedy = pending.lines().find_map(|line| line.split_once("is suspended; run: isthmus ")).expect(&pending).1;
    let output = crate::harness::isthmus(&fra.dir, &Vec::from_iter(remedy.split(' ')));
    assert!(output.status.success(), "{remedy}: {}", crate::harness::text(&output));
    sites.all[2].spawn_all();
    ams.until_decided_by("ams").await;
}
