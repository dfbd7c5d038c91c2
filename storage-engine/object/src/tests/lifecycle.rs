//! Tests of lifecycle processing, with a clock that the tests advance by days.
use super::*;
use crate::background::lifecycle::LifecyclePass;
use crate::background::lifecycle::removal::{Removed, Remover};
use crate::background::lifecycle::walk::BucketRules;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::ManualClock;
use storage_core::lifecycle::Lifecycle;
use storage_core::lifecycle::sources::{Receipt, Receipts};
use storage_model::version::guard::GuardRefusal;
use storage_model::version::{Hlc, Origin, Stamp, Tags};
use storage_test_support::memory::MemoryDrive;

const DAY: u64 = 86_400_000;
/// A noon in 2027.
const NOON: u64 = (1_800_000_000_000 / DAY) * DAY + DAY / 2;
const EXPIRE: &str = "<Expiration><Days>3</Days></Expiration>";
const PURGE: &str = "<NoncurrentVersionExpiration><NoncurrentDays>2</NoncurrentDays></NoncurrentVersionExpiration>";
const LOGS: &str = "<Filter><Prefix>logs/</Prefix></Filter>";

/// A store whose time a test sets.
struct Dated {
    drives: Vec<Arc<MemoryDrive>>,
    clock: Arc<ManualClock>,
    objects: Objects,
    name: &'static str,
}

impl Dated {
    async fn new(name: &'static str, versioning: Versioning) -> Dated {
        let drives: Vec<_> = (0..4).map(|slot| Arc::new(MemoryDrive::new(slot))).collect();
        let clock = Arc::new(ManualClock::at(NOON));
        let objects = Dated::open(&drives, &clock, name);
        objects.buckets.create_bucket("bucket", versioning).await.expect("W");
        Dated { drives, clock, objects, name }
    }
    fn open(drives: &[Arc<MemoryDrive>], clock: &Arc<ManualClock>, name: &str) -> Objects {
        let drives = drives.iter().map(|drive| drive.clone() as Arc<dyn Drive>).collect();
        Objects::new(drives, 2, clock.clone(), Origin::new(name))
    }
    /// Another process on the same drives.
    fn restart(&mut self) {
        self.objects = Dated::open(&self.drives, &self.clock, self.name);
    }
    async fn set_rules(&self, rules: &str) {
        let set = self.objects.buckets.set_bucket_document("bucket", DocumentKind::Lifecycle, Some(text(rules))).await;
        set.expect("W");
        assert!(!self.look().await, "they settle first");
    }
    /// The store looks at its buckets. Returns whether there is more to do.
    async fn look(&self) -> bool {
        Expirer::new(self.objects.clone()).take_turns(Duration::ZERO).await.expect("R")
    }
    /// Lets the clock show so many days after the first noon, and carries out what is due.
    async fn on_day(&self, day: u64) -> LifecyclePass {
        self.clock.set(NOON + day * DAY);
        let expirer = Expirer::new(self.objects.clone());
        while expirer.take_turns(Duration::from_mins(1)).await.expect("R") {}
        self.objects.lifecycles.lifecycle_state("bucket").await.expect("R").pass
    }
    async fn put(&self, key: &str) -> Version {
        let written = self.objects.operations.put("bucket", key, NewObject::default(), body(key.to_owned())).await;
        written.expect("W").version
    }
    /// Keys and kinds of all versions that S3 shows.
    async fn shown(&self) -> Vec<(String, bool)> {
        let list = ListQuery { limit: 1_000, versions: true, ..ListQuery::default() };
        let page = self.objects.reader.list("bucket", list).await.expect("R");
        page.entries.into_iter().map(|entry| (entry.version.key.clone(), entry.version.is_delete_marker())).collect()
    }
    /// All versions, deleted ones too, by key and id.
    async fn held(&self) -> Vec<Version> {
        let mut held = self.objects.packs.stretch("bucket", "", None, 1_000).await.expect("R").versions;
        held.sort_by_key(|version| (version.key.clone(), version.id));
        held
    }
    /// Brings everything that is held here to another site, with its bytes.
    async fn send_all(&self, to: &Dated) {
        for version in self.held().await {
            let bytes = body(version.key.clone());
            to.objects.replicas.apply("bucket", version, Some(bytes), None).await.expect("W");
        }
    }
}

