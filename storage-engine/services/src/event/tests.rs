use super::changes::{DeliveryCursor, VersionChange, all_of};
use super::message::{Context, message};
use super::name::EventName;
use super::*;
use crate::config::{EventReceiverSettings, ReceiverKind, Webhook};
use async_trait::async_trait;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use storage_model::version::{Birth, Hlc, MadeBy, Order, Origin, Stamp, Tags, Version, VersionId, VersionKind};
use storage_object::fixture::{Set, body};
use storage_object::{Conditions, NewObject, Objects, Versioning};
use tokio_util::sync::CancellationToken;

fn rule(id: &str, arn: &str, events: &[&str], (prefix, suffix): (&str, &str)) -> SendRule {
    SendRule {
        id: id.into(),
        arn: arn.into(),
        events: events.iter().map(|event| (*event).to_owned()).collect(),
        prefix: prefix.into(),
        suffix: suffix.into(),
        ..SendRule::default()
    }
}

const PIPELINE: &str = "arn:minio:sqs::pipeline:webhook";

#[test]
fn rules_name_receivers_and_events_that_there_are_and_do_not_overlap() {
    let receivers = BTreeMap::from(["pipeline", "index"].map(|name| (name.to_owned(), "webhook".to_owned())));
    let check = |rules: &[SendRule]| Notifications { rules: rules.to_vec() }.check(&receivers);
    let created = |arn, ends| rule("", arn, &["s3:ObjectCreated:*"], ends);
    for arn in [PIPELINE, "arn:isthmus:sqs::pipeline:webhook", "arn:aws:sqs:us-east-1:000000000000:pipeline"] {
        assert_eq!(check(&[created(arn, ("", ""))]), Ok(()), "{arn}");
    }
    for arn in
        ["pipeline", "arn:minio:sqs::other:webhook", "arn:minio:sqs::pipeline:nats", "arn:minio:sqs::pipeline", ""]
    {
        let refused = check(&[created(arn, ("", ""))]).expect_err(arn).to_string();
        assert!(refused.contains("arn:isthmus:sqs::pipeline:webhook"), "it says which there are: {refused}");
    }
    for event in ["s3:ObjectAccessed:*", "ObjectCreated:Put", "s3:*", "s3:ObjectCreated", "s3:objectcreated:put", ""] {
        let asked = check(&[rule("", PIPELINE, &["s3:ObjectCreated:Put", event], ("", ""))]);
        assert_matches!(asked, Err(RuleError::NeverSent { .. }), "{event}");
    }
    assert_eq!(check(&[rule("", PIPELINE, &[], ("", ""))]), Err(RuleError::NoEvent));
    let same =
        [created(PIPELINE, ("a", "")), created(PIPELINE, ("b", ""))].map(|rule| SendRule { id: "x".into(), ..rule });
    assert_eq!(check(&same), Err(RuleError::SameId("x".into())));
    for (one, other, overlap) in [
        (("", ""), ("", ""), true),
        (("in/", ""), ("in/a", ".csv"), true),
        (("in/", ".csv"), ("in/", "a.csv"), true),
        (("in/", ".csv"), ("in/", ".json"), false),
        (("in/", ""), ("out/", ""), false),
    ] {
        let both = [created(PIPELINE, one), created("arn:isthmus:sqs::pipeline:webhook", other)];
        assert_eq!(matches!(check(&both), Err(RuleError::Overlap(..))), overlap, "{one:?} {other:?}");
    }
    let removed = rule("", PIPELINE, &["s3:ObjectRemoved:*", "s3:ObjectTagging:Put"], ("", ""));
    assert_eq!(check(&[created(PIPELINE, ("", "")), removed]), Ok(()), "other events");
    let index = created("arn:minio:sqs::index:webhook", ("", ""));
    assert_eq!(check(&[created(PIPELINE, ("", "")), index]), Ok(()), "another receiver");
}

fn stamp(millis: u64) -> Stamp {
    Stamp::new(Hlc::from_millis(millis), Origin::new("here"))
}

fn born(key: &str, millis: u64, kind: VersionKind) -> Version {
    let id = VersionId::from_bytes([7; 16]);
    let order = Order { hlc: Hlc::from_millis(millis), origin: Origin::new("here"), version_id: id };
    let birth = Birth { etag: "e1".into(), size_bytes: 5, ..Birth::blank(order, kind) };
    Version { birth: Some(birth), ..Version::blank(key, id) }
}

