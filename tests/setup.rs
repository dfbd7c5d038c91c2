//! Tests a new user's first steps with real processes: creating a site in an empty directory, restarting it with the
//! same command, and the errors for typing mistakes.
use crate::harness::files::below as files;
use crate::harness::{self, Site, isthmus, said};
use crate::wait;
use crate::wait::until;
use anyhow::Context;
use isthmus_admin::setup::joining::token::Token;
use serde_json::Value as Json;
use std::fs;
use std::path::Path;

mod first_hour;
mod later_starts;
mod lost_data;
mod namesakes;
mod nodes;
mod patterns;
mod policies;
mod private_files;
mod recovery;
mod replicate;
mod rule_routes;
mod software;
mod terminal;
mod ungranted;

#[tokio::test]
async fn one_line_makes_a_site_and_goes_on_with_it_the_next_day() {
    let dir = tempfile::tempdir().unwrap();
    let line = ["fra", "--listen", "127.0.0.1:0", "--bucket", "photos"];
    let first = Site::serve(dir.path(), &line).await;
    let put = first.s3.put_object().bucket("photos").key("a").body(b"first".to_vec().into());
    put.send().await.expect("the first object");
    let encrypted = first.s3.put_object().bucket("photos").key("b").server_side_encryption("AES256".into());
    let refused = encrypted.send().await.expect_err("a site without --encryption has no master key");
    assert_eq!(refused.raw_response().unwrap().status().as_u16(), 501);
    let secret = first.secret_key.clone();

    let again = isthmus(dir.path(), &["serve", "fra"]);
    let said = String::from_utf8_lossy(&again.stderr).into_owned();
    assert_eq!((again.status.code(), said.contains("is already running")), (Some(64), true), "{said}");
    let status = isthmus(dir.path(), &["status", "-o", "json"]);
    let status: Json = serde_json::from_slice(&status.stdout).expect("the only site here is asked");
    assert_eq!(status["site"], "fra");
    users_are_made_judged_and_shut_out(dir.path());
    an_auditor_sees_what_is_locked(dir.path(), &first.s3).await;

    drop(first);
    let second = Site::serve(dir.path(), &line).await;
    assert_eq!(second.secret_key, secret);
    let read = second.s3.get_object().bucket("photos").key("a").send().await.expect("it is still there");
    assert_eq!(read.body.collect().await.unwrap().to_vec(), b"first");
    drop(second);

    let check = isthmus(dir.path(), &["check", "--config", "fra/site.yaml"]);
    assert_eq!(check.status.code(), Some(0), "{}", String::from_utf8_lossy(&check.stdout));
}

#[tokio::test]
async fn a_site_that_was_created_with_encryption_stores_sse_s3_objects() {
    let dir = tempfile::tempdir().unwrap();
    let site = Site::serve(dir.path(), &["fra", "--listen", "127.0.0.1:0", "--bucket", "photos", "--encryption"]).await;
    let client = site.s3.clone();
    let put = client.put_object().bucket("photos").key("a").body(b"secret".to_vec().into());
    put.server_side_encryption("AES256".into()).send().await.expect("the site has a master key");
    let read = client.get_object().bucket("photos").key("a").send().await.unwrap();
    assert_eq!(read.server_side_encryption().map(|it| it.as_str()), Some("AES256"));
    assert_eq!(read.body.collect().await.unwrap().to_vec(), b"secret");
}

