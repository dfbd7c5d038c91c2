//! Tests the views of a bucket's past, by comparing them with what a client read at that time.
use super::restore::{BUCKET, delete, moment, put, start};
use crate::harness::pair::assert_contains;
use crate::harness::rng::Rng;
use crate::harness::{self, files};
use crate::harness::{Layout, Site};
use crate::wait;
use aws_sdk_s3::Client;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::presigning::PresigningConfig;
use aws_sdk_s3::types::{Tag, Tagging};
use isthmus_report::recoverable::RecoverableReport;
use serde_json::{Value as Json, json};
use std::fmt::Debug;
use std::path::Path;

const RESTIC: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/everyday/bin/restic");
const PAGE: &str = include_str!("../../manifests/examples/README.md");

/// Runs a command that prints a key, and returns that.
async fn key(site: &Site, line: &str) -> [String; 2] {
    let output = site.run(&format!("{line} -o json"), 0).await;
    let key: Json = serde_json::from_str(output.lines().find(|line| line.starts_with('{')).expect(&output)).unwrap();
    ["access_key", "secret_key"].map(|name| key[name].as_str().unwrap().to_owned())
}

/// Returns a client with a key, once the site knows it.
async fn client(site: &Site, [access_key, secret_key]: &[String; 2]) -> Client {
    site.until_succeeds(&format!("key show {access_key}")).await;
    site.client(access_key, secret_key)
}

fn refusal<T: Debug, E: ProvideErrorMetadata>(result: Result<T, SdkError<E>>) -> String {
    let error = result.expect_err("a refusal");
    format!("{}: {}", error.code().unwrap_or_default(), error.message().unwrap_or_default())
}