fn text(rules: &str) -> String {
    let of = |rule: &str| format!("<Rule><ID>rule</ID><Status>Enabled</Status>{rule}</Rule>");
    format!("<LifecycleConfiguration>{}</LifecycleConfiguration>", rules.split('|').map(of).collect::<String>())
}
fn named(versions: &[(&str, bool)]) -> Vec<(String, bool)> {
    versions.iter().map(|(key, is_marker)| (key.to_string(), *is_marker)).collect()
}
fn tagged(value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([("keep".to_owned(), value.to_owned())])
}

#[tokio::test]
async fn an_object_is_hidden_then_deleted_and_at_last_its_marker_goes() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.put("data/a").await;
    site.put("logs/a").await;
    site.set_rules(&format!("{LOGS}{EXPIRE}{PURGE}")).await;
    let pass = site.on_day(3).await;
    assert_eq!((pass.expired, pass.keys), (0, 1), "only what has the prefix is looked at");
    let pass = site.on_day(4).await;
    assert_eq!((pass.expired, pass.bytes), (1, 6));
    assert_eq!(site.shown().await, named(&[("data/a", false), ("logs/a", true), ("logs/a", false)]));
    let marker = site.objects.reader.stat("bucket", "logs/a", VersionId::NULL).await.expect("R");
    assert_eq!(marker, None);
    assert_eq!(site.on_day(5).await.purged, 0);
    assert_eq!(site.on_day(7).await.purged, 1);
    assert_eq!(site.shown().await, named(&[("data/a", false), ("logs/a", true)]));
    assert_eq!(site.on_day(8).await.purged, 1, "the marker was made on the fourth day");
    assert_eq!(site.shown().await, named(&[("data/a", false)]));
    assert_eq!(site.objects.metrics().snapshot().removed_by_lifecycle["marker"], 1);
}

#[tokio::test]
async fn the_delete_log_names_the_rule_for_each_step_of_an_expiry() {
    use crate::audit::deletes::DeleteEffect::{MarkerAdded, MarkerDeleted, VersionDeleted};
    use crate::audit::deletes::{DeleteAuthor, DeleteQuery};

    let steps = vec![MarkerAdded, VersionDeleted, MarkerDeleted];
    for (versioning, effects) in [(Versioning::Enabled, steps), (Versioning::Unversioned, vec![VersionDeleted])] {
        let site = Dated::new("ams", versioning).await;
        let id = site.put("logs/a").await.id.to_string();
        site.set_rules(&format!("{LOGS}{EXPIRE}{PURGE}")).await;
        for day in [4, 7, 8] {
            site.on_day(day).await;
        }

        let query = DeleteQuery { bucket: "bucket".into(), ..DeleteQuery::default() };
        let records = site.objects.audit.delete_log().search(&query).await.expect("R");
        assert_eq!(Vec::from_iter(records.iter().map(|it| it.effect)), effects);
        for record in records {
            assert_eq!(record.by, DeleteAuthor::Lifecycle { rule: Some("rule".into()) });
            assert_eq!(record.version_id.as_ref() == Some(&id), record.effect == VersionDeleted);
        }
    }
}