#[test]
fn what_happened_to_a_version_has_the_name_that_s3_gives_it() {
    let made = |change: fn(&mut Birth)| {
        let mut version = born("k", 1, VersionKind::Object);
        version.birth.as_mut().into_iter().for_each(change);
        version
    };
    let names = |version: &Version| all_of(version).iter().map(|news| news.name.as_str()).collect::<Vec<_>>();
    assert_eq!(names(&made(|_| {})), ["ObjectCreated:Put"]);
    assert_eq!(names(&made(|birth| birth.made_by = MadeBy::COPY)), ["ObjectCreated:Copy"]);
    assert_eq!(names(&made(|birth| birth.made_by = MadeBy::FORM)), ["ObjectCreated:Post"]);
    assert_eq!(names(&made(|birth| birth.etag = "e1-3".into())), ["ObjectCreated:CompleteMultipartUpload"]);
    assert_eq!(names(&born("k", 1, VersionKind::DeleteMarker)), ["ObjectRemoved:DeleteMarkerCreated"]);
    let tagged = |millis| {
        let set = BTreeMap::from([("a".to_owned(), "b".to_owned())]);
        Version { tags: Some(Tags::new(stamp(millis), set)), ..born("k", 1, VersionKind::Object) }
    };
    assert_eq!(names(&tagged(1)), ["ObjectCreated:Put"], "tags from birth are no event");
    assert_eq!(names(&tagged(2)), ["ObjectCreated:Put", "ObjectTagging:Put"]);
    let purged = Version { purges: stamp(3).into(), ..tagged(2) };
    assert_eq!(names(&purged), ["ObjectCreated:Put", "ObjectTagging:Put", "ObjectRemoved:Delete"]);
    let null_purge = Version { purges: stamp(1).into(), ..born("k", 1, VersionKind::DeleteMarker) };
    assert_eq!(names(&null_purge), ["ObjectRemoved:Delete"]);
    let by_lifecycle = Stamp::new(Hlc::from_millis(3), Origin::lifecycle());
    let expired = all_of(&Version { purges: by_lifecycle.into(), ..born("k", 1, VersionKind::Object) });
    assert_eq!((expired[1].name.as_str(), expired[1].origin.as_str()), ("LifecycleExpiration:Delete", "here"));
    let order = born("k", 1, VersionKind::Object).birth.unwrap().order;
    let marker = Version::expiry_marker("k", &order, Hlc::from_millis(3));
    assert_eq!(names(&marker), ["LifecycleExpiration:DeleteMarkerCreated"]);
}

#[test]
fn nothing_is_told_twice_that_is_known_and_nothing_is_left_out_that_may_be_new() {
    let here = Origin::new("here");
    let names =
        |told: &DeliveryCursor, version: &Version| told.news(version, &here).iter().map(|n| n.name).collect::<Vec<_>>();
    let tags = |version: Version, at| Version { tags: Some(Tags::new(stamp(at), BTreeMap::new())), ..version };
    let object = |at| born("k", at, VersionKind::Object);
    let mut told = DeliveryCursor::nothing_since(Hlc::from_millis(1_000));
    assert_eq!(names(&told, &tags(object(900), 2_000)), [EventName::TagsDeleted], "it was there before the receiver");
    assert_eq!(names(&told, &tags(object(1_500), 2_000)), [EventName::CreatedPut, EventName::TagsDeleted]);
    assert_eq!(names(&told, &object(900)), [], "a drive was late");
    let marker = Version::expiry_marker("k", &object(100).birth.unwrap().order, Hlc::from_millis(900));
    assert_eq!(names(&told, &marker), [EventName::ExpiredByMarker], "it was due before it was made");
    let created = told.news(&object(1_500), &here).remove(0);
    told.note(object(1_500).id, &created, &here);
    assert_eq!(names(&told, &object(1_500)), [], "the feed may show it again");
    assert_eq!(names(&told, &tags(object(1_500), 2_000)), [EventName::TagsDeleted]);
    // After a start only the places are known.
    let young = VersionChange { at: Hlc::from_millis(500_000), ..created };
    told.note(VersionId::NULL, &young, &here);
    let told = DeliveryCursor::from_note(&told.to_note());
    assert_eq!(names(&told, &tags(object(1_500), 500_100)), [EventName::TagsDeleted], "it was told long ago");
    assert_eq!(names(&told, &tags(object(499_000), 500_100)).len(), 2, "it may have come late");
    assert_eq!(names(&told, &object(1_600)), [EventName::CreatedPut], "why else would the feed show it?");
}

