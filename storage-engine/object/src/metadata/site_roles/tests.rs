//! Tests of the roles of the site `ams`, over drives in memory.
use super::*;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// The saved groups and the wall clock. They outlast a restart.
#[derive(Clone, Default)]
struct Drives {
    groups: Arc<Mutex<BTreeMap<String, Fields>>>,
    is_failing: Arc<AtomicBool>,
    clock_millis: Arc<AtomicU64>,
}

#[async_trait::async_trait]
impl RoleStorage for Drives {
    async fn load(&self) -> Result<Vec<(String, Fields)>, Error> {
        Ok(self.groups.lock().clone().into_iter().collect())
    }

    async fn save(&self, name: &str, fields: Option<Fields>) -> Result<(), Error> {
        if self.is_failing.load(Ordering::SeqCst) {
            return Err(Error::Full);
        }
        self.groups.lock().insert(name.into(), fields.unwrap_or_default());
        Ok(())
    }

    fn site(&self) -> &'static str {
        "ams"
    }

    fn now_millis(&self) -> u64 {
        1 + self.clock_millis.load(Ordering::SeqCst)
    }
}

impl Drives {
    fn start(&self) -> Arc<FailoverRoles> {
        Arc::new(FailoverRoles::over(Box::new(self.clone())))
    }

    /// Moves the wall clock while no task runs, as a suspended machine experiences it.
    fn skip(&self, millis: u64) {
        self.clock_millis.fetch_add(millis, Ordering::SeqCst);
    }
}

fn patterns(include: &str) -> Patterns {
    Patterns { include: [include.to_owned()].into(), ..Patterns::default() }
}

async fn apply(roles: &FailoverRoles, group: &str, event: Event) {
    roles.execute(Request::Step { group: group.into(), event }).await.unwrap();
}

async fn configure(roles: &FailoverRoles, group: &str, include: &str) {
    let consent = Consent { peers: ["fra".into()].into(), buckets: patterns(include) };
    apply(roles, group, Event::Configure { consent, is_new: true, loss: 0 }).await;
}

fn confirm_start() -> Amendment {
    Amendment::ConfirmStart(["site".into()].into())
}

/// Returns an active site with confirmed starts, whose heartbeat runs.
async fn watched(drives: &Drives) -> Arc<FailoverRoles> {
    let roles = drives.start();
    configure(&roles, "site", "*").await;
    roles.amend(confirm_start()).await.unwrap();

    let beating = roles.clone();
    tokio::spawn(async move { beating.watch_for_pauses().await });
    tokio::task::yield_now().await;
    roles
}

fn from_fra(term: FailoverTerm) -> Event {
    Event::Hear(Box::new(Group { site: "fra".into(), term, ..Group::default() }))
}

fn forced_at_fra(include: &str) -> Event {
    let lost = [("ams".into(), None)].into();
    let active = Some("fra".into());
    from_fra(FailoverTerm {
        takeovers: 1,
        number: 1,
        active,
        buckets: patterns(include),
        lost,
        ..FailoverTerm::default()
    })
}

async fn role(roles: &FailoverRoles, bucket: &str) -> Role {
    roles.role(Some(bucket)).await.unwrap()
}

async fn last_pause(roles: &FailoverRoles) -> u64 {
    roles.amend(confirm_start()).await.unwrap()["site"].pause.unwrap()
}

async fn answer(roles: &FailoverRoles, pause: u64) {
    roles.amend(Amendment::Answered { group: "site".into(), site: "fra".into(), pause }).await.unwrap();
}

/// Whether a write is acknowledged, if `meanwhile` happens between its admission and its answer.
async fn is_acknowledged(roles: &FailoverRoles, meanwhile: impl Future<Output = ()>) -> bool {
    let write = async {
        roles.admit("orders").await.unwrap();
        meanwhile.await;
        roles.acknowledge("orders").await.is_ok()
    };
    FailoverRoles::guard(write).await
}

#[tokio::test(start_paused = true)]
async fn neither_idle_time_nor_a_short_pause_holds_a_write() {
    let drives = Drives::default();
    let roles = watched(&drives).await;
    assert!(is_acknowledged(&roles, tokio::time::sleep(Duration::from_mins(1))).await);
    assert!(is_acknowledged(&roles, async { drives.skip(4_999) }).await);
    assert!(is_acknowledged(&roles, tokio::time::advance(Duration::from_millis(4_700))).await);
}