#[tokio::test]
async fn a_late_write_does_not_expire_until_its_incident_is_closed() {
    use crate::site_roles::{Amendment, Consent, Event, Incidents, LATE_WRITES, Patterns, Request};

    let (fra, ams) = (Dated::new("fra", Versioning::Enabled).await, Dated::new("ams", Versioning::Enabled).await);
    let buckets = Patterns { include: ["*".into()].into(), ..Patterns::default() };
    let configure =
        Event::Configure { consent: Consent { peers: ["fra".into()].into(), buckets }, is_new: true, loss: 0 };
    let force = Event::Force { lost: [("fra".into(), Some(NOON))].into(), is_shared: false, feed_end: None };
    for event in [configure, force] {
        ams.objects.coordinator.site_roles.execute(Request::Step { group: "site".into(), event }).await.expect("W");
    }
    fra.put("late").await;
    fra.send_all(&ams).await;
    for key in ["late", "other", "other"] {
        ams.put(key).await;
    }
    ams.set_rules(&format!("<Filter></Filter>{PURGE}")).await;

    let pass = ams.on_day(4).await;
    assert_eq!((pass.purged, pass.lacking[LATE_WRITES]), (1, 1));
    assert_eq!(ams.shown().await, named(&[("late", false), ("late", false), ("other", false)]));

    let closed = format!(r#"{{"all": [{{"site": "fra", "forced_at": {NOON}, "is_closed": true}}]}}"#);
    let incidents: Incidents = serde_json::from_str(&closed).unwrap();
    ams.objects
        .coordinator
        .site_roles
        .amend(Amendment::Incidents { group: "site".into(), incidents })
        .await
        .expect("W");
    assert_eq!(ams.on_day(5).await.purged, 1);
}

#[tokio::test]
async fn without_versioning_an_object_is_deleted_and_with_suspended_versioning_hidden_by_a_null_marker() {
    let site = Dated::new("ams", Versioning::Unversioned).await;
    site.put("logs/a").await;
    site.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    assert_eq!(site.on_day(4).await.expired, 1);
    assert_eq!(site.shown().await, []);

    let site = Dated::new("ams", Versioning::Enabled).await;
    let kept = site.put("logs/a").await;
    site.objects.bucket_admin.set_versioning("bucket", Versioning::Suspended).await.expect("W");
    site.set_rules(&format!("{LOGS}{EXPIRE}|{LOGS}{PURGE}")).await;
    assert_eq!(site.on_day(4).await.expired, 1);
    assert_eq!(site.shown().await, named(&[("logs/a", true), ("logs/a", false)]));
    assert!(site.objects.reader.open("bucket", "logs/a", Some(kept.id)).await.is_ok());
    site.on_day(7).await;
    assert_eq!(site.on_day(20).await.purged, 1, "the null marker");
    assert_eq!(site.shown().await, []);
}

#[tokio::test]
async fn a_null_version_below_a_newer_one_is_deleted_for_good() {
    let site = Dated::new("ams", Versioning::Unversioned).await;
    site.put("logs/a").await;
    site.objects.bucket_admin.set_versioning("bucket", Versioning::Enabled).await.expect("W");
    let newer = site.put("logs/a").await;
    site.set_rules(&format!("{LOGS}{PURGE}")).await;
    assert_eq!(site.on_day(3).await.purged, 1);
    assert!(site.objects.reader.open("bucket", "logs/a", Some(VersionId::NULL)).await.is_err());
    assert!(site.objects.reader.open("bucket", "logs/a", Some(newer.id)).await.is_ok());
}

#[tokio::test]
async fn two_sites_make_the_same_marker_and_stay_alike_whatever_they_exchange() {
    let (ams, fra) = (Dated::new("ams", Versioning::Enabled).await, Dated::new("fra", Versioning::Enabled).await);
    ams.put("logs/a").await;
    fra.put("logs/b").await;
    ams.send_all(&fra).await;
    fra.send_all(&ams).await;
    for (site, day) in [(&ams, 4), (&fra, 6)] {
        site.set_rules(&format!("{LOGS}{EXPIRE}")).await;
        assert_eq!(site.on_day(day).await.expired, 2, "late or not");
    }
    let held = ams.held().await;
    assert_eq!(held, fra.held().await);
    assert_eq!(held.iter().filter(|version| version.is_expiry_marker()).count(), 2);
    ams.send_all(&fra).await;
    assert_eq!(held, fra.held().await);
    // Deleted for good they are alike as well.
    for (site, day) in [(&ams, 9), (&fra, 12)] {
        site.set_rules(&format!("{LOGS}{EXPIRE}{PURGE}")).await;
        assert_eq!(site.on_day(day).await.purged, 2);
    }
    assert_eq!(ams.held().await, fra.held().await);
}

#[tokio::test]
async fn a_newer_version_that_arrives_after_the_marker_is_read_again() {
    let (ams, fra) = (Dated::new("ams", Versioning::Enabled).await, Dated::new("fra", Versioning::Enabled).await);
    ams.put("logs/a").await;
    ams.send_all(&fra).await;
    fra.clock.set(NOON + 2 * DAY);
    let newer = fra.put("logs/a").await;
    ams.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    assert_eq!(ams.on_day(4).await.expired, 1);
    fra.send_all(&ams).await;
    ams.on_day(5).await;
    let read = ams.objects.reader.open("bucket", "logs/a", None).await.expect("the marker was not made for it");
    assert_eq!(read.version().id, newer.id);
    assert_eq!(ams.on_day(6).await.expired, 1, "now it is due itself");
}

#[tokio::test]
async fn a_scan_waits_for_the_sources_of_its_bucket_even_after_a_restart_without_a_replicator() {
    let (fra, mut ams) = (Dated::new("fra", Versioning::Enabled).await, Dated::new("ams", Versioning::Enabled).await);
    let old = fra.put("logs/old").await;
    fra.put("logs/old").await;
    fra.send_all(&ams).await;
    ams.set_rules(&format!("{LOGS}{EXPIRE}{PURGE}")).await;
    let tell = |site: &Dated, receipt: Receipt| {
        site.objects.lifecycles.take_receipts(&Receipts::from([("bucket".to_owned(), receipt)])).len()
    };

    for day in [4, 5, 60] {
        tell(&ams, Receipt::Until(NOON));
        ams.on_day(day).await;
    }
    ams.restart();
    ams.on_day(61).await;
    assert_eq!(ams.shown().await, named(&[("logs/old", false), ("logs/old", false)]));

    assert_eq!(tell(&ams, Receipt::Until(NOON + 61 * DAY)), 1, "a second round follows");
    ams.clock.set(NOON + 61 * DAY + 10_000);
    assert_eq!(tell(&ams, Receipt::Until(NOON + 61 * DAY + 9_000)), 0);
    ams.look().await;
    assert!(ams.objects.reader.open("bucket", "logs/old", None).await.is_err());
    assert!(ams.objects.reader.open("bucket", "logs/old", Some(old.id)).await.is_err());

    // Once the peer is removed, nothing holds up the next scan.
    assert_eq!(ams.on_day(70).await.begun_millis, NOON + 61 * DAY + 9_000);
    assert_eq!(tell(&ams, Receipt::NoSources), 0);
    assert_eq!(ams.on_day(70).await.purged, 1);
}

#[tokio::test]
async fn a_window_without_a_time_limit_frees_only_what_the_sites_own_rule_has_expired() {
    use crate::metadata::bucket::state::Sharing;
    use storage_core::shared_buckets::UNLIMITED_DAYS;

    let (fra, ams) = (Dated::new("fra", Versioning::Enabled).await, Dated::new("ams", Versioning::Enabled).await);
    let held = ams.objects.buckets.stored_bucket("bucket").await.expect("R");
    let mut sharing = Sharing::alone(&held.bucket);
    sharing.set_recovery(Some(UNLIMITED_DAYS), Hlc::from_millis(NOON));
    ams.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order)).await.expect("W");

    fra.put("logs/a").await;
    let deleted = fra.put("data/a").await;
    fra.send_all(&ams).await;
    ams.set_rules(&format!("{LOGS}{PURGE}")).await;
    fra.clock.set(NOON + DAY);
    ams.clock.set(NOON + DAY);
    fra.put("logs/a").await;
    fra.send_all(&ams).await;
    let purges = Stamp::new(Hlc::from_millis(NOON + DAY), Origin::new("fra")).into();
    ams.objects.replicas.apply("bucket", Version { purges, ..deleted }, None, None).await.expect("W");
    assert_eq!(ams.on_day(5).await.purged, 1);

    let windows = crate::background::recovery_window::Windows::new(
        ams.objects.sets.clone(),
        ams.objects.buckets.clone(),
        ams.objects.writer.clone(),
    );
    for (day, versions, is_complete) in [(34, 2, true), (36, 1, false), (400, 1, false)] {
        ams.on_day(day).await;
        ams.objects.sets.settle_bucket(storage_model::record::BucketId::shadow_of("bucket")).await;
        assert_eq!(windows.usage().await.expect("R")[0].versions, versions, "day {day}");
        assert_eq!(ams.objects.reader.past_bucket("bucket", NOON + DAY / 2).await.is_ok(), is_complete, "day {day}");
    }
}