/// Makes a user in the running site below `dir`, and asks what it may do.
fn users_are_made_judged_and_shut_out(dir: &Path) {
    let run = |args: &[&str]| {
        let output = isthmus(dir, args);
        (output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let may = |action| run(&["policy", "check", "ann", action, "photos/a"]);
    assert_eq!(run(&["user", "add", "ann", "--policy", "readonly"]).0, Some(0));
    assert_eq!(may("s3:GetObject"), (Some(0), "allowed by statement 1 of readonly".into()));
    assert_eq!(may("s3:PutObject").0, Some(1));
    assert_eq!(run(&["user", "disable", "ann"]).0, Some(0));
    assert_eq!(may("s3:GetObject"), (Some(1), "ann is disabled and may do nothing".into()));
    assert_eq!(run(&["policy", "check", "eve", "s3:GetObject", "photos/a"]).0, Some(64));
}

async fn an_auditor_sees_what_is_locked(dir: &Path, client: &aws_sdk_s3::Client) {
    client.create_bucket().bucket("records").object_lock_enabled_for_bucket(true).send().await.unwrap();
    let put = |key| client.put_object().bucket("records").key(key);
    let until = aws_sdk_s3::primitives::DateTime::from_secs(4_102_444_800);
    put("kept/a").object_lock_mode("COMPLIANCE".into()).object_lock_retain_until_date(until).send().await.unwrap();
    put("kept/b").object_lock_legal_hold_status("ON".into()).send().await.unwrap();
    put("loose").send().await.unwrap();
    let all = said(dir, "bucket locks records", 1);
    assert!(all.contains("COMPLIANCE  2100-01-01") && all.contains("OPEN  2 of 3 versions"), "{all}");
    let held: Json = serde_json::from_str(&said(dir, "bucket locks records --prefix kept/b -o json", 0)).unwrap();
    assert_eq!((&held["key"], &held["legal_hold"]), (&"kept/b".into(), &true.into()));
    assert!(said(dir, "bucket locks recrods", 64).contains("isthmus bucket list"));
}

#[test]
fn a_mistyped_line_is_answered_with_a_right_one_and_makes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let at = |path: &str| dir.path().join(path);
    fs::create_dir(at("photos")).unwrap();
    fs::write(at("photos/1.jpg"), "").unwrap();
    fs::write(at("site.yaml.txt"), "").unwrap();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().to_string();
    let before = files(dir.path());
    for (typed, answer) in [
        (vec![], "<DIR>"),
        (vec!["photos"], "isthmus serve photos/site"),
        (vec!["site.yaml.txt"], "isthmus serve --config site.yaml.txt"),
        (vec!["--config", "photos"], "isthmus serve photos"),
        (vec!["new", "--name", "Fra_1"], "isthmus serve new --name fra-1"),
        (vec!["new", "--listen", &port], "isthmus serve new --listen 127.0.0.1:"),
        (vec!["new", "--listen", "fra:9000"], ":9000"),
        (vec!["new", "--listen", "127.0.0.1:0", "--bucket", "My_Bucket"], "--bucket: is `My_Bucket`"),
        (vec!["new", "--listen", "127.0.0.1:0", "--drives", "photos"], "photos/isthmus"),
        (vec!["new", "--listen", "127.0.0.1:0", "--drives", "no/such/d{0...3}"], "no/such"),
        (vec!["new", "--listen", "127.0.0.1:0", "--drives", "d{3...0}"], "d{3...0}"),
        (vec!["new", "--listen", "127.0.0.1:0", "--drives", "d0", "d0"], "--drives: the drive"),
        (
            vec!["new", "--listen", "127.0.0.1:0", "--address", "https://fra.example.org:8443"],
            "--address fra.example.org",
        ),
    ] {
        let output = isthmus(dir.path(), &[&["serve"], typed.as_slice()].concat());
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(64), "{typed:?}: {said}");
        assert!(said.contains(answer), "{typed:?} is not answered with {answer}: {said}");
        assert_eq!(files(dir.path()), before, "{typed:?} left something");
    }
}

/// Addresses that lead nowhere, from here and from there: nothing is written, and the answer says what to type or to change.
async fn nobody_is_reached_at_a_wrong_address(dir: &Path, token: &str) {
    let closed = harness::free_ports::<1>()[0];
    let invited = said(dir, &format!("peer invite ams --site one/fra --address 127.0.0.1:{closed}"), 0);
    let elsewhere = invited.lines().last().unwrap_or_default().trim_start_matches("isthmus peer join ");
    let answer = said(dir, &format!("peer join {elsewhere} --site two/ams"), 64);
    assert!(answer.contains(&format!("127.0.0.1:{closed}")) && answer.contains("--address HOST:PORT"), "{answer}");

    // That invitation took the place of the first one; ams is invited anew and says that it is at another port.
    assert!(said(dir, &format!("peer join {token} --site two/ams"), 64).contains("isthmus peer invite ams"));
    let token = said(dir, "peer invite ams --site one/fra", 0);
    let token = token.lines().last().unwrap_or_default().trim_start_matches("isthmus peer join ").to_string();
    let file = dir.join("two/ams/rules/site.yaml");
    let before = fs::read_to_string(&file).unwrap();
    let line = before.lines().find(|line| line.contains("advertisedEndpoint")).expect("it says where it is");
    let elsewhere = format!("    advertisedEndpoint: https://127.0.0.1:{closed}");
    let write = async |text: &str, endpoint: &str| {
        fs::write(&file, text).unwrap();
        // An invitation has the endpoint that is in effect.
        until(endpoint, async || said(dir, "peer invite waw --site two/ams", 0).contains(endpoint)).await;
    };
    write(&before.replace(line, &elsewhere), &format!("127.0.0.1:{closed}.")).await;
    let answer = said(dir, &format!("peer join {token} --site two/ams"), 64);
    assert!(answer.contains("fra cannot reach ams at") && answer.contains("--address HOST:PORT"), "{answer}");
    let port = line.split("\"").nth(1).unwrap_or(line).rsplit(':').next().unwrap();
    write(&before, &format!(":{port}.")).await;
}

