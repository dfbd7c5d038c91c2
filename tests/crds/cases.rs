//! CRD test cases: valid resources of every kind, and one invalid resource for each CEL rule.
use serde_json::{Value as Json, json};

/// A document that a rule refuses.
pub struct Case {
    pub kind: &'static str,
    /// What held before; `None`: the document is new.
    pub before: Option<Json>,
    pub document: Json,
    pub message: &'static str,
}

fn document(kind: &str, name: &str, spec: Json) -> Json {
    json!({"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec})
}
fn site() -> Json {
    let tls = json!({"name": "isthmus-tls"});
    let s3 = json!({"endpoint": "https://s3:9000", "credentialsSecretRef": {"name": "keys"}, "caRef": {"kind": "Secret", "name": "ca"}});
    document(
        "Site",
        "fra",
        json!({"siteID": "fra", "trustDomain": "isthmus.example.org",
            "store": {"apiEndpoint": "https://store:9001", "apiTlsSecretRef": tls, "s3": s3},
            "listener": {"advertisedEndpoint": "https://fra.example.org:8443", "tlsSecretRef": tls}}),
    )
}
fn replicator() -> Json {
    document(
        "Peer",
        "ams",
        json!({"type": "Replicator", "replicator": {"siteID": "ams", "endpoint": "https://ams.example.org:8443",
            "tls": {"caRef": {"kind": "ConfigMap", "name": "ca"}, "identities": ["spiffe://isthmus.example.org/site/ams/replicator"]},
            "inbound": [{"bucket": "logs", "prefix": "ams/", "origins": ["ams", "*"]}]}}),
    )
}
fn s3() -> Json {
    let s3 = json!({"endpoint": "https://s3.example.org", "dialect": "AWS", "pathStyle": false,
        "credentialsSecretRef": {"name": "keys"}, "probe": {"interval": "10s", "timeout": "3s"}});
    document("Peer", "cold", json!({"type": "S3", "s3": s3}))
}
fn rule() -> Json {
    document(
        "ReplicationRule",
        "logs",
        json!({"siteRef": {"name": "fra"}, "bucket": "logs", "destinations": [{"peer": "ams"}, {"peer": "cold", "bucket": "fra-logs"}],
            "recoveryPointObjective": "15m", "brakeRelease": 1}),
    )
}
fn job() -> Json {
    document(
        "ReplicationJob",
        "check",
        json!({"ruleRef": {"name": "logs"}, "type": "Verify", "peer": "ams", "prefix": "a/"}),
    )
}
fn drill(fault: Json) -> Json {
    let mut spec = json!({"peerRef": {"name": "ams"}, "ruleRefs": [{"name": "logs"}],
        "objectives": {"rpo": "30s", "rto": "1m"}, "deadline": "10m"});
    spec.as_object_mut().unwrap().extend(fault.as_object().unwrap().clone());
    document("FailoverDrill", "friday", spec)
}
fn partition() -> Json {
    drill(json!({"type": "Partition", "partition": {"duration": "1m", "direction": "Both"}}))
}

fn user() -> Json {
    let keys = json!([{"secretRef": {"name": "airflow-s3"}, "expires": "2027-01-31T00:00:00Z"}]);
    let policy = json!({"Version": "2012-10-17", "Statement": {"Effect": "Allow", "Action": "s3:*", "Resource": "*"}});
    let spec = json!({"keys": keys, "policies": ["readonly"], "groups": ["logs"], "policy": policy.to_string()});
    document("StoreUser", "airflow", spec)
}

fn migration() -> Json {
    let buckets = json!([{"name": "photos"}, {"name": "logs", "phase": "Cutover", "attempt": 2}]);
    let spec = json!({"siteRef": {"name": "fra"}, "from": {"endpoint": "http://minio:9000"}, "buckets": buckets});
    document("Migration", "minio", spec)
}

fn site_replication() -> Json {
    let spec = json!({"siteRef": {"name": "fra"}, "peers": [{"name": "ams"}], "historyWindow": "30d"});
    document("SiteReplication", "sites", spec)
}

fn failover_group(timeout: &str) -> Json {
    let switch = json!({"to": "ams", "fromTerm": 0, "timeout": timeout});
    document("FailoverGroup", "site", json!({"siteRef": {"name": "fra"}, "peers": ["ams"], "switch": switch}))
}

fn bucket_class(rpo: &str) -> Json {
    let spec = json!({"siteRef": {"name": "fra"}, "namespaces": ["team-*"], "peers": [{"name": "ams"}], "rpo": rpo});
    document("BucketClass", "replicated", spec)
}

fn bucket() -> Json {
    document("Bucket", "artifacts", json!({"className": "replicated", "versioning": "Enabled", "objectLock": {}}))
}

fn bucket_access() -> Json {
    let buckets = json!([{"name": "artifacts", "access": "Read"}]);
    document("BucketAccess", "app", json!({"buckets": buckets, "secretName": "s3", "rotation": {"overlap": "2h"}}))
}

/// Documents that hold, of every kind and variant.
pub fn good() -> Vec<(&'static str, Json)> {
    vec![
        ("Site", site()),
        ("Peer", replicator()),
        ("Peer", s3()),
        ("ReplicationRule", rule()),
        ("StoreUser", user()),
        ("Migration", migration()),
        ("SiteReplication", site_replication()),
        ("FailoverGroup", failover_group("30s")),
        ("FailoverGroup", with(failover_group("30s"), json!({"peers": [{"name": "ams"}, "waw"]}))),
        ("BucketClass", bucket_class("1m")),
        ("BucketClass", with(bucket_class("1m"), json!({"rpo": null, "recoveryPointObjective": "1m"}))),
        ("Bucket", bucket()),
        ("BucketAccess", bucket_access()),
        ("ReplicationJob", job()),
        ("FailoverDrill", partition()),
        ("FailoverDrill", drill(json!({"type": "SiteLoss", "siteLoss": {"duration": "1m"}}))),
        ("FailoverDrill", drill(json!({"type": "PlannedSwitchover", "plannedSwitchover": {"drainTimeout": "1m"}}))),
        (
            "FailoverDrill",
            drill(json!({"type": "SiteLoss", "siteLoss": {"duration": "1m"}, "scope": "Live", "confirm": "friday"})),
        ),
    ]
}

/// The document with `change` merged into its spec; null takes a field away.
fn with(mut document: Json, change: Json) -> Json {
    merge(&mut document["spec"], &change);
    document
}
fn merge(into: &mut Json, change: &Json) {
    let Json::Object(change) = change else {
        *into = change.clone();
        return;
    };
    if !into.is_object() {
        *into = json!({});
    }
    let map = into.as_object_mut().expect("made a map above");
    for (key, value) in change {
        match value {
            Json::Null => drop(map.remove(key)),
            value => merge(map.entry(key.clone()).or_insert(Json::Null), value),
        }
    }
}

/// One or more a rule.
pub fn cases() -> Vec<Case> {
    let of_group = vec![new("FailoverGroup", failover_group("2h"), "timeout must be between 1s and 1h")];
    [of_site(), of_peer(), of_rule(), of_job(), of_drill(), of_migration(), of_group, of_teams()]
        .into_iter()
        .flatten()
        .collect()
}

fn of_teams() -> Vec<Case> {
    let access = |change: Json, message| new("BucketAccess", with(bucket_access(), change), message);
    vec![
        new("BucketClass", bucket_class("25h"), "rpo must be between 1s and 24h"),
        update("Bucket", bucket(), json!({"className": "other"}), "className is immutable"),
        update("Bucket", bucket(), json!({"bucketName": "other"}), "bucketName is immutable"),
        access(json!({"secretName": null}), "set secretName, serviceAccountName or keySecretRef"),
        access(
            json!({"serviceAccountName": "app"}),
            "serviceAccountName uses no key; remove keySecretRef and rotation",
        ),
        access(json!({"rotation": {"overlap": "721h"}}), "overlap must be at most 720h"),
    ]
}

fn of_migration() -> Vec<Case> {
    let moved = json!({"from": {"endpoint": "http://other:9000"}});
    vec![update("Migration", migration(), moved, "the old store's endpoint cannot change")]
}

fn new(kind: &'static str, document: Json, message: &'static str) -> Case {
    Case { kind, before: None, document, message }
}
fn update(kind: &'static str, before: Json, change: Json, message: &'static str) -> Case {
    Case { kind, document: with(before.clone(), change), before: Some(before), message }
}

fn of_site() -> Vec<Case> {
    let bad = |change: Json, message| new("Site", with(site(), change), message);
    let sqs = json!({"queueURL": "https://sqs.test/1/events"});
    let webhook = json!({"tokenSecretRef": {"name": "token"}});
    vec![
        update("Site", site(), json!({"siteID": "ams"}), "siteID is immutable"),
        update(
            "Site",
            site(),
            json!({"store": {"apiEndpoint": null, "apiTlsSecretRef": null}}),
            "a site cannot switch between the bundled store and an external one; create a new site",
        ),
        bad(
            json!({"store": {"apiEndpoint": null, "apiTlsSecretRef": null, "s3": null}}),
            "set apiEndpoint for the bundled store, or s3 for an external one",
        ),
        bad(json!({"store": {"apiTlsSecretRef": null}}), "apiEndpoint and apiTlsSecretRef must be set together"),
        bad(
            json!({"store": {"s3": {"changes": {"events": "Enabled", "sqs": sqs, "webhook": webhook}}}}),
            "set only one of sqs and webhook",
        ),
        bad(
            json!({"store": {"s3": {"changes": {"events": "Disabled", "sqs": sqs}}}}),
            "sqs and webhook require events: Enabled",
        ),
        bad(json!({"store": {"apiEndpoint": "http://store:9001"}}), "apiEndpoint must be an https URL"),
        bad(json!({"store": {"s3": {"endpoint": "ftp://s3"}}}), "endpoint must be an http or https URL"),
        bad(json!({"store": {"s3": {"endpoint": "http://s3:9000"}}}), "caRef requires an https endpoint"),
        bad(json!({"listener": {"advertisedEndpoint": "fra.example.org"}}), "advertisedEndpoint must be an https URL"),
    ]
}

fn of_peer() -> Vec<Case> {
    let bad = |document: Json, change: Json, message| new("Peer", with(document, change), message);
    let s3_of = || s3()["spec"]["s3"].clone();
    let exactly = "replicator must be set if and only if type is Replicator";
    vec![
        bad(replicator(), json!({"replicator": {"endpoint": "http://ams:8443"}}), "endpoint must be an https URL"),
        bad(replicator(), json!({"replicator": {"tls": {"identities": ["ams"]}}}), "identities must be spiffe:// URIs"),
        bad(replicator(), json!({"replicator": null}), exactly),
        bad(replicator(), json!({"s3": s3_of()}), "s3 must be set if and only if type is S3"),
        bad(s3(), json!({"s3": null}), "s3 must be set if and only if type is S3"),
        bad(s3(), json!({"replicator": replicator()["spec"]["replicator"]}), exactly),
        bad(s3(), json!({"s3": {"endpoint": "s3.example.org"}}), "endpoint must be an http or https URL"),
        bad(
            s3(),
            json!({"s3": {"endpoint": "http://s3", "caRef": {"kind": "Secret", "name": "ca"}}}),
            "caRef requires an https endpoint",
        ),
        bad(s3(), json!({"s3": {"probe": {"timeout": "10s"}}}), "timeout must be shorter than interval"),
        update("Peer", replicator(), json!({"type": "S3", "replicator": null, "s3": s3_of()}), "type is immutable"),
        update("Peer", replicator(), json!({"replicator": {"siteID": "waw"}}), "siteID is immutable"),
    ]
}

fn of_rule() -> Vec<Case> {
    let kind = "ReplicationRule";
    let bad = |change: Json, message| new(kind, with(rule(), change), message);
    let objective = "recoveryPointObjective must be between 1s and 24h";
    vec![
        update(kind, rule(), json!({"bucket": "other"}), "bucket is immutable"),
        bad(json!({"synchronous": {"peers": "One", "timeout": "99ms"}}), "timeout must be between 100ms and 10m"),
        bad(json!({"source": {"peer": "cold"}}), "set either destinations or source"),
        bad(json!({"bucket": "lo..gs"}), "a bucket name must not contain two dots in a row"),
        bad(
            json!({"filter": {"tags": {"keep": "yes"}}}),
            "filter.tags requires replicate.deleteMarkers: Disabled, because a delete marker has no tags",
        ),
        bad(
            json!({"replicate": {"versionDeletes": "Enabled", "deleteMarkers": "Disabled"}}),
            "versionDeletes requires deleteMarkers to be Enabled",
        ),
        bad(json!({"recoveryPointObjective": "25h"}), objective),
        bad(json!({"recoveryPointObjective": "10ms"}), objective),
    ]
}

fn of_job() -> Vec<Case> {
    let message = "only suspend, bandwidthLimit and ttlAfterFinished can change";
    let changed = |change| update("ReplicationJob", job(), change, message);
    vec![
        changed(json!({"type": "Repair"})),
        changed(json!({"ruleRef": {"name": "other"}})),
        changed(json!({"peer": null})),
        changed(json!({"prefix": "b/"})),
        changed(json!({"compare": "Content"})),
    ]
}

fn of_drill() -> Vec<Case> {
    let kind = "FailoverDrill";
    let bad = |change: Json, message| new(kind, with(partition(), change), message);
    let live = "a Live drill requires spec.confirm to equal metadata.name";
    let aborted = with(partition(), json!({"abort": true}));
    vec![
        bad(json!({"scope": "Live"}), live),
        bad(json!({"scope": "Live", "confirm": "monday"}), live),
        bad(json!({"partition": null}), "partition must be set if and only if type is Partition"),
        bad(json!({"siteLoss": {"duration": "1m"}}), "siteLoss must be set if and only if type is SiteLoss"),
        bad(
            json!({"plannedSwitchover": {"drainTimeout": "1m"}}),
            "plannedSwitchover must be set if and only if type is PlannedSwitchover",
        ),
        bad(json!({"partition": {"duration": "10m"}}), "duration must be shorter than deadline"),
        bad(json!({"deadline": "2h"}), "deadline must be at most 1h"),
        update(
            kind,
            partition(),
            json!({"deadline": "11m"}),
            "a drill is immutable except for abort and ttlAfterFinished",
        ),
        update(kind, aborted, json!({"abort": false}), "abort cannot be changed back to false"),
    ]
}