#[tokio::test]
async fn a_window_without_a_time_limit_goes_on_recording_settings_and_frees_them_with_the_bucket() {
    use crate::metadata::bucket::earlier_settings::PREFIX;
    use crate::metadata::bucket::state::Sharing;
    use storage_core::shared_buckets::UNLIMITED_DAYS;

    let site = Dated::new("ams", Versioning::Enabled).await;
    let held = site.objects.buckets.stored_bucket("bucket").await.expect("R");
    let mut sharing = Sharing::alone(&held.bucket);
    sharing.set_recovery(Some(UNLIMITED_DAYS), Hlc::from_millis(NOON));
    site.objects.buckets.swap_shared_bucket(&held.bucket, &sharing, Some(&held.order)).await.expect("W");

    let change_at = async |millis: u64| {
        site.clock.set(millis);
        let rules = text(&format!("<Filter><Prefix>{millis}/</Prefix></Filter>{PURGE}"));
        site.objects.buckets.set_bucket_document("bucket", DocumentKind::Lifecycle, Some(rules)).await.expect("W");
    };
    let copies = async || {
        let all = site.objects.system.documents(PREFIX).await.expect("R");
        Vec::from_iter(all.into_iter().map(|copy| copy.key))
    };

    // A flood of changes pushes out nothing.
    for second in 1..=100 {
        change_at(NOON + second * 1_000).await;
    }
    let first = copies().await;
    change_at(NOON + DAY).await;
    site.on_day(40).await;
    assert_eq!(copies().await, first);

    change_at(NOON + 41 * DAY).await;
    let later = copies().await;
    assert_eq!((later.len(), &later[..99]), (100, &first[1..]));

    site.objects.bucket_admin.delete_bucket("bucket").await.expect("W");
    site.clock.set(NOON + 80 * DAY);
    while Expirer::new(site.objects.clone()).take_turns(Duration::from_mins(1)).await.expect("R") {}
    assert!(copies().await.is_empty());
}

