//! Tests acquiring, renewing and losing the leader Lease against a mock API server.
use super::*;
use storage_core::clock::SystemClock;
use test_servers::api_server::Mock;

#[test]
fn a_lease_is_taken_only_when_it_is_free_or_was_seen_unchanged_for_its_whole_term() {
    let (term, short) = (Duration::from_secs(15), Duration::from_secs(14));
    let table = [
        ("", short, Step::Acquire),
        ("me", short, Step::Renew),
        ("me", term, Step::Renew),
        ("other", Duration::ZERO, Step::Wait),
        ("other", short, Step::Wait),
        ("other", term, Step::Acquire),
    ];
    for (holder, unchanged, step) in table {
        assert_eq!(decide(holder, "me", term, unchanged), step, "{holder} {unchanged:?}");
    }
}

/// One process that takes part in an election on a mock API server.
struct Candidate {
    leads: watch::Receiver<Leadership>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

const TIMING: ElectionTiming = ElectionTiming {
    duration: Duration::from_secs(1),
    renew_deadline: Duration::from_millis(700),
    retry: Duration::from_millis(50),
};

fn candidate(mock: &Mock, me: &str) -> Candidate {
    let (tell, leads) = watch::channel(Leadership::default());
    let stop = CancellationToken::new();
    let election = Election::new(
        &Cluster::new(mock.client(), "default"),
        "isthmus-controller",
        me.into(),
        TIMING,
        Arc::new(SystemClock),
        tell,
    );
    Candidate { leads, task: tokio::spawn(election.announcing("SQLite").run(stop.clone())), stop }
}

async fn until(candidate: &mut Candidate, holds: impl Fn(&Leadership) -> bool) -> Leadership {
    let leadership = timeout(Duration::from_secs(20), candidate.leads.wait_for(|l| holds(l))).await;
    leadership.expect("in time").expect("it takes part").clone()
}

#[tokio::test]
async fn one_leads_and_when_it_stops_the_next_takes_over_at_once() {
    let mock = Mock::default();
    let mut a = candidate(&mock, "a");
    until(&mut a, |l| l.is_ours).await;
    let mut b = candidate(&mock, "b");
    assert_eq!(until(&mut b, |l| !l.holder.is_empty()).await.holder, "a");
    a.stop.cancel();
    a.task.await.expect("it ends");
    assert!(!a.leads.borrow().is_ours);
    let taken = until(&mut b, |l| l.is_ours).await;
    assert_eq!((taken.holder.as_str(), taken.transitions), ("b", 1));
}

#[tokio::test]
async fn one_that_cannot_renew_stops_leading_by_itself_and_the_lease_of_one_killed_expires() {
    let mock = Mock::default();
    let mut a = candidate(&mock, "a");
    until(&mut a, |l| l.is_ours).await;
    mock.fail("Lease", Some(500));
    until(&mut a, |l| !l.is_ours).await;
    // It was killed, so it gives nothing back.
    a.task.abort();
    mock.fail("Lease", None);
    let mut b = candidate(&mock, "b");
    until(&mut b, |l| l.is_ours).await;
}

#[tokio::test]
async fn a_write_that_meets_anothers_ends_the_lead() {
    let mock = Mock::default();
    let mut a = candidate(&mock, "a");
    until(&mut a, |l| l.is_ours).await;
    mock.fail("Lease", Some(409));
    until(&mut a, |l| !l.is_ours).await;
}

#[tokio::test(start_paused = true)]
async fn a_lead_that_cannot_be_renewed_ends_before_others_may_take_it() {
    for silent in [false, true] {
        let mock = Mock::default();
        let (tell, mut leads) = watch::channel(Leadership::default());
        let (me, timing) = ("a".to_string(), ElectionTiming::default());
        let election = Election::new(
            &Cluster::new(mock.client(), "default"),
            "isthmus-controller",
            me,
            timing,
            Arc::new(SystemClock),
            tell,
        );
        let task = tokio::spawn(election.run(CancellationToken::new()));
        leads.wait_for(|l| l.is_ours).await.expect("it takes part");
        let since = Instant::now();
        match silent {
            true => mock.slow(Duration::from_hours(1)),
            false => mock.fail("Lease", Some(500)),
        }
        leads.wait_for(|l| !l.is_ours).await.expect("it takes part");
        assert!(since.elapsed() <= timing.renew_deadline, "silent: {silent}, after {:?}", since.elapsed());
        task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn a_replicator_waits_until_the_leader_with_another_journal_has_stopped_or_died() {
    for dies in [false, true] {
        let mock = Mock::default();
        let may_start = async |own| {
            let cluster = Cluster::new(mock.client(), "default");
            let waiting = journal_kind::wait_for_other_kind(&cluster, "isthmus-controller", own, TIMING);
            timeout(TIMING.duration * 3, waiting).await.is_ok()
        };
        assert!(may_start("PostgreSQL").await, "there is no Lease");
        let mut old = candidate(&mock, "isthmus-replicator-0_fra-1");
        until(&mut old, |l| l.is_ours).await;
        assert_eq!((may_start("SQLite").await, may_start("PostgreSQL").await), (true, false));
        let [event] = &mock.writes("/events")[..] else { panic!("the conflict is reported once") };
        assert!(event["note"].as_str().unwrap().ends_with("Deployment of isthmus-replicator-0"), "{event}");
        if dies {
            old.task.abort()
        } else {
            old.stop.cancel()
        }
        assert!(may_start("PostgreSQL").await);
    }
}