#[test]
fn a_message_is_the_record_of_s3() {
    let version = born("in/a b+ü.csv", 1_767_225_600_123, VersionKind::Object);
    let context = Context { bucket: "logs", owner: "ann", region: "eu-1", is_versioned: true };
    let told = message(&context, "rule-1", &version, &all_of(&version)[0], super::minio::RecordFormat::S3);
    let said: Value = serde_json::from_slice(&told.body).unwrap();
    assert_eq!((&said["EventName"], &said["Key"]), (&json!("s3:ObjectCreated:Put"), &json!("logs/in/a b+ü.csv")));
    let record = &said["Records"][0];
    assert_eq!(record["eventTime"], "2026-01-01T00:00:00.123Z");
    assert_eq!((&record["eventName"], &record["awsRegion"]), (&json!("ObjectCreated:Put"), &json!("eu-1")));
    assert_eq!(record["s3"]["bucket"]["arn"], "arn:aws:s3:::logs");
    let object = json!({
        "key": "in/a+b%2B%C3%BC.csv", "size": 5, "eTag": "e1", "contentType": null,
        "versionId": version.id.to_string(), "sequencer": format!("{:016X}", 1_767_225_600_123u64 << 16),
    });
    assert_eq!(record["s3"]["object"], object);
}

/// Keeps what it was told, unless it refuses. What comes again is left out, as receivers are to do.
#[derive(Default)]
struct Listener {
    told: Mutex<Vec<(String, String)>>,
    seen: Mutex<BTreeSet<(String, String)>>,
    refuses: AtomicBool,
}

#[async_trait]
impl EventReceiver for Listener {
    async fn take(&self, event: &EventMessage) -> Result<(), String> {
        if self.refuses.load(Ordering::Relaxed) {
            return Err("500".into());
        }
        let said: Value = serde_json::from_slice(&event.body).unwrap();
        let record = &said["Records"][0];
        let [name, sequencer] = [&record["eventName"], &record["s3"]["object"]["sequencer"]].map(ToString::to_string);
        if self.seen.lock().insert((name.clone(), sequencer)) {
            self.told.lock().push((event.key.clone(), name.trim_matches('"').to_owned()));
        }
        Ok(())
    }
}

impl Listener {
    fn keys(&self) -> Vec<String> {
        self.told.lock().iter().map(|(key, _)| key.clone()).collect()
    }
}

/// The one called `every-site` is told of what others wrote, too.
pub(super) fn receivers(names: &[&str]) -> Vec<EventReceiverSettings> {
    let webhook = Webhook::to("http://127.0.0.1:1");
    let receiver = |name: &&str| EventReceiverSettings {
        name: (*name).into(),
        kind: ReceiverKind::Webhook(webhook.clone()),
        replicated: *name == "every-site",
        allowed_buckets: None,
    };
    names.iter().map(receiver).collect()
}