#[tokio::test]
async fn what_is_held_or_retained_waits() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.objects.buckets.set_lock("bucket", BucketLock::default()).await.expect("W");
    let old = site.put("logs/a").await;
    site.put("logs/a").await;
    site.objects.operations.set_hold("bucket", "logs/a", Some(old.id), true, None).await.expect("W");
    site.set_rules(&format!("{LOGS}{PURGE}")).await;
    let pass = site.on_day(5).await;
    assert_eq!((pass.purged, pass.guarded), (0, 1));
    site.objects.operations.set_hold("bucket", "logs/a", Some(old.id), false, None).await.expect("W");
    assert_eq!(site.on_day(6).await.purged, 1);
    let deleted = site.objects.operations.delete("bucket", "logs/a", Some(old.id), Conditions::default(), false).await;
    assert!(!matches!(deleted, Err(Error::Guarded(GuardRefusal::Hold))));
}

#[tokio::test]
async fn nothing_goes_that_a_consumer_does_not_have() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.put("logs/a").await;
    site.objects.feed.register("bucket", "fra", true).await.expect("W");
    site.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    let pass = site.on_day(4).await;
    assert_eq!((pass.expired, pass.lacking.get("fra")), (0, Some(&1)));
    let read = site.objects.feed.head("bucket").await.expect("R");
    site.put("logs/b").await;
    site.objects.feed.commit("bucket", "fra", &read, &read).await.expect("W");
    let pass = site.on_day(20).await;
    assert_eq!((pass.expired, pass.lacking.get("fra")), (1, Some(&1)), "it has the first one");
    site.objects.feed.deregister("bucket", "fra").await.expect("W");
    assert_eq!(site.on_day(21).await.expired, 1);
}