/// Reads an object as soon as it is there.
async fn arrives(client: &aws_sdk_s3::Client, key: &str) -> Vec<u8> {
    let found =
        wait::eventually(async || client.get_object().bucket("photos").key(key).send().await.context(key.to_owned()));
    found.await.body.collect().await.unwrap().to_vec()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_second_site_joins_by_a_token_and_shares_a_bucket() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    for machine in ["one", "two"] {
        fs::create_dir(dir.join(machine)).unwrap();
    }
    let fra = Site::serve(&dir.join("one"), &["fra", "--listen", "127.0.0.1:0", "--bucket", "photos"]).await;
    let ams = Site::serve(&dir.join("two"), &["ams", "--listen", "127.0.0.1:0"]).await;
    let put = async |site: &Site, key: &str| {
        let put = site.s3.put_object().bucket("photos").key(key).body(key.as_bytes().to_vec().into());
        put.send().await.expect("put an object");
    };
    put(&fra, "before").await;

    let token =
        |said: String| said.lines().last().unwrap_or_default().trim_start_matches("isthmus peer join ").to_string();
    let invite = |name: &str| token(said(dir, &format!("peer invite {name} --site one/fra"), 0));
    // What goes wrong is refused, and leaves nothing.
    let before = (files(&dir.join("one/fra/rules")), files(&dir.join("two/ams/rules")));
    let (old, good) = (invite("ams"), invite("ams"));
    assert!(said(dir, "peer invite fra --site one/fra", 64).contains("fra is this site itself"));
    for (token, answer) in [
        (&good[..good.len() - 3], "cut off"),
        (&invite("waw"), "isthmus peer invite ams"),
        (&old, "replaced by a newer one"),
        ("abc", "invalid join token"),
    ] {
        let said = said(dir, &format!("peer join {token} --site two/ams"), 64);
        assert!(said.contains(answer), "{answer}: {said}");
    }
    assert!(said(dir, &format!("peer join {good} --site one/fra"), 64).contains("both sites are called fra"));
    assert!(said(dir, &format!("peer join {good} --site ./nowhere"), 2).contains("isthmus serve ams"));
    assert!(said(dir, "replicate photos --to ams --site one/fra", 64).contains("isthmus peer invite ams"));
    // An hour passes.
    let until = Token::read(&good).expect("it is whole").until_millis.to_string();
    harness::rewrite(&dir.join("one/fra/invitations/ams.json"), &until, "1700000000000");
    let answer = said(dir, &format!("peer join {good} --site two/ams"), 64);
    assert!(answer.contains("expired at 2023-11-14") && answer.contains("isthmus peer invite ams"), "{answer}");
    nobody_is_reached_at_a_wrong_address(dir, &good).await;
    let good = invite("ams");
    assert_eq!(before, (files(&dir.join("one/fra/rules")), files(&dir.join("two/ams/rules"))));

    let joined = said(dir, &format!("peer join {good} --site two/ams"), 0);
    assert!(joined.contains("rules/peer-fra.yaml") && joined.contains("rules/peer-ams.yaml"), "{joined}");
    assert!(said(dir, &format!("peer join {good} --site two/ams"), 64).contains("already a peer"));
    assert!(said(dir, "replicate music --to ams --site one/fra", 64).contains("no bucket music"));
    let shared = said(dir, "replicate photos --with ams --site one/fra", 0);
    assert!(shared.contains("bucket photos") && shared.contains("photos-to-ams.yaml"), "{shared}");
    assert_eq!(arrives(&ams.s3, "before").await, b"before", "it was there when the command ended");
    put(&ams, "back").await;
    assert_eq!(arrives(&fra.s3, "back").await, b"back");
    assert!(said(dir, "replicate photos --with ams --site one/fra", 0).contains("REPLICATED"), "twice is once");
    for site in ["one/fra", "two/ams"] {
        let checked = said(dir, &format!("check --config {site}/site.yaml"), 0);
        assert!(!checked.contains("has no effect"), "{checked}");
    }
    users_travel_where_both_sites_say_so(dir, &ams).await;

    said(dir, "peer remove ams --site one/fra", 0);
    assert_eq!(before, (files(&dir.join("one/fra/rules")), files(&dir.join("two/ams/rules"))));
    assert_eq!(arrives(&ams.s3, "back").await, b"back", "leaving deletes no object");
    drop(fra);
    drop(ams);
}

