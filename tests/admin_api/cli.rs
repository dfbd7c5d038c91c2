//! Tests the CLI as a client of the admin API, with endpoints and profiles.
use super::*;
use crate::harness::pair::{Pair, create, last_command, until_has};
use std::os::unix::fs::PermissionsExt;

#[track_caller]
fn expect((code, output): (i32, String), expected: i32, text: &str) -> String {
    assert!(code == expected && output.contains(text), "expected {expected} and {text:?}, got {code}: {output}");
    output
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn profiles_manage_two_sites_of_which_one_has_a_separate_replicator() {
    let mut pair = Pair::start().await;
    let _store = pair.split_ams("").await;
    let file = pair.path("fra", "profiles.yaml");
    let profiles = ("ISTHMUS_PROFILES_FILE", file.to_str().unwrap());
    let run = |line: &str| isthmus(line, &[profiles]);
    for (name, site) in [("fra", &pair.fra), ("ams", &pair.ams)] {
        let [access_key, secret_key] = keys_of(site);
        let line = format!("profile add {name} --endpoint {}", site.endpoint);
        expect(isthmus(&line, &[profiles, access_key, secret_key]), 0, "DONE");
        until("the site answers", async || run(&format!("status --site {name}")).0 == 0).await;
    }
    expect(run("peer remove ams --site fra"), 0, "");
    let invitation = expect(run("peer invite ams --site fra"), 0, "INVITED");
    let (_, joined) = isthmus(last_command(&invitation), &[profiles, ("ISTHMUS_SITE", "ams")]);
    assert!(joined.contains("JOINED"), "{joined}");
    create(&pair.ams.s3, "photos", "a+b&ü%41").await;
    until("the bucket replicates", async || run("replicate photos --to fra --site ams").0 == 0).await;
    until_has(&pair.fra.s3, "photos", "a+b&ü%41", true).await;
    expect(run("bucket diff photos profile:fra profile:ams"), 0, "1 versions in A, 1 in B");
    until("the object is explained", async || run("object locate photos/a+b&ü%41 --site ams").1.starts_with("THERE"))
        .await;

    // The variable selects a site only if no option does.
    let at_ams = [profiles, ("ISTHMUS_SITE", "ams")];
    expect(isthmus("user add ann --policy diagnostics", &at_ams), 0, "secret key");
    expect(isthmus("user show ann --site fra", &at_ams), 64, "not found");
    expect(isthmus(&format!("user show ann --site {}", pair.path("fra", "").display()), &at_ams), 64, "not found");
    for (line, code) in [
        ("user list", 0),
        ("user remove none", 64),
        ("policy check ann admin:ServerInfo", 0),
        ("policy check ann admin:CreateUser", 1),
        ("policy check ann admin:CreateUser photos", 64),
        ("bucket locks photos", 1),
        ("rule conflicts -o json", 0),
        ("rule release none", 64),
        ("rule verify none", 64),
        ("peer remove none", 64),
    ] {
        assert_eq!(isthmus(line, &at_ams), (code, pair.run("ams", line, code)), "{line}");
    }

    pair.fra.kill().await;
    let admin = pair.ams.admin();
    let (_, added) = admin.call(r#"POST /accounts {"add_key":{"user":"ann","key":{}}}"#).await;
    let [access_key, secret_key] = ["access_key", "secret_key"].map(|name| added["key"][name].as_str().unwrap());
    let as_ann = |line: &str| {
        let keys = [("AWS_ACCESS_KEY_ID", access_key), ("AWS_SECRET_ACCESS_KEY", secret_key)];
        isthmus(&format!("{line} --site {}", admin.endpoint), &keys)
    };
    until("errors are hidden", async || as_ann("status -o json").1.contains("need admin:InspectObjects")).await;
    assert!(!run("status -o json --site ams").1.contains("admin:InspectObjects"));
    expect(as_ann("status --workers"), 64, "may not do admin:InspectObjects");

    pair.ams.kill().await;
    until("the replicator is missed", async || admin.call("GET /status").await.1["code"] == "ReplicatorUnavailable")
        .await;
    expect(run("rule lag --site ams"), 2, "UNKNOWN  no replicator is connected");
    expect(run("user remove ann --site ams"), 0, "DONE");
}

#[tokio::test]
async fn an_endpoint_with_tls_needs_its_ca() {
    let site = Site::with_photos("  s3_tls_dir: ../tls/fra\n").await;
    expect(at_endpoint(&site, "user list"), 2, "--endpoint-ca");
    let ca = site.root().join("tls/fra/ca.crt");
    expect(at_endpoint(&site, &format!("user list --endpoint-ca {}", ca.display())), 0, "admin");
}

#[test]
fn the_profile_file_is_private_and_no_message_shows_a_secret() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join(".config/isthmus/profiles.yaml");
    let run = |line: &str| {
        let result = isthmus(line, &[("HOME", home.path().to_str().unwrap())]);
        assert!(!result.1.contains(SECRET), "{line}: {}", result.1);
        result
    };
    let secret = home.path().join("secret");
    fs::write(&secret, format!("\u{feff}{SECRET}\r\n")).unwrap();
    let add =
        format!("profile add 01 --endpoint http://localhost/ --access-key 007 --secret-key-file {}", secret.display());
    expect(run(&add), 0, "saved");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    expect(run(&add), 64, "--replace");
    expect(run(&format!("{add} --replace")), 0, "saved");
    expect(run("profile list"), 0, "01    http://localhost  007");
    expect(run("profile remove 01"), 0, "removed");
    expect(run("status --site 01"), 64, "not found");
    expect(run("status 01 --site none"), 64, "cannot be used with");
    expect(run("profile add fra --endpoint http://localhost"), 64, "ISTHMUS_SECRET_KEY");
    expect(run("status --site localhost:9000"), 64, "expected a profile, a directory or a URL");
    for url in [
        "ftp://localhost:9000",
        "http://localhost:90000",
        "http://localhost/photos",
        &format!("http://a:{SECRET}@localhost"),
    ] {
        expect(run(&format!("status --site {url}")), 64, "invalid endpoint");
    }
    for text in [format!("fra:\n  secret_key: \"{SECRET}"), format!("fra: {{secret_key {SECRET}}}"), SECRET.into()] {
        fs::write(&file, &text).unwrap();
        expect(run(&add), 64, "profiles.yaml:");
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}