#[tokio::test]
async fn a_scan_in_progress_waits_for_a_new_consumer_and_for_a_floor_that_moved_back() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.put("logs/a").await;
    site.put("logs/a").await;
    site.clock.set(NOON + 9 * DAY);
    let rules = Lifecycle::parse(&text(&format!("{LOGS}{PURGE}"))).expect("rules");
    let (store, bucket) = (&site.objects, site.objects.buckets.bucket_to_read("bucket").await.expect("R"));
    let remover = Remover { sets: &store.sets, writer: &store.writer };
    let due = store
        .lifecycles
        .due_page(bucket.id, &BucketRules::new(rules.clone(), None), None, None, NOON + 9 * DAY, &mut |_| {})
        .await
        .expect("R")
        .due;
    let head = site.objects.feed.head("bucket").await.expect("R");
    for floor in [None, head.rewound()] {
        let floors = store.feed.floors(bucket.id).await.expect("R");
        site.objects.feed.register("bucket", "fra", true).await.expect("W");
        if let Some(floor) = floor {
            site.objects.feed.commit("bucket", "fra", &head, &floor).await.expect("W");
        }
        assert_eq!(remover.remove(&bucket, &rules, &floors, &due[0]).await.1, Removed::Lacking("fra".into()));
        assert_eq!(site.shown().await.len(), 2);
        site.objects.feed.commit("bucket", "fra", &head, &head).await.expect("W");
    }
}

#[tokio::test]
async fn a_version_that_is_changed_on_the_way_stays() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    let tag = "<Filter><Tag><Key>keep</Key><Value>no</Value></Tag></Filter>";
    let rules = Lifecycle::parse(&text(&format!("{tag}{EXPIRE}{PURGE}"))).expect("rules");
    let (store, bucket) = (&site.objects, site.objects.buckets.bucket_to_read("bucket").await.expect("R"));
    for key in ["a", "b", "c", "d"] {
        let old = site.put(key).await;
        site.objects.operations.set_tags("bucket", key, Some(old.id), tagged("no"), None).await.expect("W");
        if key > "b" {
            site.put(key).await;
        }
    }
    site.clock.set(NOON + 9 * DAY);
    let remover = Remover { sets: &store.sets, writer: &store.writer };
    let due = store
        .lifecycles
        .due_page(bucket.id, &BucketRules::new(rules.clone(), None), None, None, NOON + 9 * DAY, &mut |_| {})
        .await
        .expect("R")
        .due;
    assert_eq!(due.iter().map(|due| due.version.key.as_str()).collect::<Vec<_>>(), ["a", "b", "c", "d"]);
    let floors = store.feed.floors(bucket.id).await.expect("R");
    let remove = async |number: usize| format!("{:?}", remover.remove(&bucket, &rules, &floors, &due[number]).await.1);
    site.put("a").await;
    assert_eq!(remove(0).await, "Changed", "a newer version came");
    site.objects.operations.set_tags("bucket", "b", None, tagged("yes"), None).await.expect("W");
    assert_eq!(remove(1).await, "Changed", "its tags changed");
    site.objects.operations.set_tags("bucket", "c", Some(due[2].version.id), tagged("yes"), None).await.expect("W");
    assert_eq!(remove(2).await, "Changed", "below the latest one too");

    // The tags arrive while the purge is written.
    let (purged, stamp) = (&due[3].version, Stamp::new(Hlc::from_millis(NOON + 9 * DAY), Origin::new("ams")));
    remover.purge_by_lifecycle(bucket.id, purged, due[3].at).await.expect("W");
    let tags = Some(Tags::new(stamp, tagged("yes")));
    let late = Version { tags, ..Version::blank(&purged.key, purged.id) };
    store.writer.join(bucket.id, late, purged, None).await.expect("W");
    assert!(site.objects.reader.open("bucket", "d", Some(purged.id)).await.is_err());
    let checked = remover.check_purge(bucket.id, &rules, &due[3]).await.expect("W");
    assert_eq!(format!("{checked:?}"), "Changed");
    Collector::with_grace(site.objects.clone(), Duration::ZERO).collect().await.expect("R");
    let read = site.objects.reader.open("bucket", "d", Some(purged.id)).await.expect("it lives again");
    let bytes: Vec<Bytes> = read.read(0..1).try_collect().await.expect("its bytes are there");
    assert_eq!(bytes.concat(), b"d");
    assert!(!read.version().guards().is_held());
}