/// Describes all that a client can read of the bucket, with pages of this size.
async fn everything(s3: &Client, page_size: i32) -> Vec<String> {
    let mut seen = Vec::new();
    for delimiter in ["", "/"] {
        let list = s3.list_objects_v2().bucket(BUCKET).delimiter(delimiter).max_keys(page_size);
        for page in list.into_paginator().send().try_collect().await.unwrap() {
            seen.extend(page.common_prefixes().iter().map(|it| format!("folder {:?}", it.prefix)));
            for object in page.contents() {
                let read =
                    s3.get_object().bucket(BUCKET).key(object.key().unwrap()).range("bytes=1-").send().await.unwrap();
                let data = read.body.collect().await.unwrap().to_vec();
                seen.push(format!("{delimiter} {:?} {:?} {:?} {data:?}", object.key, object.e_tag, read.version_id));
            }
        }
    }
    seen.sort();

    let (mut versions, mut markers) = (Vec::new(), Vec::new());
    let mut next = Some((None, None));
    while let Some((key, id)) = next {
        let list = s3.list_object_versions().bucket(BUCKET).max_keys(page_size);
        let page = list.set_key_marker(key).set_version_id_marker(id).send().await.unwrap();
        markers.extend(
            page.delete_markers().iter().map(|it| format!("{:?} {:?} {:?}", it.key, it.version_id, it.is_latest)),
        );
        for it in page.versions() {
            let (key, id) = (it.key().unwrap(), it.version_id().unwrap());
            let data =
                s3.get_object().bucket(BUCKET).key(key).version_id(id).send().await.unwrap().body.collect().await;
            let tags = s3.get_object_tagging().bucket(BUCKET).key(key).version_id(id).send().await.unwrap().tag_set;
            versions.push(format!(
                "{key} {id} {:?} {:?} {:?} {tags:?}",
                it.is_latest,
                it.last_modified,
                data.unwrap().to_vec()
            ));
        }
        next = page.is_truncated.unwrap().then_some((page.next_key_marker, page.next_version_id_marker));
    }
    [seen, versions, markers].concat()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_view_of_each_moment_shows_what_a_client_read_then_at_both_sites_and_after_the_bucket_is_removed() {
    let sites = start(&[Layout::OneProcess, Layout::SeparateRoles], json!({})).await;
    let ([fra, ams], (mut rng, _replay)) = (sites.first(), Rng::of("a_view_of_each_moment", 11));
    let (mut objects, mut markers, mut moments) = (Vec::new(), Vec::new(), Vec::new());
    for number in 1..=120 {
        // One key gets more versions than a scan returns.
        let key = ["busy", "busy", "busy", "a", "b/", "b/1", "b/2", "c/d/1"][rng.index(8)];
        match rng.index(8) {
            0 if !objects.is_empty() => {
                let (key, id) = objects.remove(rng.index(objects.len()));
                delete(fra, key, id).await;
            }
            1 if !markers.is_empty() => {
                let (key, id) = markers.remove(rng.index(markers.len()));
                delete(fra, key, id).await;
            }
            2 if !objects.is_empty() => {
                let (key, id) = objects[rng.index(objects.len())].clone();
                let tag = Tag::builder().key("step").value(number.to_string()).build().unwrap();
                let tagging = fra.s3.put_object_tagging().bucket(BUCKET).key(key).set_version_id(id);
                tagging.tagging(Tagging::builder().tag_set(tag).build().unwrap()).send().await.unwrap();
            }
            3 => markers.push((key, delete(fra, key, None).await)),
            _ => objects.push((key, put(fra, key, &format!("step {number}")).await)),
        }
        if number % 40 == 0 {
            let read = everything(&fra.s3, 1_000).await;
            wait::until("ams has the same", async || everything(&ams.s3, 1_000).await == read).await;
            moments.push((key_of_now(fra).await, read));
        }
    }

    for (key, read) in &moments[..2] {
        assert_eq!(everything(&client(fra, key).await, 3).await, *read);
    }
    fra.purge(BUCKET).await;
    fra.run("bucket remove data", 0).await;
    ams.until_bucket(BUCKET, false).await;
    for (site, page_size) in [(fra, 1_000), (ams, 4)] {
        for (key, read) in &moments {
            assert_eq!(everything(&client(site, key).await, page_size).await, *read, "at {}", site.name);
        }
    }

    let view = client(ams, &moments[0].0).await;
    assert_eq!(view.list_buckets().send().await.unwrap().buckets()[0].name(), Some(BUCKET));
    view.head_bucket().bucket(BUCKET).send().await.unwrap();
    assert_contains(
        &fra.run("key add --bucket data --at 0s", 64).await,
        &["knows of no bucket data at", "`isthmus bucket restore data` shows its history"],
    );
}

async fn key_of_now(site: &Site) -> [String; 2] {
    key(site, &format!("key add --bucket data --at {}", moment().await)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_view_only_reads_and_only_what_its_user_may_read_of_the_history_that_is_left() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, _] = sites.first();
    let deleted = put(fra, "open/deleted", "deleted").await.unwrap();
    for key in ["early", "open", "open/erased", "private"] {
        put(fra, key, key).await;
    }
    let then = moment().await;
    delete(fra, "open/deleted", Some(deleted.clone())).await;
    put(fra, "open/later", "later").await;

    let view = client(fra, &key(fra, &format!("key add --bucket data/open/ --at {then}")).await).await;
    let get = async |s3: &Client, key: &str| s3.get_object().bucket(BUCKET).key(key).send().await;
    get(&view, "open/deleted").await.unwrap();
    assert_contains(&refusal(get(&view, "open/later").await), &["NoSuchKey"]);
    let outside = [
        refusal(get(&view, "private").await),
        refusal(view.list_objects_v2().bucket(BUCKET).prefix("pri").send().await),
        refusal(view.put_object().bucket(BUCKET).key("open/new").send().await),
        refusal(view.delete_object().bucket(BUCKET).key("open/erased").send().await),
        refusal(view.copy_object().bucket(BUCKET).key("open/new").copy_source("data/open/later").send().await),
        refusal(view.get_bucket_tagging().bucket(BUCKET).send().await),
    ];
    outside.iter().for_each(|it| assert_contains(it, &["AccessDenied", "read-only view", &then]));

    assert_contains(&refusal(view.get_bucket_policy().bucket(BUCKET).send().await), &["NoSuchBucketPolicy"]);

    // A client finds its way to the prefix, and sees nothing beside it.
    assert_contains(&refusal(get(&view, "open").await), &["NoSuchKey"]);
    for prefix in ["", "open"] {
        let page = view.list_objects_v2().bucket(BUCKET).prefix(prefix).delimiter("/").send().await.unwrap();
        let folders = Vec::from_iter(page.common_prefixes().iter().filter_map(|it| it.prefix()));
        assert_eq!((folders, page.contents().len()), (vec!["open/"], 0));
    }
    let page =
        view.list_object_versions().bucket(BUCKET).key_marker("early").version_id_marker("null").send().await.unwrap();
    assert_eq!(Vec::from_iter(page.versions().iter().filter_map(|it| it.key())), ["open/deleted", "open/erased"]);

    // The commands read a kept version without a key.
    let missing =
        format!("object download data/open/deleted {} --version-id {deleted}", fra.dir.join("none").display());
    assert_contains(&fra.run_failing(&missing).await, &["run: isthmus object list data --kept"]);
    let kept = fra.run("object list data --kept", 0).await;
    let row = Vec::from_iter(kept.lines().find(|it| it.starts_with("open/deleted")).expect(&kept).split_whitespace());
    let (file, [.., id, last_seen]) = (fra.dir.join("downloaded"), &row[..]) else { panic!("{kept}") };
    fra.run(&format!("object download data/open/deleted {} --version-id {id} --at {last_seen}", file.display()), 0)
        .await;
    assert_eq!((*id, std::fs::read_to_string(file).unwrap().as_str()), (deleted.as_str(), "deleted"));
    assert!(!fra.run(&format!("object list data/open/ --at {then}"), 0).await.contains("later"));

    // A user who may read and write the present gets no view, neither by asking nor by writing its policy.
    let writer = key(fra, "user add writer --policy readwrite").await;
    let asked = run_as(fra, &writer, &format!("key add --bucket data --at {then}")).await;
    assert_contains(&asked, &["writer may not do admin:InspectObjects"]);
    let asked = run_as(fra, &writer, &format!("object show data/private --at {then}")).await;
    assert_contains(&asked, &["writer may not do admin:InspectObjects"]);
    let deny = json!({"Sid": "OnlyReadsThePast", "Effect": "Deny", "Action": ["s3:*", "admin:*"], "Resource": "*"});
    let policy = json!({"Version": "2012-10-17", "Id": format!("isthmus:view,{then},data/"), "Statement": [deny]});
    let file = fra.dir.join("view.json");
    files::write(&file, policy.to_string());
    let forged = client(fra, &key(fra, &format!("key add writer --policy-file {}", file.display())).await).await;
    assert_contains(&refusal(get(&forged, "open/deleted").await), &["admin:InspectObjects"]);

    // A Deny for the present holds, although a view reads versions.
    let deny =
        json!({"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/open/e*"});
    let policy = json!({"Version": "2012-10-17", "Statement": [deny]}).to_string();
    fra.s3.put_bucket_policy().bucket(BUCKET).policy(policy).send().await.unwrap();
    assert_contains(&refusal(get(&view, "open/erased").await), &["may not do s3:GetObject on"]);
    fra.s3.delete_bucket_policy().bucket(BUCKET).send().await.unwrap();
    assert_contains(&fra.run("key list", 0).await, &[&format!("data/open/ as of {then}")]);

    // Whoever has a presigned URL cannot turn it to the past.
    let url = fra.run("object share data/private", 0).await;
    let path = &url[url.find("/data/private").unwrap()..].trim_end();
    let head = format!("GET {path}\nx-isthmus-at: {then}");
    let response = harness::http::send(harness::local(fra.s3_port), &head, "").await.unwrap();
    assert_contains(&response.text(), &["not signed: x-isthmus-at"]);

    fra.run("object erase data/open/erased --yes", 0).await;
    assert_contains(&refusal(get(&view, "open/erased").await), &["NoSuchKey"]);
    fra.run("bucket free data --yes", 0).await;
    assert_contains(&refusal(get(&view, "open/deleted").await), &["AccessDenied", "is outside the recovery window"]);
    assert_contains(
        &fra.run(&format!("key add --bucket data --at {then}"), 64).await,
        &["outside the recovery window"],
    );
}

/// Runs a command with a user's key, and returns its output.
async fn run_as(site: &Site, [access_key, secret_key]: &[String; 2], line: &str) -> String {
    let mut command = harness::async_command();
    command.args(line.split(' ')).env("ISTHMUS_SITE", &site.endpoint);
    command.env("ISTHMUS_ACCESS_KEY", access_key).env("ISTHMUS_SECRET_KEY", secret_key);
    harness::text(&command.output().await.unwrap())
}

/// Runs a container of the manual's CronJob as the kubelet would, with the files in `secret` as its Secret.
async fn run_container(
    mut command: tokio::process::Command,
    container: &Json,
    pod: &str,
    secret: &Path,
    changes: &[(&str, &str)],
) -> (bool, String) {
    let changed =
        |text: &Json| changes.iter().fold(text.as_str().unwrap().to_owned(), |text, (from, to)| text.replace(from, to));
    for variable in container["env"].as_array().unwrap() {
        let value = match (variable.get("value"), variable["valueFrom"]["secretKeyRef"]["key"].as_str()) {
            (Some(value), _) => changed(value),
            (None, Some(key)) => std::fs::read_to_string(secret.join(key)).unwrap(),
            (None, None) => pod.to_owned(),
        };
        command.env(variable["name"].as_str().unwrap(), value);
    }
    for argument in container["args"].as_array().unwrap() {
        command.arg(changed(argument).replace("$(POD)", pod).replace("/secret/", &format!("{}/", secret.display())));
    }
    let output = command.output().await.unwrap();
    (output.status.success(), harness::text(&output))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs restic"]
async fn the_cron_job_of_the_manual_checks_a_destroyed_repository_at_the_standby() {
    let sites = start(&[Layout::OneProcess; 2], json!({})).await;
    let [fra, ams] = sites.first();
    let secret = fra.dir.join("secret");
    for name in ["user-secret", "view-secret", "restic-password"] {
        files::write(&secret.join(name), format!("the-value-of-{name}"));
    }
    fra.create_bucket("backups").await;
    ams.until_bucket("backups", true).await;
    fra.run("failover allow", 0).await;
    sites.switch(ams, "fra").await;

    for arguments in [&["init"][..], &["backup", concat!(env!("CARGO_MANIFEST_DIR"), "/crds")]] {
        let mut restic = tokio::process::Command::new(RESTIC);
        restic.args(arguments).arg("--no-cache").env("RESTIC_REPOSITORY", format!("s3:{}/backups", fra.endpoint));
        restic.env("RESTIC_PASSWORD_FILE", secret.join("restic-password"));
        restic.env("AWS_ACCESS_KEY_ID", &fra.access_key).env("AWS_SECRET_ACCESS_KEY", &fra.secret_key);
        harness::ended(&restic.output().await.unwrap(), 0);
    }
    let keys = fra.keys("backups").await;
    wait::until("the backup arrives", async || ams.keys("backups").await == keys).await;
    let intact = moment().await;
    for key in keys.iter().filter(|key| key.starts_with("data/")) {
        fra.s3.delete_object().bucket("backups").key(key).send().await.unwrap();
    }
    wait::until("the deletes arrive", async || ams.keys("backups").await == fra.keys("backups").await).await;
    let destroyed = moment().await;

    let section = PAGE.split("\n## ").find(|section| section.starts_with("Check a backup every night")).unwrap();
    for line in section.lines().filter_map(|line| line.strip_prefix("isthmus ")) {
        let line = line.replace("file user-secret", &format!("file {}", secret.join("user-secret").display()));
        fra.until_succeeds(&line).await;
    }
    ams.until_succeeds("key show backup-check").await;

    let yaml = section.split_once("```yaml").unwrap().1.split_once("```").unwrap().0;
    let job: k8s_openapi::api::batch::v1::CronJob = serde_saphyr::from_str(yaml).unwrap();
    let pod = json!(job.spec.unwrap().job_template.spec.unwrap().template.spec);
    for (name, time, is_intact) in
        [("backup-check-29876543-x7k2p", &intact, true), ("backup-check-29877983-m4q9z", &destroyed, false)]
    {
        let at = format!("--at={time}");
        let changes = [("http://isthmus-s3.isthmus.svc:9000", ams.endpoint.as_str()), ("--at=1h", &at)];
        let (passed, output) =
            run_container(harness::async_command(), &pod["initContainers"][0], name, &secret, &changes).await;
        assert!(passed, "{output}");
        let restic = tokio::process::Command::new(RESTIC);
        let (passed, output) = run_container(restic, &pod["containers"][0], name, &secret, &changes).await;
        assert_eq!((passed, output.contains("no errors were found")), (is_intact, is_intact), "{output}");
    }
    assert_contains(&ams.run("failover status", 0).await, &["STANDBY"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_view_on_four_nodes_serves_a_large_deleted_object_and_expired_keys_do_not_pile_up() {
    let sites = start(&[Layout::FourNodes], json!({})).await;
    let [fra] = sites.first();
    let large = "large".repeat(2_000_000);
    let id = put(fra, "large", &large).await;
    let then = moment().await;
    delete(fra, "large", id).await;

    let [brief, _] = key(fra, &format!("key add --bucket data --at {then} --expires 2s")).await;
    tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    let view = client(fra, &key(fra, &format!("key add --bucket data --at {then}")).await).await;
    assert!(!fra.run("key list", 0).await.contains(&brief));

    let read = view.get_object().bucket(BUCKET).key("large").send().await.unwrap().body.collect().await.unwrap();
    assert!(read.to_vec() == large.as_bytes());
    assert_contains(&fra.run(&format!("object show data/large --at {then}"), 0).await, &["10000000"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_view_says_what_it_lacks_and_the_status_how_far_the_history_reaches() {
    let sites = start(&[Layout::SeparateRoles, Layout::OneProcess], json!({})).await;
    let [fra, ams] = sites.first();
    fra.create_bucket("newer").await;
    wait::eventually(async || {
        let status: Json = serde_json::from_str(&fra.try_run("status --output json").await.1)?;
        let reach = serde_json::from_value::<RecoverableReport>(status["recoverable"].clone())?.reach();
        let is_short = reach.starts_with("up to 30 days back, in 2 buckets; so far ");
        anyhow::ensure!(is_short && reach.ends_with("s in newer, which has the shortest history"), "{reach}");
        Ok(())
    })
    .await;

    // A version keeps only its last 32 sets of tags.
    put(fra, "tagged", "tagged").await;
    let untagged = moment().await;
    for number in 0..40 {
        let tag = Tag::builder().key("step").value(number.to_string()).build().unwrap();
        let tagging = Tagging::builder().tag_set(tag).build().unwrap();
        fra.s3.put_object_tagging().bucket(BUCKET).key("tagged").tagging(tagging).send().await.unwrap();
    }
    for (time, expected) in [(untagged, true), (moment().await, false)] {
        let view = client(fra, &key(fra, &format!("key add --bucket data --at {time}")).await).await;
        let signing = PresigningConfig::expires_in(std::time::Duration::from_mins(1)).unwrap();
        let url = view.get_object().bucket(BUCKET).key("tagged").presigned(signing).await.unwrap();
        let head = format!("GET {}", url.uri().strip_prefix(&fra.endpoint).unwrap());
        let response = harness::http::send(harness::local(fra.s3_port), &head, "").await.unwrap();
        assert_eq!((response.status, response.header("x-isthmus-uncertain").is_some()), (200, expected));
    }

    // The peer learns of this version, but never gets its data.
    sites.isolate(fra);
    let id = put(fra, "unsent", "unsent").await;
    let then = moment().await;
    let view = client(ams, &key(ams, &format!("key add --bucket data --at {then}")).await).await;
    let get = async || refusal(view.get_object().bucket(BUCKET).key("unsent").send().await);
    assert_contains(&get().await, &["ServiceUnavailable", "does not know the state at"]);
    delete(fra, "unsent", id).await;
    fra.run("bucket free data --yes", 0).await;
    sites.heal();
    wait::until("the view has the version without its data", async || get().await.contains("InvalidObjectState")).await;

    // The store creates the key without its replicator.
    fra.processes[0].kill().await;
    let said = run_as(fra, &[fra.access_key.clone(), fra.secret_key.clone()], "key add --bucket data --at 0s").await;
    assert_contains(&said, &["DONE  created a read-only key"]);
}
