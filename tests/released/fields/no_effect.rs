//! The warnings of `isthmus check` about fields that have no effect.
use isthmus_rule::resource::REQUEST_KINDS;
use serde_json::{Value as Json, json};
use std::fs;

/// Valid resources that cause no warning. Each case replaces one of them.
const RESOURCES: [(&str, &str, &str); 8] = [
    ("Site", "fra", "{siteID: fra, trustDomain: test, listener: {advertisedEndpoint: 'https://fra.test', tlsSecretRef: {name: tls}},
        store: {apiEndpoint: 'https://127.0.0.1:9001', apiTlsSecretRef: {name: tls}}}"),
    ("Peer", "ams", "{type: Replicator, replicator: {siteID: ams, endpoint: 'https://ams.test', inbound: [{bucket: orders}],
        tls: {caRef: {kind: Secret, name: tls}, identities: ['spiffe://test/site/ams/replicator']}}}"),
    ("Peer", "cold", "{type: S3, s3: {endpoint: 'https://s3.test'}}"),
    ("ReplicationRule", "orders", "{siteRef: {name: fra}, bucket: orders, destinations: [{peer: ams}, {peer: cold}]}"),
    ("SiteReplication", "media", "{siteRef: {name: fra}, peers: [{name: ams}], buckets: {include: [media]}}"),
    ("Migration", "old", "{siteRef: {name: fra}, from: {endpoint: 'https://old.test'}, buckets: [{name: photos}]}"),
    ("ReplicationJob", "verify", "{ruleRef: {name: orders}, type: Verify}"),
    ("FailoverDrill", "friday", "{peerRef: {name: ams}, ruleRefs: [{name: orders}], type: SiteLoss, siteLoss: {duration: 10s},
        objectives: {rpo: 1m, rto: 1m}, deadline: 1m}"),
];

/// A configuration that causes no warning.
const CONFIG: &str = "{store: {drives: [d0]}, kubernetes: {}}";

