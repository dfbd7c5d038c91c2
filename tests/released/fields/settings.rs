//! The first half of each `chain` in `fields.txt`: changing a field in YAML changes exactly one runtime setting.
use super::no_effect::{merged, resources};
use aws_sdk_s3::presigning::PresigningConfig;
use isthmus_backend::s3::connect::{self, Endpoint, Keys};
use isthmus_config::Role;
use isthmus_drill::{Direction, Plan, Type};
use isthmus_report::job::JobRequest;
use isthmus_rule::changes::EventsDoc;
use isthmus_rule::check::{Source, Text, check};
use isthmus_rule::request::{drill, job};
use isthmus_rule::watch_kube::Object;
use isthmus_rule::{FileRef, ForeignDoc, Resources, plan};
use isthmus_support::document;
use serde_json::Value as Json;
use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;
use storage_services::config::Settings as StoreSettings;

/// A field as `fields.txt` names it, a change in YAML, and the same change to the runtime settings.
type Case<T> = (&'static str, &'static str, fn(&mut T));

const LINK: &[Case<isthmus_link::Settings>] = &[
    ("ReplicationRule spec.ordering", "ordering: CommitOrder", |s| s.commit_order = true),
    ("ReplicationRule spec.transferClass", "transferClass: Bulk", |s| {
        s.window_versions /= 4;
        s.window_bytes /= 2;
    }),
    ("Site spec.maxConcurrentTransfers", "maxConcurrentTransfers: 7", |s| s.window_versions = 7),
];

const S3_PEER: &[Case<ForeignDoc>] = &[
    ("Peer spec.s3.pathStyle", "s3: {pathStyle: false}", |p| p.path_style = false),
    ("Peer spec.s3.changes.events", "s3: {changes: {events: Disabled}}", |p| p.changes.events = EventsDoc::Off),
    ("Peer spec.s3.changes.sqs.queueURL", "s3: {changes: {sqs: {queueURL: 'http://q.test/q'}}}", |p| {
        p.changes.events = EventsDoc::Sqs { queue_url: "http://q.test/q".into() }
    }),
    (
        "Peer spec.s3.changes.webhook.tokenSecretRef.name",
        "s3: {changes: {webhook: {tokenSecretRef: {name: t}}}}",
        |p| p.changes.events = webhook(None),
    ),
    (
        "Peer spec.s3.changes.webhook.url",
        "s3: {changes: {webhook: {tokenSecretRef: {name: t}, url: 'http://w.test/events/cold'}}}",
        |p| p.changes.events = webhook(Some("http://w.test/events/cold")),
    ),
];

fn webhook(url: Option<&str>) -> EventsDoc {
    EventsDoc::Webhook {
        token: FileRef { is_secret: true, name: "t".into(), key: "token".into() },
        url: url.map(String::from),
    }
}

const OLD_STORE: &[Case<ForeignDoc>] =
    &[("Migration spec.from.pathStyle", "from: {pathStyle: false}", |p| p.path_style = false)];

const JOB: &[Case<JobRequest>] = &[("ReplicationJob spec.compare", "compare: Content", |job| job.content = true)];

const DRILL: &[Case<Plan>] = &[
    ("FailoverDrill spec.peerRef.name", "peerRef: {name: waw}", |p| p.peer = "waw".into()),
    ("FailoverDrill spec.deadline", "deadline: 77s", |p| p.deadline_millis = 77_000),
    ("FailoverDrill spec.objectives.rpo", "objectives: {rpo: 7s}", |p| p.objectives.rpo_millis = Some(7_000)),
    ("FailoverDrill spec.objectives.rto", "objectives: {rto: 7s}", |p| p.objectives.rto_millis = 7_000),
    ("FailoverDrill spec.siteLoss.duration", "siteLoss: {duration: 7s}", |p| p.duration_millis = 7_000),
    (
        "FailoverDrill spec.partition.duration",
        "{type: Partition, siteLoss: null, partition: {duration: 7s, direction: Both}}",
        |p| (p.kind, p.duration_millis) = (Type::Partition, 7_000),
    ),
    (
        "FailoverDrill spec.partition.direction",
        "{type: Partition, siteLoss: null, partition: {duration: 10s, direction: Inbound}}",
        |p| (p.kind, p.direction) = (Type::Partition, Direction::Inbound),
    ),
    (
        "FailoverDrill spec.plannedSwitchover.failBack",
        "{type: PlannedSwitchover, siteLoss: null, plannedSwitchover: {drainTimeout: 7s, failBack: false}}",
        |p| (p.kind, p.drain_millis, p.fails_back) = (Type::Switchover, Some(7_000), false),
    ),
    (
        "FailoverDrill spec.plannedSwitchover.failBack",
        "{type: PlannedSwitchover, siteLoss: null, plannedSwitchover: {drainTimeout: 7s, failBack: true}}",
        |p| (p.kind, p.drain_millis, p.fails_back) = (Type::Switchover, Some(7_000), true),
    ),
    ("FailoverDrill spec.scope", "{scope: Live, confirm: friday}", |p| p.rules = vec!["orders".into()]),
    ("FailoverDrill spec.ruleRefs[].name", "{scope: Live, confirm: friday, ruleRefs: [{name: other}]}", |p| {
        p.rules = vec!["other".into()]
    }),
];