#[tokio::test]
async fn a_walk_goes_on_after_a_restart_and_changed_rules_begin_it_anew() {
    let mut site = Dated::new("ams", Versioning::Enabled).await;
    for number in 0..60 {
        let marker = Version::expiry_marker(&format!("logs/{number:02}"), &order(number), Hlc::from_millis(NOON - DAY));
        site.objects.replicas.apply("bucket", marker, None, None).await.expect("W");
    }
    site.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    let turn = async |site: &Dated, day: u64| {
        site.clock.set(NOON + day * DAY);
        let is_busy = site.look().await;
        let pass = site.objects.lifecycles.lifecycle_state("bucket").await.expect("R").pass;
        (is_busy, pass.keys, pass.begun_millis)
    };
    assert_eq!(turn(&site, 1).await, (true, 50, NOON + DAY));
    site.restart();
    assert_eq!(turn(&site, 1).await, (false, 60, NOON + DAY), "it went on");
    assert_eq!(turn(&site, 1).await, (false, 60, NOON + DAY), "one pass a day");
    assert_eq!(turn(&site, 2).await, (true, 50, NOON + 2 * DAY));
    site.set_rules(&format!("{LOGS}{EXPIRE}{PURGE}")).await;
    assert_eq!(turn(&site, 2).await, (false, 50, NOON + 2 * DAY), "changed rules settle first");
    assert_eq!(turn(&site, 3).await, (true, 50, NOON + 3 * DAY), "and begin it anew");
}

fn order(number: u64) -> storage_model::version::Order {
    let version_id = VersionId::from_bytes([1; 16]);
    storage_model::version::Order { hlc: Hlc::from_millis(number + 1), origin: Origin::new("fra"), version_id }
}

#[tokio::test]
async fn old_uploads_are_aborted_and_a_forecast_counts_without_touching_anything() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.objects.operations.create_upload("bucket", "logs/a", NewObject::default(), None, None).await.expect("W");
    site.objects.operations.create_upload("bucket", "data/a", NewObject::default(), None, None).await.expect("W");
    site.put("logs/b").await;
    site.put("data/b").await;
    let abort =
        "<AbortIncompleteMultipartUpload><DaysAfterInitiation>3</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    site.set_rules(&format!("{LOGS}{EXPIRE}{abort}")).await;
    site.clock.set(NOON + 3 * DAY);
    let forecast = site.objects.lifecycles.forecast("bucket", None, None).await.expect("R");
    let rule = &forecast.rules[0];
    assert_eq!((rule.expires, rule.uploads, rule.objects, rule.bytes), (1, 1, 1, 6), "tonight");
    assert_eq!((rule.examples.as_slice(), &forecast.next), (&["logs/b".to_owned()][..], &None));
    assert_eq!(site.shown().await.len(), 2);
    assert_eq!(site.on_day(4).await.uploads, 1);
    let left = site.objects.operations.uploads("bucket", "").await.expect("R");
    assert_eq!(left.iter().map(|upload| upload.key.as_str()).collect::<Vec<_>>(), ["data/a"]);
}