/// The field that is reported, its object, a change that causes the warning, and a further change that ends it.
const CASES: &[(&str, &str, &str, &str)] = &[
    (
        "spec.store.s3",
        "Site/fra",
        "store: {s3: {endpoint: 'https://s3.test', region: r, pathStyle: false, credentialsSecretRef: {name: keys},
            caRef: {kind: Secret, name: ca, key: k}}}",
        "store: {s3: null}",
    ),
    (
        "spec.store.apiEndpoint",
        "Site/fra",
        "store: {apiEndpoint: 'https://store.test'}",
        "store: {apiEndpoint: 'https://[::1]:1'}",
    ),
    (
        "spec.store.apiTlsSecretRef",
        "Site/fra",
        "store: {apiTlsSecretRef: {name: other}}",
        "listener: {tlsSecretRef: {name: other}}",
    ),
    (
        "spec.s3.pathStyle",
        "Peer/cold",
        "s3: {endpoint: 'http://[::1]:9000', pathStyle: false}",
        "s3: {endpoint: 'http://s3.test'}",
    ),
    (
        "spec.mode",
        "ReplicationRule/orders",
        "{mode: ActiveActive, bucket: photos, destinations: [{peer: ams}]}",
        "bucket: orders",
    ),
    (
        "spec.readFromPeers",
        "ReplicationRule/orders",
        "{readFromPeers: Enabled, destinations: [{peer: cold}]}",
        "destinations: [{peer: cold}, {peer: ams}]",
    ),
    (
        "spec.replicate.bucketDocuments",
        "ReplicationRule/orders",
        "{replicate: {bucketDocuments: Enabled}, destinations: [{peer: cold}]}",
        "destinations: [{peer: ams}]",
    ),
    (
        "spec.brake",
        "ReplicationRule/orders",
        "brake: {percent: 5}",
        "brake: {percent: 50, window: 10m, minVersions: 10000}",
    ),
    (
        "spec.replicate.versionDeletes",
        "ReplicationRule/orders",
        "{replicate: {versionDeletes: Enabled}, destinations: [{peer: ams}]}",
        "destinations: [{peer: cold}]",
    ),
    ("spec.ordering", "ReplicationRule/orders", "ordering: None", "transferClass: Interactive"),
    ("spec.orderWithWindow", "ReplicationRule/orders", "orderWithWindow: true", "orderWithWindow: false"),
    ("spec.recoveryWindow", "ReplicationRule/orders", "recoveryWindow: inherit", "recoveryWindow: 7d"),
    (
        "spec.template.replicate.versionDeletes",
        "SiteReplication/media",
        "template: {replicate: {versionDeletes: Disabled}}",
        "template: {transferClass: Interactive}",
    ),
    (
        "spec.replicator.inbound",
        "Peer/ams",
        "replicator: {inbound: [{bucket: orders, versionDeletes: Enabled}]}",
        "replicator: {inbound: [{bucket: orders, versionDeletes: Disabled, documents: Disabled}]}",
    ),
    ("spec.brakeRelease", "ReplicationRule/orders", "brakeRelease: 1", "brakeRelease: 0"),
    (
        "spec.holdRecoverableDeletes",
        "ReplicationRule/orders",
        "holdRecoverableDeletes: true",
        "holdRecoverableDeletes: null",
    ),
    ("spec.template.brake", "SiteReplication/media", "template: {brake: {minVersions: 5}}", "template: {brake: null}"),
    (
        "spec.template.holdRecoverableDeletes",
        "SiteReplication/media",
        "template: {holdRecoverableDeletes: false}",
        "template: null",
    ),
    ("spec.compare", "ReplicationJob/verify", "compare: Metadata", "compare: Checksum"),
    ("spec.bandwidthLimit", "ReplicationJob/verify", "bandwidthLimit: 1Mi", "type: Repair"),
    ("spec.confirm", "FailoverDrill/friday", "confirm: friday", "scope: Live"),
    (
        "spec.workload.writesPerSecond",
        "FailoverDrill/friday",
        "{scope: Live, confirm: friday, workload: {writesPerSecond: 4, objectSize: 1Ki, deletePercent: 0}}",
        "workload: {writesPerSecond: 3}",
    ),
    ("rules_dir", "", "rules_dir: elsewhere", "kubernetes: null"),
    (
        "journal.postgres.ca_file",
        "",
        "journal: {postgres: {url_file: url, tls: 'off', ca_file: ca}}",
        "journal: {postgres: {tls: verify_ca}}",
    ),
    (
        "store.customer_keys_over_http",
        "",
        "store: {customer_keys_over_http: true, s3_tls_dir: tls}",
        "store: {s3_tls_dir: null}",
    ),
    (
        "store.limits.connections_per_address_max",
        "",
        "store: {limits: {connections_per_address_max: 2000}}",
        "store: {limits: {connections_max: 4000}}",
    ),
    (
        "store.audit_webhook.ca_file",
        "",
        "store: {audit_dir: a, audit_webhook: {url: 'http://a.test', ca_file: ca}}",
        "store: {audit_webhook: {url: 'https://a.test'}}",
    ),
    (
        "store.encryption_vault.ca_file",
        "",
        "store: {encryption_keys_file: k, encryption_vault: {url: 'http://v.test', ca_file: ca}}",
        "store: {encryption_vault: {url: 'https://v.test'}}",
    ),
    (
        "store.event_receivers[0].webhook.ca_file",
        "",
        "store: {event_receivers: [{name: e, webhook: {url: 'http://e.test', ca_file: ca}}]}",
        "store: {event_receivers: [{name: e, webhook: {url: 'https://e.test', ca_file: ca}}]}",
    ),
    (
        "store.event_receivers[0].kafka.mechanism",
        "",
        "store: {event_receivers: [{name: e, kafka: {servers: ['k.test:1'], topic: t, mechanism: SCRAM-SHA-256}}]}",
        "store: {event_receivers: [{name: e, kafka: {servers: ['k.test:1'], topic: t, mechanism: SCRAM-SHA-256, user: u, password_file: p}}]}",
    ),
    (
        "store.tiers[0].ca_file",
        "",
        "store: {tiers: [{class: C, bucket: b, endpoint: 'http://t.test', ca_file: ca}]}",
        "store: {tiers: [{class: C, bucket: b, endpoint: 'https://t.test', ca_file: ca}]}",
    ),
    (
        "store.tiers[0].path_style",
        "",
        "store: {tiers: [{class: C, bucket: b, endpoint: 'http://127.0.0.1', path_style: false}]}",
        "store: {tiers: [{class: C, bucket: b, endpoint: 'http://t.test', path_style: false}]}",
    ),
];

/// Whether a case expects a warning about this field of the table, or about the map that contains it.
pub fn is_warned_of(listed: &str) -> bool {
    CASES.iter().any(|(field, object, ..)| {
        let warned = format!("{} {field}", object.split_once('/').map_or("config", |(kind, _)| kind));
        listed == warned || listed.starts_with(&format!("{warned}.")) || listed == format!("{warned}[].versionDeletes")
    })
}