/// A `store` section with one item in each list that a case changes.
const STORE_SECTION: &str = "{drives: [d0], users: [{access_key: ann, secret_key_file: s, bypass_governance: false}],
    event_receivers: [{name: e, webhook: {url: 'http://e.test'}, replicated: false}],
    tiers: [{class: C, bucket: b, endpoint: 'http://t.test', path_style: true}],
    web_identities: [{name: w, issuer: i, audiences: [a], keys: k, subjects: [{subject: s, policies: [readonly]}]}]}";

/// Here the change is a JSON pointer into the section and a YAML value, separated by a space.
const STORE: &[Case<StoreSettings>] = &[
    ("config store.scrub_days", "/scrub_days 7", |s| s.scrub_days = 7),
    ("config store.free_locked_after_days", "/free_locked_after_days 7", |s| s.free_locked_after_days = Some(7)),
    ("config store.customer_keys_over_http", "/customer_keys_over_http true", |s| s.customer_keys_over_http = true),
    ("config store.trusted_proxies", "/trusted_proxies [10.0.0.0/8]", |s| {
        s.trusted_proxies = vec!["10.0.0.0/8".into()]
    }),
    ("config store.s3_domains", "/s3_domains [s3.test]", |s| s.s3_domains = vec!["s3.test".into()]),
    ("config store.limits.connections_per_address_max", "/limits {connections_per_address_max: 7}", |s| {
        s.limits.connections_per_address_max = 7
    }),
    ("config store.limits.failed_logins_per_minute_max", "/limits {failed_logins_per_minute_max: 7}", |s| {
        s.limits.failed_logins_per_minute_max = 7
    }),
    ("config store.limits.memory_bytes", "/limits {memory_bytes: 1Gi}", |s| s.limits.memory_bytes = Some(1 << 30)),
    ("config store.users[].bypass_governance", "/users/0/bypass_governance true", |s| {
        s.users[0].bypass_governance = true
    }),
    ("config store.event_receivers[].replicated", "/event_receivers/0/replicated true", |s| {
        s.event_receivers[0].replicated = true
    }),
    ("config store.tiers[].path_style", "/tiers/0/path_style false", |s| s.tiers[0].path_style = false),
    ("config store.web_identities[].name", "/web_identities/0/name other", |s| {
        s.web_identities[0].name = "other".into()
    }),
    ("config store.web_identities[].audiences", "/web_identities/0/audiences [other]", |s| {
        s.web_identities[0].audiences = vec!["other".into()]
    }),
    ("config store.web_identities[].policies_claim", "/web_identities/0/policies_claim roles", |s| {
        s.web_identities[0].policies_claim = Some("roles".into())
    }),
    ("config store.web_identities[].subjects[].subject", "/web_identities/0/subjects/0/subject other", |s| {
        s.web_identities[0].subjects[0].subject = "other".into()
    }),
    ("config store.web_identities[].subjects[].policies", "/web_identities/0/subjects/0/policies [writeonly]", |s| {
        s.web_identities[0].subjects[0].policies = vec!["writeonly".into()]
    }),
];

/// Whether a case changes this field.
pub fn is_changed(field: &str) -> bool {
    fn has<T>(cases: &[Case<T>], field: &str) -> bool {
        cases.iter().any(|(changed, ..)| *changed == field)
    }
    has(LINK, field)
        || has(S3_PEER, field)
        || has(OLD_STORE, field)
        || has(JOB, field)
        || has(DRILL, field)
        || has(STORE, field)
        || field.strip_prefix("SiteReplication spec.template.").is_some_and(|it| has(super::template::CASES, it))
}

/// Checks each case. `load` takes the field and the changes, and returns the runtime settings.
fn check_cases<T: Debug>(cases: &[Case<T>], load: impl Fn(&str, &[&str]) -> T) {
    for (field, change, apply) in cases {
        let mut expected = load(field, &[]);
        let unchanged = format!("{expected:?}");
        apply(&mut expected);
        assert_ne!(format!("{expected:?}"), unchanged, "{field}: the case changes nothing");
        assert_eq!(format!("{:?}", load(field, &[change])), format!("{expected:?}"), "{field}");
    }
}