/// Runs the senders of a process until `done` holds, and stops them; `is_killed`: without any of their last words.
async fn run_until(
    objects: &Objects,
    book: &Arc<EventRegistry>,
    listeners: &[(&str, &Arc<Listener>)],
    is_killed: bool,
    done: impl AsyncFn() -> bool,
) {
    let names: Vec<&str> = listeners.iter().map(|(name, _)| *name).collect();
    let connections: BTreeMap<String, Arc<dyn EventReceiver>> =
        listeners.iter().map(|(name, way)| ((*name).to_owned(), (*way).clone() as Arc<dyn EventReceiver>)).collect();
    let senders = EventSenders::new(objects.clone(), book.clone(), &receivers(&names), &connections, ("eu-1", "ann"));
    let stop = CancellationToken::new();
    let running = senders.run(&stop);
    let watch = async {
        while !done().await {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        if !is_killed {
            stop.cancel();
            std::future::pending::<()>().await;
        }
    };
    let both = async {
        tokio::select! { () = running => {}, () = watch => {} }
    };
    tokio::time::timeout(Duration::from_mins(1), both).await.expect("in good time");
}

pub(super) async fn put(objects: &Objects, bucket: &str, key: &str) {
    objects.operations.put(bucket, key, NewObject::default(), body("bytes")).await.expect("four drives answer");
}

pub(super) fn all_to(names: &[&str]) -> Notifications {
    let all = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*"];
    Notifications { rules: names.iter().map(|name| rule(name, &rules::arn(name, "webhook"), &all, ("", ""))).collect() }
}

#[tokio::test]
async fn events_outlive_refusals_and_crashes_and_come_in_order() {
    let set = Set::new();
    let objects = set.start();
    let (good, bad) = (Arc::new(Listener::default()), Arc::new(Listener::default()));
    let both = [("good", &good), ("bad", &bad)];
    bad.refuses.store(true, Ordering::Relaxed);
    let book = Arc::new(EventRegistry::new(&receivers(&["good", "bad"])));
    objects.buckets.create_bucket("logs", Versioning::Enabled).await.unwrap();
    put(&objects, "logs", "before").await;
    book.set_rules(&objects, "logs", &all_to(&["good", "bad"])).await.unwrap();
    put(&objects, "logs", "a").await;
    objects.operations.delete("logs", "a", None, Conditions::default(), false).await.unwrap();
    run_until(&objects, &book, &both, true, async || {
        good.told.lock().len() >= 2 && !objects.problems.events().is_empty()
    })
    .await;
    let said = |key: &str, name: &str| (key.to_owned(), name.to_owned());
    let of_a = [said("a", "ObjectCreated:Put"), said("a", "ObjectRemoved:DeleteMarkerCreated")];
    assert_eq!(*good.told.lock(), of_a, "nothing of before, and the other receiver holds nothing up");
    assert!(objects.problems.events()[0].contains("target bad is not accepting events from logs"));

    // The process died, and the next one finds everything in the store.
    let objects = set.start();
    let book = Arc::new(EventRegistry::new(&receivers(&["good", "bad"])));
    bad.refuses.store(false, Ordering::Relaxed);
    let mut versions = Vec::new();
    for _ in 0..20 {
        versions.push(objects.operations.put("logs", "b", NewObject::default(), body("x")).await.unwrap().version.id);
    }
    objects.operations.delete("logs", "b", Some(versions[0]), Conditions::default(), false).await.unwrap();
    run_until(&objects, &book, &both, false, async || [&good, &bad].iter().all(|l| l.keys().len() >= 23)).await;
    assert_eq!(bad.told.lock()[..2], of_a);
    let of_b: Vec<String> = bad.told.lock()[2..].iter().map(|(_, name)| name.clone()).collect();
    let removed = of_b.iter().position(|name| name == "ObjectRemoved:Delete").expect("it is told");
    assert_eq!(
        (of_b.len(), removed > 0),
        (21, true),
        "each version, although one was deleted before it was told: {of_b:?}"
    );
    assert!(objects.problems.events().is_empty());
    let told = good.keys().len();

    // After a stop it goes on where it was.
    let objects = set.start();
    put(&objects, "logs", "c").await;
    run_until(&objects, &Arc::new(EventRegistry::new(&receivers(&["good", "bad"]))), &both, false, async || {
        [&good, &bad].iter().all(|l| l.keys().last().is_some_and(|key| key == "c"))
    })
    .await;
    assert_eq!(good.keys().len(), told + 1);
}

#[tokio::test]
async fn what_came_from_another_site_is_told_there_unless_a_receiver_wants_it_here() {
    let objects = Set::new().start();
    let (own, all) = (Arc::new(Listener::default()), Arc::new(Listener::default()));
    let names = ["own", "every-site"];
    let book = Arc::new(EventRegistry::new(&receivers(&names)));
    objects.buckets.create_bucket("logs", Versioning::Enabled).await.unwrap();
    book.set_rules(&objects, "logs", &all_to(&names)).await.unwrap();
    let id = VersionId::from_bytes([9; 16]);
    // It was written and tagged long before it came here.
    let order = Order { hlc: Hlc::from_millis(1_767_225_600_000), origin: Origin::new("there"), version_id: id };
    let tags = Tags::new(Stamp::new(order.hlc.next(), order.origin.clone()), BTreeMap::new());
    let marker = Version {
        birth: Some(Birth::blank(order, VersionKind::DeleteMarker)),
        tags: Some(tags),
        ..Version::blank("theirs", id)
    };
    objects.replicas.apply("logs", marker, None, None).await.unwrap();
    put(&objects, "logs", "ours").await;
    run_until(&objects, &book, &[("own", &own), ("every-site", &all)], false, async || {
        own.keys() == ["ours"] && all.keys().len() == 3
    })
    .await;
    let names: Vec<String> = all.told.lock().iter().map(|(_, name)| name.clone()).collect();
    assert!(names.contains(&"ObjectRemoved:DeleteMarkerCreated".to_owned()), "its birth is new here: {names:?}");
}

#[tokio::test]
async fn a_receiver_that_nobody_names_any_more_holds_nothing_back() {
    let objects = Set::new().start();
    let listener = Arc::new(Listener::default());
    listener.refuses.store(true, Ordering::Relaxed);
    let book = Arc::new(EventRegistry::new(&receivers(&["one"])));
    objects.buckets.create_bucket("logs", Versioning::Unversioned).await.unwrap();
    book.set_rules(&objects, "logs", &all_to(&["one"])).await.unwrap();
    put(&objects, "logs", "a").await;
    let consumers = async || objects.feed.consumer_names("logs").await.unwrap();
    assert_eq!(consumers().await, ["events/one"]);
    assert!(objects.buckets.bucket_to_read("logs").await.unwrap().is_only_here, "what is deleted may be forgotten");
    run_until(&objects, &book, &[("one", &listener)], false, async || {
        if !objects.problems.events().is_empty() {
            book.set_rules(&objects, "logs", &Notifications::default()).await.unwrap();
        }
        consumers().await.is_empty()
    })
    .await;
    assert!(objects.problems.events().is_empty());
    assert_eq!(book.rules(&objects, "logs").await.unwrap(), Notifications::default());
}

#[test]
fn a_filter_matches_as_written_or_url_decoded() {
    for (ends, key, matches) in [
        (("dt%3D2027/", ""), "dt=2027/x", true),
        (("dt%3d2027%2F", ""), "dt=2027/x", true),
        (("dt%3D2027/", ""), "dt%3D2027/x", true),
        (("dt%3D2027/", ""), "dt=2028/x", false),
        (("my+docs/", "%C3%BC.txt"), "my docs/ü.txt", true),
        (("c++/", "+1.txt"), "c++/a 1.txt", true),
        (("a%2Bb", ""), "a b", false),
        (("100%", ""), "100%/x", true),
        (("100%", ""), "100/x", false),
    ] {
        let rules = Notifications { rules: vec![rule("", PIPELINE, &["s3:ObjectCreated:*"], ends)] };
        assert_eq!(rules.rule("pipeline", EventName::CreatedPut, key).is_some(), matches, "{ends:?} {key}");
    }
    let of_listener = rule("", "", &["s3:ObjectCreated:*"], ("my+docs/", ""));
    assert!(!of_listener.covers(EventName::CreatedPut, "my docs/x"));
}

#[tokio::test]
async fn imported_versions_cause_no_events_even_if_they_are_read_after_the_cutover() {
    use storage_object::fixture::{begin_migration, end_migration};
    let objects = Set::new().start();
    let all = Arc::new(Listener::default());
    let book = Arc::new(EventRegistry::new(&receivers(&["every-site"])));
    begin_migration(&objects, "logs").await;
    book.set_rules(&objects, "logs", &all_to(&["every-site"])).await.unwrap();
    let mut imported = born("k", 1, VersionKind::DeleteMarker);
    imported.birth.as_mut().unwrap().order.origin = objects.origin().clone();
    objects.replicas.apply("logs", imported, None, None).await.unwrap();
    end_migration(&objects, "logs").await;
    put(&objects, "logs", "k").await;
    run_until(&objects, &book, &[("every-site", &all)], false, async || !all.keys().is_empty()).await;
    assert_eq!(*all.told.lock(), [("k".to_owned(), "ObjectCreated:Put".to_owned())]);
}
