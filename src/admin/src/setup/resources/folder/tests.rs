use super::*;
use isthmus_config::setup::documents;

fn folder(dir: &Path) -> Folder {
    Folder { rules: dir.join("rules"), refs: dir.join("refs"), written: Arc::default() }
}

fn other() -> Introduction {
    Introduction {
        site: "ams".into(),
        endpoint: "10.0.0.5:8443".into(),
        server_name: "ams.isthmus.internal".into(),
        identity: "spiffe://ams.isthmus.internal/site/ams/replicator".into(),
        ca: "the CA".into(),
    }
}

fn new_rule<'a>(site: &'a str, bucket: &'a str, peer: &'a str, active_active: bool) -> RuleChange<'a> {
    RuleChange { existing: None, site, bucket, peer, active_active }
}

/// The documents in force in a folder with a Site.
fn in_force(folder: &Folder) -> isthmus_rule::Resources {
    let site = documents::site("fra", "fra.isthmus.internal", "https://10.0.0.4:8443");
    std::fs::write(folder.rules.join("site.yaml"), site).unwrap();
    isthmus_rule::watch_directory::read(&folder.rules, None).snapshot
}

#[tokio::test]
async fn what_is_written_is_in_force_and_goes_whole() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    folder.check().unwrap();
    assert_eq!(folder.add_peer(&other()).unwrap().len(), 2);
    assert!(folder.add_peer(&other()).unwrap_err().to_string().contains("already defines this peer"));
    folder.put_grant("ams", "photos", Mode::Apply).await.unwrap();
    folder.put_grant("ams", "a.b", Mode::Apply).await.unwrap();
    folder.put_rule(&new_rule("fra", "photos", "ams", true), Mode::Apply).await.unwrap();

    let snapshot = in_force(&folder);
    assert_eq!(snapshot.problems, []);
    let peer = &snapshot.peers["ams"];
    let buckets: Vec<&str> = peer.inbound.iter().map(|grant| grant.bucket.as_str()).collect();
    assert_eq!((buckets, peer.offers), (vec!["a.b", "photos"], true));
    assert_eq!((peer.endpoint.as_str(), peer.server_name.as_str()), ("10.0.0.5:8443", "ams.isthmus.internal"));
    let rule = &snapshot.rules["photos-to-ams"];
    assert_eq!((rule.bucket.as_str(), rule.active_active), ("photos", true));

    folder.check_removal("ams").unwrap();
    assert_eq!(folder.remove_peer("ams").unwrap().len(), 3);
    let left = in_force(&folder);
    assert_eq!((left.problems.len(), left.peers.len(), left.rules.len()), (0, 0, 0));
    assert!(!dir.path().join("refs/secrets/peer-ams").exists());
}

#[test]
fn what_a_person_wrote_about_others_too_is_not_removed() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    folder.check().unwrap();
    folder.add_peer(&other()).unwrap();
    let mesh = documents::rule("mesh", "fra", "photos", "ams", false)
        .replace("- {peer: ams}", "- {peer: ams}\n    - {peer: waw}");
    std::fs::write(folder.rules.join("mesh.yaml"), mesh).unwrap();
    let why = folder.check_removal("ams").unwrap_err().to_string();
    assert!(why.contains("mesh.yaml:1"), "{why}");
    assert!(folder.check_removal("waw").unwrap_err().to_string().contains("no file"));
}

#[tokio::test]
async fn every_legal_name_is_accepted_and_none_collides() {
    let (long_site, long_bucket) = ("s".repeat(32), "b".repeat(63));
    let sites = ["123", "true", "null", "1e3", "no", "0x1f", "y", "c", "b-to-c", "to-c", &long_site];
    let buckets = ["123", "null", "1e3", "1.5", "0x1f", "aaa", "aaa-to-b", "peer", "a.-b", "a--b", &long_bucket];
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    folder.check().unwrap();
    let mut count = 0;
    for site in sites {
        let identity = format!("spiffe://{site}.isthmus.internal/site/{site}/replicator");
        folder.add_peer(&Introduction { site: site.into(), identity, ..other() }).unwrap();
        for bucket in buckets.iter().filter(|bucket| site.ends_with('c') || **bucket == long_bucket) {
            folder.put_grant(site, bucket, Mode::Apply).await.unwrap();
            folder.put_rule(&new_rule("007", bucket, site, false), Mode::Apply).await.unwrap();
            count += 1;
        }
    }
    let site = documents::site("007", &documents::trust_domain("007"), "https://10.0.0.4:8443");
    std::fs::write(folder.rules.join("site.yaml"), site).unwrap();
    let snapshot = isthmus_rule::watch_directory::read(&folder.rules, None).snapshot;
    assert_eq!(snapshot.problems, []);
    let grants: usize = snapshot.peers.values().map(|peer| peer.inbound.len()).sum();
    assert_eq!((snapshot.peers.len(), snapshot.rules.len(), grants), (sites.len(), count, count));
}

#[tokio::test]
async fn only_a_generated_rule_is_edited() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    folder.check().unwrap();
    folder.add_peer(&other()).unwrap();
    let (name, file) = folder.put_rule(&new_rule("fra", "photos", "ams", false), Mode::Apply).await.unwrap();
    let (site, bucket, peer) = ("fra", "photos", "ams");
    let change = RuleChange { existing: Some(&name), site, bucket, peer, active_active: true };
    let generated = std::fs::read_to_string(&file).unwrap();
    for addition in ["# ours\n", "  recoveryPointObjective: 5m\n"] {
        std::fs::write(&file, generated.clone() + addition).unwrap();
        assert!(folder.put_rule(&change, Mode::Apply).await.unwrap_err().contains("mode: ActiveActive"));
    }
    std::fs::write(&file, generated + super::VERSION_DELETES).unwrap();
    folder.put_rule(&change, Mode::Apply).await.unwrap();
    assert!(in_force(&folder).rules[&name].active_active);
    assert!(std::fs::read_to_string(&file).unwrap().ends_with(super::VERSION_DELETES));
}

#[test]
fn a_peer_in_an_unparsable_file_is_reported_with_that_file() {
    let dir = tempfile::tempdir().unwrap();
    let folder = folder(dir.path());
    folder.check().unwrap();
    assert!(folder.check_removal("ams").unwrap_err().to_string().contains("has the Peer ams"));
    std::fs::write(folder.rules.join("ams.yaml"), "kind: Peer\nmetadata: {name: ams\n").unwrap();
    let error = folder.check_removal("ams").unwrap_err().to_string();
    assert!(error.contains("cannot be parsed") && error.contains("ams.yaml:"), "{error}");
}