fn rule_set(object: &str, changes: &[&str]) -> Resources {
    let text = Text { file: "resources.yaml".into(), text: resources(object, changes) };
    let checked = check(&[text], &Source::ApiServer { namespace: None });
    assert_eq!(checked.problems, []);
    checked.resources
}

/// A job or a drill as the API server would deliver it.
fn api_object(kind: &'static str, name: &str, changes: &[&str]) -> Object {
    let nodes = document::parse(&resources(&format!("{kind}/{name}"), changes)).expect("it is YAML");
    let spec = nodes.iter().find(|node| node.text("kind") == Some(kind)).expect("it is there").to_json()["spec"].take();
    Object { kind, name: name.into(), uid: "0123456789".into(), spec, ..Object::default() }
}

#[test]
fn a_changed_field_changes_exactly_its_setting() {
    check_cases(LINK, |field, changes| {
        let object = if field.starts_with("Site") { "Site/fra" } else { "ReplicationRule/orders" };
        plan::links(&rule_set(object, changes), "fra").values().next().expect("a link").settings()
    });
    check_cases(S3_PEER, |_, changes| rule_set("Peer/cold", changes).foreign["cold"].clone());
    check_cases(OLD_STORE, |_, changes| rule_set("Migration/old", changes).migrations["old"].from.clone());
    check_cases(JOB, |_, changes| {
        job::build_request(&job::read_spec(&api_object("ReplicationJob", "verify", changes)).expect("a valid spec"))
    });
    check_cases(DRILL, |_, changes| {
        let object = api_object("FailoverDrill", "friday", changes);
        drill::plan(&object, &drill::read_spec(&object).expect("a valid spec")).expect("a plan")
    });
    check_cases(STORE, |_, changes| {
        let mut section = merged(STORE_SECTION, &[]);
        for (pointer, value) in changes.iter().filter_map(|change| change.split_once(' ')) {
            let (parent, key) = pointer.rsplit_once('/').expect("a JSON pointer");
            section.pointer_mut(parent).expect("the parent exists")[key] = merged(value, &[]);
        }
        isthmus_config::site_text(Path::new("site.yaml"), &format!("store: {section}"))
            .expect("a valid configuration")
            .store
    });
}

/// Role `site` declares the keys of role `replicator` a second time. This test lets one entry of the table cover both.
#[test]
fn the_keys_of_a_replicator_mean_the_same_in_role_site() {
    let keys = "{site_name: a, rules_dir: b, kubernetes: {lease: c}, refs_dir: d, journal: e, admin_socket: f, join_token_file: g,
        peer_listen: '127.0.0.1:1', admin_listen: '127.0.0.1:2', page_token_file: h, proof_pause_seconds: 7, ports_file: i,
        compact_metrics: true}";
    let names = |map: &Json| map.as_object().expect("a map").keys().cloned().collect::<std::collections::BTreeSet<_>>();
    let dir = tempfile::tempdir().expect("create a directory");
    let [site, replicator] = [(Role::Site, "store: {drives: [d0]}"), (Role::Replicator, "journal_in_store: false")]
        .map(|(role, more)| {
            let (file, content) = (dir.path().join("config.yaml"), merged(keys, &[more]));
            assert_eq!(names(&content), names(&role.schema()["properties"]), "the test sets every key");
            std::fs::write(&file, content.to_string()).expect("write the configuration");
            let inspection = isthmus_config::inspect(&file, Some(role), false).expect("read the configuration");
            format!("{:?}", inspection.replicator.expect("it is valid"))
        });
    assert_eq!(site, replicator);
}

/// Presigning builds the URL of a request without sending it.
#[tokio::test]
async fn path_style_decides_where_the_bucket_is_named_unless_the_host_is_an_ip_address() {
    for (url, path_style, expected) in [
        ("http://s3.test", true, "http://s3.test/photos/key?"),
        ("http://s3.test", false, "http://photos.s3.test/key?"),
        ("http://127.0.0.1:9000", false, "http://127.0.0.1:9000/photos/key?"),
        ("http://[::1]:9000", false, "http://[::1]:9000/photos/key?"),
    ] {
        let keys = Keys { access_key_id: "key".into(), secret_access_key: "secret".into(), session_token: None };
        let endpoint = Endpoint { url: url.into(), region: "us-east-1".into(), path_style, keys: Some(keys), ca: None };
        let get = connect::client(&endpoint).await.expect("a client").get_object().bucket("photos").key("key");
        let request = get.presigned(PresigningConfig::expires_in(Duration::from_mins(1)).expect("a valid time")).await;
        let request = request.expect("presign the request");
        assert!(request.uri().starts_with(expected), "{}", request.uri());
    }
}