#[tokio::test]
async fn rules_that_were_kept_without_effect_wait_for_a_midnight() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    site.put("logs/a").await;
    let set = site.objects.buckets.set_bucket_document(
        "bucket",
        DocumentKind::Lifecycle,
        Some(text(&format!("{LOGS}{EXPIRE}"))),
    );
    set.await.expect("W");
    assert_eq!(site.on_day(30).await.expired, 0, "somebody may want to look first");
    let state = site.objects.lifecycles.lifecycle_state("bucket").await.expect("R");
    assert_eq!(state.next_millis, Some(NOON + 30 * DAY + DAY / 2));
    assert_eq!(site.on_day(31).await.expired, 1);
}

#[tokio::test]
async fn nothing_expires_in_a_migrating_bucket_before_its_cutover() {
    use crate::fixture::{begin_migration, end_migration};
    let (old, new) = (Dated::new("old", Versioning::Enabled).await, Dated::new("new", Versioning::Enabled).await);
    new.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    begin_migration(&new.objects, "bucket").await;
    old.put("logs/a").await;
    old.send_all(&new).await;
    new.on_day(5).await;
    assert_eq!(new.shown().await, named(&[("logs/a", false)]));
    end_migration(&new.objects, "bucket").await;
    new.on_day(6).await;
    assert_eq!(new.shown().await, named(&[("logs/a", true), ("logs/a", false)]));
}

#[tokio::test]
async fn the_expiry_of_a_noncurrent_null_version_leaves_the_current_version() {
    let site = Dated::new("ams", Versioning::Unversioned).await;
    site.put("logs/a").await;
    site.objects.bucket_admin.set_versioning("bucket", Versioning::Enabled).await.expect("W");
    site.put("logs/a").await;
    site.set_rules(&format!("{LOGS}{PURGE}")).await;
    assert_eq!(site.on_day(3).await.purged, 1);
    site.on_day(4).await;
    assert_eq!(site.shown().await, named(&[("logs/a", false)]));
}

#[tokio::test]
async fn a_scan_reads_only_the_pages_that_have_changed_or_become_due() {
    let site = Dated::new("ams", Versioning::Enabled).await;
    for number in 0..150 {
        site.put(&format!("logs/{number:03}")).await;
    }
    site.set_rules(&format!("{LOGS}{PURGE}")).await;
    site.put("logs/070").await;
    let on_day = async |day| {
        site.objects.sets.settle().await;
        let pass = site.on_day(day).await;
        (pass.keys, pass.purged + pass.expired)
    };
    assert_eq!([on_day(1).await, on_day(2).await, on_day(3).await], [(150, 0), (0, 0), (50, 1)]);
    on_day(4).await;
    site.put("logs/000").await;
    assert_eq!([on_day(5).await, on_day(6).await, on_day(7).await], [(50, 0), (0, 0), (50, 1)]);
    site.set_rules(&format!("{LOGS}{EXPIRE}")).await;
    assert_eq!(on_day(8).await, (150, 150), "new rules apply to every key");
}

#[tokio::test]
async fn the_time_of_the_last_pass_is_the_same_after_a_restart() {
    use crate::metadata::system::passes::{Pass, PassKind};
    async fn open(site: &Dated) -> Pass<u64> {
        Pass::open(&site.objects.system, PassKind::Lifecycle, "", Duration::from_hours(72)).await.expect("R")
    }
    let mut site = Dated::new("ams", Versioning::Enabled).await;
    // The first look, an idle one, one after a scan, and an idle one a day later.
    for (now, scan_ended, shown) in [(0, 0, 0), (60_000, 0, 0), (120_000, 1, 120_000), (DAY, 1, DAY)] {
        site.clock.set(NOON + now);
        let mut pass = open(&site).await;
        pass.finish_if_advanced(scan_ended).await.expect("W");
        site.restart();
        assert_eq!([pass.finished_millis(), open(&site).await.finished_millis()], [Some(NOON + shown); 2]);
    }
}