#[tokio::test(start_paused = true)]
async fn a_write_from_before_a_long_pause_is_not_acknowledged_without_an_answer() {
    let drives = Drives::default();
    assert!(!is_acknowledged(&*watched(&drives).await, async { drives.skip(5_000) }).await);
    assert!(!is_acknowledged(&*watched(&Drives::default()).await, tokio::time::advance(SILENCE_MIN)).await);
}

#[tokio::test(start_paused = true)]
async fn only_an_answer_from_after_the_last_pause_confirms_the_role() {
    let drives = Drives::default();
    let roles = watched(&drives).await;
    drives.skip(5_000);
    let first = last_pause(&roles).await;
    apply(&roles, "site", from_fra(FailoverTerm::default())).await;
    assert_eq!(role(&roles, "orders").await, Role::Unconfirmed, "the message may have waited in a socket");

    drives.skip(5_000);
    answer(&roles, first).await;
    assert_eq!(role(&roles, "orders").await, Role::Unconfirmed);

    answer(&roles, last_pause(&roles).await).await;
    assert_eq!(role(&roles, "orders").await, Role::Active);
}

#[tokio::test(start_paused = true)]
async fn any_message_confirms_the_role_once_no_old_one_can_be_left() {
    let drives = Drives::default();
    let roles = watched(&drives).await;
    drives.skip(5_000);
    tokio::time::sleep(saved::STALE_MESSAGES_MAX + Duration::from_secs(1)).await;
    assert_eq!(role(&roles, "orders").await, Role::Unconfirmed);

    apply(&roles, "site", from_fra(FailoverTerm::default())).await;
    assert_eq!(role(&roles, "orders").await, Role::Active);
}

#[tokio::test(start_paused = true)]
async fn a_held_acknowledgement_follows_what_the_members_answer() {
    let drives = Drives::default();
    let roles = watched(&drives).await;
    let pause_and_answer = async {
        drives.skip(5_000);
        answer(&roles, last_pause(&roles).await).await;
    };
    assert!(is_acknowledged(&roles, pause_and_answer).await);
    assert!(!is_acknowledged(&roles, apply(&roles, "site", forced_at_fra("*"))).await);
}