/// A user that is made at fra reads at ams once both Peer documents say so, and until fra disables it.
async fn users_travel_where_both_sites_say_so(dir: &Path, ams: &Site) {
    fs::write(dir.join("secret"), "the secret of ann").unwrap();
    said(dir, "user add ann --policy readonly --access-key ann --secret-key-file secret --site one/fra", 0);
    let ann = ams.client("ann", "the secret of ann");
    let reads = async || ann.get_object().bucket("photos").key("before").send().await.is_ok();
    let enable = |file: &str, switch: &str| {
        harness::rewrite(&dir.join(file), "    offers:", &format!("    {switch}: Enabled\n    offers:"));
    };
    enable("two/ams/rules/peer-fra.yaml", "takeUsers");
    until("fra refuses", async || ams.log().contains("give-users")).await;
    assert!(!reads().await, "one site alone does not decide");
    enable("one/fra/rules/peer-ams.yaml", "giveUsers");
    until("ann reads at ams", reads).await;
    assert!(ann.put_object().bucket("photos").key("hers").send().await.is_err(), "her policy came along");
    assert!(said(dir, "user disable ann --site two/ams", 64).contains("comes from peer fra"));
    said(dir, "user disable ann --site one/fra", 0);
    until("ann is shut out at ams", async || !reads().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn without_its_vault_a_site_starts_and_writes_nothing_plain_in_the_place_of_encrypted() {
    use axum::http::{HeaderMap, StatusCode};
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let decrypt = async |headers: HeaderMap, axum::Json(asked): axum::Json<Json>| match headers["authorization"]
        == "Bearer right"
        && asked["ciphertext"] == "vault:v1:abc"
    {
        true => (StatusCode::OK, format!(r#"{{"data": {{"plaintext": "{}="}}}}"#, "A".repeat(43))),
        false => (StatusCode::FORBIDDEN, r#"{"errors": ["permission denied"]}"#.into()),
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v1/transit/decrypt/fra", listener.local_addr().unwrap());
    let vault = axum::Router::new().route("/v1/transit/decrypt/fra", axum::routing::post(decrypt));
    tokio::spawn(axum::serve(listener, vault).into_future());

    drop(Site::serve(dir, &["fra", "--listen", "127.0.0.1:0", "--bucket", "photos"]).await);
    let set = |line: &str| harness::rewrite(&dir.join("fra/site.yaml"), "\nstore:\n", &format!("\nstore:\n  {line}\n"));
    fs::write(dir.join("fra/keys"), "first:vault:v1:abc").unwrap();
    fs::write(dir.join("fra/token"), "wrong").unwrap();
    set("encryption_keys_file: keys");
    assert!(said(dir, "serve fra", 64).contains("store.encryption_vault"));
    set(&format!("encryption_vault: {{url: \"{url}\", token_file: token}}"));

    let site = Site::serve(dir, &["fra"]).await;
    let client = site.s3.clone();
    let put = client.put_object().bucket("photos").key("a").body(b"secret".to_vec().into());
    let refused = put.server_side_encryption("AES256".into()).send().await.unwrap_err();
    assert_eq!(refused.raw_response().unwrap().status().as_u16(), 503);
    assert!(client.get_object().bucket("photos").key("a").send().await.is_err());
    let status = || String::from_utf8_lossy(&isthmus(dir, &["status"]).stdout).into_owned();
    until("status quotes the vault", async || status().contains("permission denied")).await;

    fs::write(dir.join("fra/token"), "right").unwrap();
    until("the keys are there", async || !status().contains("permission denied")).await;
    let put = client.put_object().bucket("photos").key("a").body(b"secret".to_vec().into());
    put.server_side_encryption("AES256".into()).send().await.expect("it can be encrypted");
    assert_eq!(arrives(&client, "a").await, b"secret");
}