/// Parses `base` and merges each of `changes` into it, as in RFC 7386. All are YAML.
pub fn merged(base: &str, changes: &[&str]) -> Json {
    fn merge(base: &mut Json, change: Json) {
        let Json::Object(fields) = change else { return *base = change };
        for (key, value) in fields {
            match value {
                Json::Null => drop(base.as_object_mut().and_then(|map| map.remove(&key))),
                value => merge(&mut base[&key], value),
            }
        }
    }
    let parse = |text: &str| serde_saphyr::from_str::<Json>(text).unwrap_or_else(|e| panic!("{text}: {e}"));
    let mut result = parse(base);
    changes.iter().for_each(|change| merge(&mut result, parse(change)));
    result
}

/// The resources as one YAML text, with `changes` applied to the spec of `object`, which is `kind/name`.
pub fn resources(object: &str, changes: &[&str]) -> String {
    // A job or a drill could become invalid by a change to its rule, so it is left out unless it is the object. So is the
    // SiteReplication, which would affect the other resources.
    let is_optional = |kind: &str| REQUEST_KINDS.contains(&kind) || kind == "SiteReplication";
    let needed = RESOURCES.into_iter().filter(|(kind, ..)| !is_optional(kind) || object.starts_with(kind));
    let yaml = needed.map(|(kind, name, spec)| {
        let spec = merged(spec, if object == format!("{kind}/{name}") { changes } else { &[] });
        let resource = json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind,
            "metadata": {"name": name}, "spec": spec});
        serde_saphyr::to_string(&resource).expect("it has string keys")
    });
    yaml.collect::<Vec<_>>().join("---\n")
}

/// Runs `isthmus check`, which must report VALID. Returns each warning with the text of the line that it points to.
fn warnings(object: &str, changes: &[&str]) -> Vec<(Json, String)> {
    let dir = tempfile::tempdir().expect("create a directory");
    let config = merged(CONFIG, if object.is_empty() { changes } else { &[] });
    fs::write(dir.path().join("site.yaml"), serde_saphyr::to_string(&config).expect("it has string keys"))
        .expect("write it");
    fs::write(dir.path().join("resources.yaml"), resources(object, changes)).expect("write the resources");
    let mut check = crate::harness::command();
    check.current_dir(dir.path()).args(["check", "--config", "site.yaml", "--without-files", "-o", "json"]);
    let output = check.args((!object.is_empty()).then_some("resources.yaml")).output().expect("run isthmus");
    let report: Json = serde_json::from_slice(&output.stdout).expect("a report");
    assert_eq!((output.status.code(), &report["verdict"]), (Some(0), &json!("VALID")), "{changes:?}: {report}");
    let with_line = |warning: &Json| {
        let text = fs::read_to_string(dir.path().join(warning["file"].as_str().expect("a file"))).expect("read it");
        let line = text.lines().nth(warning["line"].as_u64().expect("a line") as usize - 1).expect("the line exists");
        (warning.clone(), line.trim_start_matches([' ', '-']).to_owned())
    };
    report["warnings"].as_array().expect("a list").iter().map(with_line).collect()
}

#[test]
#[ignore = "slow"]
fn a_field_without_effect_is_reported_at_its_line_and_stays_valid() {
    for (field, object, cause, remedy) in CASES {
        let found = warnings(object, &[cause]);
        let [(warning, line)] = &found[..] else { panic!("{field}: expected one warning, got {found:?}") };
        assert_eq!([&warning["field"], &warning["object"], &warning["reason"]], [field, object, &"NoEffect"]);
        assert!(warning["message"].as_str().is_some_and(|text| text.starts_with("has no effect: ")), "{warning}");
        assert_eq!(line.split(':').next(), field.rsplit('.').next(), "{warning}");
        assert_eq!(warnings(object, &[cause, remedy]), [], "{field}");
    }
}

#[test]
fn a_site_replication_that_receives_a_bucket_counts_as_its_grant() {
    let rule = "{mode: ActiveActive, bucket: photos, destinations: [{peer: ams}]}";
    for (group, is_warned) in [
        ("{peers: [{name: ams}]}", false),
        ("{peers: [{name: ams, direction: Send}]}", true),
        ("{peers: [{name: ams}], buckets: {exclude: ['ph*']}}", true),
    ] {
        let group = json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": "SiteReplication",
            "metadata": {"name": "all"}, "spec": merged("{siteRef: {name: fra}}", &[group])});
        let dir = tempfile::tempdir().unwrap();
        let text = format!("{}---\n{group}\n", resources("ReplicationRule/orders", &[rule]));
        fs::write(dir.path().join("resources.yaml"), text).unwrap();
        let output = crate::harness::isthmus(dir.path(), &["check", "resources.yaml"]);
        let said = crate::harness::text(&output);
        assert!(output.status.success(), "{said}");
        assert_eq!(said.contains("spec.mode"), is_warned, "{group}: {said}");
    }
}
