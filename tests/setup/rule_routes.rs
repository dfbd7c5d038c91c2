//! Tests `/rules`, `/resources` and `/lag-history` at sites whose resources are files.
use super::until;
use crate::harness::pair::{Pair, assert_contains, create, is_versioned, last_command, until_has};
use crate::harness::socket;
use isthmus_admin::setup::{Documents, Folder};
use isthmus_report::resources::{LagHistory, ResourceReport, RuleOutcome, RuleRequest};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

fn request(bucket: &str) -> RuleRequest {
    RuleRequest { bucket: bucket.into(), peer: "ams".into(), ..RuleRequest::default() }
}

async fn post(pair: &Pair, request: &RuleRequest) -> Result<RuleOutcome, String> {
    socket::post(&pair.path("fra", "admin.sock"), "/rules", request).await
}

async fn delete(pair: &Pair, name: &str) -> Result<Vec<String>, String> {
    socket::delete(&pair.path("fra", "admin.sock"), &format!("/rules?name={name}")).await
}

async fn resources(pair: &Pair) -> Vec<ResourceReport> {
    socket::get(&pair.path("fra", "admin.sock"), "/resources").await.unwrap()
}

/// Runs Git without the settings of the user, or of a repository whose hook runs the tests.
fn git(dir: &Path, line: &str) {
    let mut git = Command::new("git");
    git.env_clear().env("PATH", std::env::var_os("PATH").unwrap_or_default()).env("GIT_CONFIG_NOSYSTEM", "1");
    git.current_dir(dir).args(["-c", "user.name=test", "-c", "user.email=test@example.org"]).args(line.split(' '));
    let output = git.output().expect("run git");
    assert!(output.status.success(), "git {line}: {output:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_rule_is_previewed_created_and_removed() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    create(&fra, "photos", "a").await;
    let before = pair.manifests();
    let both = RuleRequest { both: true, ..request("photos") };
    let preview = post(&pair, &RuleRequest { dry_run: true, ..both.clone() }).await.unwrap();
    assert_contains(&preview.yaml, &["photos-to-ams", "ActiveActive", "kind: Peer", "- bucket: photos"]);
    assert_eq!((preview.applied, &preview.managed_by, pair.manifests()), (false, &None, before));
    assert!(!is_versioned(&fra, "photos").await && ams.head_bucket().bucket("photos").send().await.is_err());

    assert_eq!(post(&pair, &both).await.unwrap(), RuleOutcome { applied: true, ..preview });
    until_has(&ams, "photos", "a", true).await;
    let listed: Vec<_> = resources(&pair).await.into_iter().map(|it| (it.name, it.managed_by)).collect();
    assert_eq!(listed, ["ams", "photos-to-ams", "fra"].map(|name| (name.to_owned(), None)));
    until("the link has a known lag", async || {
        let all: Vec<LagHistory> = socket::get(&pair.path("fra", "admin.sock"), "/lag-history").await.unwrap();
        all.iter().any(|link| link.rule == "photos-to-ams" && link.lag_seconds.iter().any(Option::is_some))
    })
    .await;

    assert!(delete(&pair, "photos-to-ams").await.unwrap()[0].ends_with("photos-to-ams.yaml"));
    for name in ["photos-to-ams", "ams", "../site", ""] {
        assert_contains(&delete(&pair, name).await.unwrap_err(), &["not found"]);
    }
    let missing = RuleRequest { dry_run: true, ..request("missing") };
    assert_contains(&post(&pair, &missing).await.unwrap_err(), &["no bucket missing"]);

    // A bucket that both sites have needs the peer's consent, and a preview does not give this site's.
    create(&fra, "shared", "a").await;
    create(&ams, "shared", "b").await;
    post(&pair, &RuleRequest { dry_run: true, ..request("shared") }).await.unwrap();
    assert!(!pair.output("fra", "status").contains("CONSENT"));
    let waiting = post(&pair, &request("shared")).await.unwrap();
    assert!(!waiting.applied);
    pair.run("ams", last_command(&waiting.run_at_peer.unwrap()), 0);

    let peer = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: Peer\nmetadata";
    let careless = format!(
        "kind: Secret\nmetadata: {{name: a}}\nspec: hunter2\n---\n\
         {peer}: {{name: b, annotations: {{a: hunter2}}}} # hunter2\nspec: {{type: S3, s3: {{endpoint: 'http://a:hunter2@127.0.0.1:1'}}}}\n---\n\
         {peer}: {{name: c}}\nspec: {{secretKey: hunter2}}\n"
    );
    fs::write(pair.path("fra", "rules/careless.yaml"), careless).unwrap();
    let listed = format!("{:?}", resources(&pair).await);
    assert_contains(&listed, &["http://***@127.0.0.1:1", "The spec is invalid"]);
    assert!(!listed.contains("hunter2"), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_in_git_are_not_changed_at_either_site() {
    let pair = Pair::start().await;
    let (fra, ams) = (pair.fra.s3.clone(), pair.ams.s3.clone());
    let track = |site| ["init", "add rules"].map(|line| git(&pair.path(site, ""), line));
    create(&fra, "photos", "a").await;
    create(&fra, "logs", "a").await;
    track("fra");
    assert!(post(&pair, &request("logs")).await.unwrap().applied, "a one-way rule is a new file");
    track("fra");

    let before = pair.manifests();
    assert_contains(&delete(&pair, "logs-to-ams").await.unwrap_err(), &["managed by Git"]);
    let wider = post(&pair, &RuleRequest { both: true, ..request("logs") }).await.unwrap();
    assert_contains(&wider.yaml, &["mode: ActiveActive"]);
    let both = RuleRequest { both: true, ..request("photos") };
    let to_commit = post(&pair, &both).await.unwrap();
    for outcome in [&wider, &to_commit] {
        assert_eq!((outcome.applied, outcome.managed_by.as_deref()), (false, Some("Git")));
    }
    assert_eq!(pair.manifests(), before);
    assert!(!is_versioned(&fra, "photos").await);

    // With the YAML in place, the same request sets up the rest.
    let file = pair.path("fra", "rules/peer-ams.yaml");
    fs::write(&file, &to_commit.yaml).unwrap();
    until("the YAML is active", async || pair.output("fra", "status").contains("ams may write photos")).await;
    assert!(post(&pair, &both).await.unwrap().applied);
    assert_eq!(fs::read_to_string(&file).unwrap(), to_commit.yaml);
    assert!(is_versioned(&fra, "photos").await && is_versioned(&ams, "photos").await);

    track("ams");
    create(&fra, "third", "a").await;
    let before = pair.manifests();
    let waiting = post(&pair, &request("third")).await.unwrap();
    assert_contains(&waiting.peer_error.unwrap(), &["managed by Git there"]);
    assert_eq!((waiting.applied, pair.manifests()), (false, before));
    pair.run("ams", last_command(&waiting.run_at_peer.unwrap()), 0);
}

fn write_rule(dir: &Path, bucket: &str, comment: &str) {
    let name = format!("{bucket}-to-ams");
    let rule = isthmus_config::setup::documents::rule(&name, "fra", bucket, "ams", false);
    fs::create_dir_all(dir).unwrap();
    fs::write(dir.join(name + ".yaml"), rule + comment).unwrap();
}

/// Returns the manager of a directory, followed by those of its resources.
async fn managers(rules: &Path) -> Vec<String> {
    let folder = Folder { rules: rules.into(), refs: rules.into(), written: Default::default() };
    let inventory = folder.inventory().await.unwrap();
    let all = [inventory.managed_by].into_iter().chain(inventory.resources.into_iter().map(|it| it.managed_by));
    all.map(Option::unwrap_or_default).collect()
}

#[tokio::test]
async fn the_manager_of_a_file_is_found_in_every_layout() {
    for hash in ["sha1", "sha256"] {
        let dir = tempfile::tempdir().unwrap();
        let (root, rules) = (dir.path(), dir.path().join("rules"));
        for (bucket, comment) in [("aaa", ""), ("bbb", ""), ("ccc", "# mine\n")] {
            write_rule(&rules, bucket, comment);
        }
        // The entry after a long path needs a number of two bytes in version 4.
        write_rule(&root.join("other"), &"x".repeat(200), "");
        fs::write(root.join("planned"), "").unwrap();
        for line in [&format!("init --object-format={hash}"), "add other"] {
            git(root, line);
            assert_eq!(managers(&rules).await, ["", "", "", "hand"], "{line}");
        }
        let checkout = format!(".worktrees/{}", "a".repeat(40));
        for line in [
            "add rules/aaa-to-ams.yaml",
            "commit -m rules",
            "worktree add --detach linked",
            &format!("worktree add --detach {checkout}"),
            "add --intent-to-add planned",
            "update-index --index-version 4",
            "update-index --split-index",
        ] {
            git(root, line);
            assert_eq!(managers(&rules).await, ["", "Git", "", "hand"], "{hash}: {line}");
        }
        write_rule(&root.join("linked/rules"), "bbb", "");
        assert_eq!(managers(&root.join("linked/rules")).await, ["", "Git", ""]);
        symlink(checkout, root.join("current")).unwrap();
        assert_eq!(managers(&root.join("current/rules")).await, ["Git", "Git"]);
        fs::write(root.join(".git/index"), b"DIRC\0\0\0\x02\xff\xff\xff\xff").unwrap();
        assert_eq!(managers(&rules).await, ["", "Git", "Git", "Git"]);
    }

    let volume = tempfile::tempdir().unwrap();
    write_rule(&volume.path().join("..2030_01_01"), "aaa", "");
    symlink("..2030_01_01", volume.path().join("..data")).unwrap();
    symlink("..data/aaa-to-ams.yaml", volume.path().join("aaa-to-ams.yaml")).unwrap();
    assert_eq!(managers(volume.path()).await, ["a ConfigMap"; 2]);
}