#[tokio::test(start_paused = true)]
async fn a_handover_passes_the_confirmation_on_once_and_only_for_a_moment() {
    let role_after_grace = async |roles: &FailoverRoles| {
        roles.amend(confirm_start()).await.unwrap();
        tokio::time::sleep(SILENCE_MIN).await;
        role(roles, "orders").await
    };
    for (gap_millis, expected) in [(1_000, Role::Active), (31_000, Role::Unconfirmed)] {
        let drives = Drives::default();
        watched(&drives).await.hand_over().await.unwrap();
        drives.skip(gap_millis);
        assert_eq!(role_after_grace(&drives.start()).await, expected);

        let restarted = drives.start();
        assert_eq!(role_after_grace(&restarted).await, Role::Unconfirmed);
        restarted.hand_over().await.unwrap();
        assert_eq!(role_after_grace(&drives.start()).await, Role::Unconfirmed, "there was nothing to pass on");
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_active_site_confirms_its_start_whatever_was_saved() {
    for (is_shared, expected) in [(false, Role::Unconfirmed), (true, Role::Active)] {
        let drives = Drives::default();
        let roles = drives.start();
        configure(&roles, "site", "*").await;
        apply(&roles, "site", Event::Force { lost: [("fra".into(), None)].into(), is_shared, feed_end: None }).await;

        let restarted = drives.start();
        restarted.amend(Amendment::ConfirmStart(BTreeSet::new())).await.unwrap();
        tokio::time::sleep(Duration::from_mins(1)).await;
        assert_eq!(role(&restarted, "orders").await, expected);

        restarted.amend(Amendment::Confirm { group: "site".into() }).await.unwrap();
        assert_eq!(role(&restarted, "orders").await, Role::Active);
    }
}

#[tokio::test]
async fn joined_members_are_saved_in_their_golden_encoding() {
    let drives = Drives::default();
    let roles = drives.start();
    configure(&roles, "site", "*").await;
    let golden = r#"{"Joined":{"group":"site","joined":{"members":["waw"],"is_invited":true}}}"#;
    roles.amend(serde_json::from_str(golden).unwrap()).await.unwrap();

    let saved = drives.groups.lock()["site"][LOCAL_FIELD].clone();
    assert!(saved.ends_with(r#","joined":{"members":["waw"],"is_invited":true}}"#), "{saved}");
}

#[tokio::test(start_paused = true)]
async fn a_forced_term_with_other_buckets_stops_the_writes_to_those_in_both_lists() {
    for (own, theirs) in [("shop-*", "*"), ("*", "shop-*")] {
        let drives = Drives::default();
        let roles = drives.start();
        configure(&roles, "site", own).await;
        apply(&roles, "site", forced_at_fra(theirs)).await;

        // Neither an edit nor a restart changes that.
        configure(&roles, "site", "other").await;
        for roles in [roles, drives.start()] {
            assert_eq!(role(&roles, "shop-orders").await, Role::Standby);
            assert_eq!(role(&roles, "logs").await, Role::Active);
        }
    }

    let roles = Drives::default().start();
    configure(&roles, "site", "shop-*").await;
    apply(&roles, "site", forced_at_fra("*")).await;
    configure(&roles, "site", "*").await;
    assert_eq!(role(&roles, "logs").await, Role::Standby, "the site has consented now");
}

#[tokio::test]
async fn a_repeated_amendment_saves_every_group_that_the_first_could_not() {
    let drives = Drives::default();
    let roles = drives.start();
    let names = ["logs", "shop"];
    for name in names {
        configure(&roles, name, name).await;
    }
    let amendment = Amendment::ConfirmStart(names.map(String::from).into());
    drives.is_failing.store(true, Ordering::SeqCst);
    assert!(roles.amend(amendment.clone()).await.is_err());
    drives.is_failing.store(false, Ordering::SeqCst);
    roles.amend(amendment).await.unwrap();

    let found = drives.start().amend(Amendment::Owing(BTreeMap::new())).await.unwrap();
    assert_eq!(names.map(|name| found[name].confirms_start), [true, true]);
}

#[test]
fn the_local_state_and_an_answer_have_their_golden_encoding() {
    let golden = concat!(
        r#"{"confirms_start":true,"owing":[],"accepted_loss":null,"skipped":[0,[]],"#,
        r#""consented":{"include":["shop-*"],"exclude":[]},"handed_over_at":7,"pause":9}"#
    );
    let local: Local = serde_json::from_str(golden).unwrap();
    assert_eq!((local.consented, local.handed_over_at, local.pause), (Some(patterns("shop-*")), Some(7), Some(9)));

    let answered = Amendment::Answered { group: "site".into(), site: "fra".into(), pause: 9 };
    assert_eq!(encode(&answered), r#"{"Answered":{"group":"site","site":"fra","pause":9}}"#);
}

#[tokio::test]
async fn the_return_of_a_lost_site_does_not_stop_the_listings_of_the_survivor() {
    for is_shared in [false, true] {
        let roles = FailoverRoles::over(Box::new(Drives::default()));
        let step = async |event| roles.execute(Request::Step { group: "site".into(), event }).await.unwrap();
        let owe = async || roles.amend(Amendment::Owing([("fra".into(), true)].into())).await.unwrap();
        let is_behind = || roles.is_behind("orders");
        let buckets = Patterns { include: ["*".into()].into(), ..Patterns::default() };
        step(Event::Configure { consent: Consent { peers: ["fra".into()].into(), buckets }, is_new: true, loss: 0 })
            .await;
        owe().await;
        assert!(is_behind());
        step(Event::Force { lost: [("fra".into(), None)].into(), is_shared, feed_end: None }).await;
        assert!(!is_behind());
        step(Event::Returned { site: "fra".into(), at: 2 }).await;
        assert!(!is_behind());
        owe().await;
        assert_eq!(is_behind(), is_shared, "only a site that takes writes can have a new backlog");
    }
}

#[tokio::test]
async fn a_switch_that_times_out_without_an_obstacle_names_the_answers_that_it_waited_for() {
    for (is_fenced, question) in [(false, "whether they are ready"), (true, "whether fra has the last writes")] {
        let drives = Drives::default();
        let roles = drives.start();
        configure(&roles, "site", "*").await;
        let plan = Plan { to: Some("fra".into()), timeout_millis: 1000, ..Plan::default() };
        apply(&roles, "site", Event::Start(plan)).await;
        if is_fenced {
            let switch = roles.group("site").unwrap().switch.unwrap();
            let ready = switch.voters.iter().map(|site| (site.clone(), switch.clone())).collect();
            apply(&roles, "site", Event::Votes { ready, waits_for: None }).await;
        }

        drives.skip(1000);
        apply(&roles, "site", Event::Tick).await;
        let why = roles.group("site").unwrap().ended.unwrap().undone.unwrap();
        assert!(why.contains("(ams, fra)") && why.contains(question) && why.contains("longer timeout"), "{why}");
    }
}

#[tokio::test]
async fn a_site_lists_as_soon_as_a_switch_has_made_it_active() {
    let roles = FailoverRoles::over(Box::new(Drives::default()));
    let step = async |event| roles.execute(Request::Step { group: "site".into(), event }).await.unwrap();
    let buckets = Patterns { include: ["*".into()].into(), ..Patterns::default() };
    let consent = Consent { peers: ["fra".into()].into(), buckets };
    step(Event::Configure { consent, is_new: true, loss: 0 }).await;
    roles.amend(Amendment::Owing([("fra".into(), true)].into())).await.unwrap();
    step(Event::Start(Plan { to: Some("ams".into()), timeout_millis: 1000, ..Plan::default() })).await;
    for _ in 0..2 {
        assert!(roles.is_behind("orders"));
        let switch = roles.group("site").unwrap().switch.unwrap();
        let ready = switch.voters.iter().map(|site| (site.clone(), switch.clone())).collect();
        step(Event::Votes { ready, waits_for: None }).await;
    }
    assert!(!roles.is_behind("orders"));
}

#[tokio::test(start_paused = true)]
async fn the_target_of_a_switch_holds_reads_and_reports_nothing_absent_until_it_has_the_last_writes() {
    let drives = Drives::default();
    let roles = drives.start();
    configure(&roles, "site", "orders").await;
    let vote = async || {
        let switch = roles.group("site").unwrap().switch.unwrap();
        let ready = switch.voters.iter().map(|site| (site.clone(), switch.clone())).collect();
        apply(&roles, "site", Event::Votes { ready, waits_for: None }).await;
    };
    let held_seconds = async |bucket: &str| {
        let began = Instant::now();
        roles.hold_read(bucket).await;
        began.elapsed().as_secs()
    };
    let start = || Event::Start(Plan { to: Some("ams".into()), timeout_millis: 30_000, ..Plan::default() });

    apply(&roles, "site", start()).await;
    assert!(!roles.is_behind("orders"), "the other site still has its clients");
    vote().await;
    assert!(!roles.serves_reads() && roles.is_behind("orders"));
    assert_eq!((held_seconds("orders").await, held_seconds("logs").await), (5, 0));

    let commit = async {
        tokio::time::sleep(Duration::from_secs(2)).await;
        vote().await;
    };
    assert_eq!(tokio::join!(held_seconds("orders"), commit).0, 2);
    assert!(!roles.is_behind("orders"));

    // A site that is the only writer already has every write.
    apply(&roles, "site", start()).await;
    vote().await;
    assert!(!roles.is_behind("orders"));
}

/// A model of the network around the store of `ams`, in which `fra` may force a failover during any long pause.
///
/// Messages from before a pause are delivered after it, in any order. No write may be acknowledged once `fra` has forced.
#[tokio::test(start_paused = true)]
async fn no_order_of_pauses_and_old_messages_lets_a_replaced_site_acknowledge() {
    let mut acknowledged = 0;
    for seed in 0..200_u64 {
        let mut random = seed;
        let mut below = |limit: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) as usize % limit
        };
        let drives = Drives::default();
        let roles = watched(&drives).await;
        let mut is_replaced = false;
        // What fra has sent. An answer has the pause that the store had when the request left.
        let mut network: Vec<(Event, Option<u64>)> = Vec::new();

        for _ in 0..40 {
            let from_peer = if is_replaced { forced_at_fra("*") } else { from_fra(FailoverTerm::default()) };
            match below(8) {
                0 => drives.skip(below(5_000) as u64),
                1 => {
                    drives.skip(5_000);
                    is_replaced |= below(4) == 0;
                }
                2 => network.push((from_peer, None)),
                3 | 4 => network.push((from_peer, roles.amend(confirm_start()).await.unwrap()["site"].pause)),
                _ if network.is_empty() => {}
                _ => {
                    let (event, pause) = network.swap_remove(below(network.len()));
                    apply(&roles, "site", event).await;
                    if let Some(pause) = pause {
                        answer(&roles, pause).await;
                    }
                }
            }
            let may_acknowledge = roles.acknowledgement("orders") == saved::Acknowledgement::Allowed;
            assert!(!(may_acknowledge && is_replaced), "seed {seed}");
            acknowledged += usize::from(may_acknowledge);
        }
    }
    assert!(acknowledged > 1_000, "only {acknowledged} writes were acknowledged");
}
