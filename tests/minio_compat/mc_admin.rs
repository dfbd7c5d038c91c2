//! `mc admin` and `mc quota` with the real client, and the authorization of their routes.
use super::{Store, assert_response, request, send};
use crate::harness::servers::until;
use serde_json::json;
use std::fs;

/// Starts a store with the object `box/k`, and the policy files that the tests use.
async fn start(settings: &[&str]) -> Store {
    let store = Store::start(settings).await;
    store.ok("PUT /box/k", "content").await;
    let reads = json!({"Effect": "Allow", "Action": ["s3:Get*", "s3:ListBucket"], "Resource": ["arn:aws:s3:::box*"]});
    let keys = json!({"Effect": "Allow", "Action": ["admin:CreateServiceAccount", "admin:UpdateServiceAccount"]});
    let users = json!({"Effect": "Allow", "Action": ["admin:CreateUser", "admin:EnableUser", "admin:AddUserToGroup"]});
    // This one spans several encrypted fragments.
    let mut large = reads.clone();
    large["Resource"] = (0..900).map(|n| format!("arn:aws:s3:::box/{n}")).collect();
    for (name, statement) in [("read", reads), ("keys", keys), ("users", users), ("large", large)] {
        let document = json!({"Version": "2012-10-17", "Statement": [statement]});
        fs::write(store.site.dir.join(format!("{name}.json")), document.to_string()).unwrap();
    }
    fs::write(store.site.dir.join("blank.json"), "{}").unwrap();
    store
}

const READS: (&str, u16, &str) = ("cat s/box/k", 0, "content");
const CANNOT_READ: (&str, u16, &str) = ("cat s/box/k", 1, "");

#[tokio::test]
#[ignore = "needs mc"]
async fn an_init_job_for_users_groups_and_policies_can_run_twice() {
    let store = start(&[]).await;
    let mc = store.mc().expect("mc is installed");
    for secret in ["first-secret", "second-secret"] {
        mc.expect(&[
            (&format!("admin user add s ann {secret}"), 0, "Added user"),
            ("admin policy create s read read.json", 0, "Created"),
            ("admin group add s team ann", 0, "team"),
            ("admin policy attach s read --group team", 0, "read"),
        ])
        .await;
    }
    mc.with_keys("ann:first-secret").expect(&[CANNOT_READ]).await;
    let ann = mc.with_keys("ann:second-secret");
    for (kind, name) in [("user", "ann"), ("group", "team")] {
        for (verb, effect) in [("disable", CANNOT_READ), ("enable", READS)] {
            mc.expect(&[
                (&format!("admin {kind} {verb} s {name}"), 0, ""),
                (&format!("admin {kind} info s {name}"), 0, verb),
            ])
            .await;
            ann.expect(&[effect]).await;
        }
    }
    mc.expect(&[
        ("admin group add s other ann nobody --json", 1, "XMinioAdminNoSuchUser"),
        ("admin group ls s --json", 0, r#""groups":["team"]"#),
        ("admin policy attach s readwrite unknown --user ann --json", 1, "XMinioAdminNoSuchPolicy"),
        ("admin policy attach s writeonly --user ann", 0, ""),
        ("admin user ls s --json", 0, r#""accessKey":"ann","policyName":"writeonly""#),
        ("admin user policy s ann", 0, "s3:PutObject"),
        ("admin policy ls s", 0, "consoleAdmin"),
        ("admin policy info s read", 0, "arn:aws:s3:::box*"),
        ("admin policy entities s --policy read --json", 0, r#""groups":["team"]"#),
        ("admin policy rm s read --json", 1, "XMinioIAMPolicyInUse"),
        ("admin policy detach s read --group team", 0, ""),
        ("admin policy rm s read", 0, ""),
        ("admin policy rm s read", 0, ""),
        ("admin group rm s team --json", 1, "XMinioAdminGroupNotEmpty"),
        ("admin group rm s team ann", 0, ""),
        ("admin group rm s team", 0, ""),
        ("admin user rm s ann", 0, ""),
        ("admin user info s ann --json", 1, "XMinioAdminNoSuchUser"),
        ("admin user add s lister another-secret", 1, "is declared in"),
    ])
    .await;
}

#[tokio::test]
#[ignore = "release: many commands, and needs mc"]
async fn keys_of_the_configured_administrator_and_quotas_survive_a_restart() {
    let store = start(&[]).await;
    let mc = store.mc().expect("mc is installed");
    let create = "admin accesskey create s --access-key app --secret-key app-secret --policy read.json --name backup";
    mc.expect(&[
        (create, 0, "app-secret"),
        ("admin accesskey disable s app", 0, ""),
        (create, 1, "already in use"),
        ("admin user svcacct ls s writer", 0, "no-expiry"),
        ("quota set s/box --size 10B", 0, ""),
    ])
    .await;
    store.site.kill().await;
    let file = store.site.dir.join("site.yaml");
    let declared = "{name: fixed, quota_bytes: 2Ki}, {name: box";
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("{name: box", declared)).unwrap();
    store.site.start().await;
    let mc = store.mc().unwrap();
    mc.with_keys("app:app-secret").expect(&[CANNOT_READ]).await;
    mc.expect(&[
        ("quota info s/box --json", 0, r#""quota":10,"#),
        ("cp read.json s/box", 1, "quota"),
        ("quota clear s/box", 0, ""),
        ("quota set s/fixed --size 2KiB", 0, ""),
        ("quota clear s/fixed", 1, "is declared in"),
        ("admin user svcacct enable s app", 0, ""),
        ("admin accesskey edit s app --secret-key new-secret --description nightly --expiry-duration 49h", 0, ""),
        ("admin accesskey info s app --json", 0, r#""name":"backup","description":"nightly""#),
        ("admin accesskey ls s", 0, "app, expires: 2 days"),
    ])
    .await;
    let app = mc.with_keys("app:new-secret");
    app.expect(&[READS, ("cp read.json s/box", 1, "permissions")]).await;
    mc.expect(&[
        ("admin user svcacct edit s app --policy large.json", 0, ""),
        ("admin user svcacct info s app --policy", 0, "box/899"),
        ("admin user svcacct edit s app --policy blank.json", 0, ""),
    ])
    .await;
    app.expect(&[("cp read.json s/box", 0, "")]).await;
    mc.expect(&[("admin accesskey rm s app", 0, "")]).await;
    app.expect(&[CANNOT_READ]).await;
}

#[tokio::test]
#[ignore = "needs mc"]
async fn nobody_obtains_a_key_that_exceeds_their_own_credentials() {
    let store = start(&[]).await;
    let mc = store.mc().expect("mc is installed");
    mc.expect(&[
        ("admin accesskey create s --access-key narrow --secret-key a-long-secret --policy keys.json", 0, ""),
        ("admin accesskey create s --access-key brief --secret-key a-long-secret --expiry-duration 2h", 0, ""),
        ("admin policy create s keys keys.json", 0, ""),
        ("admin policy create s users users.json", 0, ""),
        ("admin user add s ann a-long-secret", 0, ""),
        ("admin policy attach s keys --user ann", 0, ""),
    ])
    .await;
    let [narrow, brief, ann] = ["narrow", "brief", "ann"].map(|key| mc.with_keys(&format!("{key}:a-long-secret")));
    let create = "admin accesskey create s";
    narrow
        .expect(&[(create, 1, "own policy"), ("admin user svcacct edit s narrow --policy blank.json", 1, "own policy")])
        .await;
    brief.expect(&[(create, 1, "no later than")]).await;
    ann.expect(&[
        (create, 0, "Secret Key"),
        ("admin accesskey edit s brief --secret-key now-it-is-mine", 1, "CreateUser"),
    ])
    .await;
    mc.expect(&[("admin policy attach s users --user ann", 0, "")]).await;
    ann.expect(&[
        ("admin user svcacct add s writer", 1, "admin:*"),
        ("admin user disable s lister", 1, "admin:DisableUser"),
        ("admin group rm s team lister", 1, "admin:RemoveUserFromGroup"),
    ])
    .await;

    let head = "POST /\ncontent-type: application/x-www-form-urlencoded";
    let (_, session) = send(request(&store.admin, head, "Action=AssumeRole&Version=2011-06-15").service("sts")).await;
    let field = |name| session.split_once(&format!("<{name}>")).unwrap().1.split('<').next().unwrap();
    let keys = ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(field).join(":");
    mc.with_keys(&keys).expect(&[(create, 1, "temporary credentials")]).await;
}

#[tokio::test]
#[ignore = "needs mc"]
async fn reports_show_an_offline_drive_and_other_commands_name_their_equivalent() {
    let store = start(&[]).await;
    let mc = store.mc().expect("mc is installed");
    assert!(!isthmus_backend::migration::is_minio(&store.admin).await.unwrap());
    mc.until("admin info s", &["7 B Used, 1 Bucket, 1 Object", "4 drives online, 0 drives offline"]).await;
    mc.until("stat s/box", &["7 B"]).await;
    mc.expect(&[
        ("admin heal -r s/box", 1, "isthmus storage status"),
        ("admin config get s api", 1, "isthmus check"),
        ("admin replicate info s", 0, "SiteReplication is not enabled"),
        ("admin replicate rm s --all --force", 1, "isthmus peer join"),
        ("ilm tier ls s", 1, "store.tiers"),
    ])
    .await;
    store.site.kill().await;
    let drive = store.site.dir.join("drives/3");
    fs::remove_dir_all(&drive).unwrap();
    store.site.start().await;
    let mc = store.mc().unwrap();
    mc.until("admin info s", &["Drives: 3/4", "3 drives online, 1 drive offline"]).await;
    mc.until("admin heal s --verbose", &["drive-3 : offline", "1 offline disk"]).await;
}

#[tokio::test]
async fn every_route_denies_and_audits_a_user_without_admin_actions() {
    let store = start(&["audit_dir: audit"]).await;
    let lister = store.user("lister").await;
    // The table is private. Reading its source covers the routes that are added later too.
    let table = include_str!("../../src/admin/src/api/minio/routes.rs");
    let routes: Vec<Vec<&str>> = table.split("route!(").skip(1).map(|row| row.split('"').collect()).collect();
    assert!(routes.len() > 30);
    for route in &routes {
        let head = match route[1].split_once(' ').unwrap() {
            (method, query) if query.starts_with('?') => format!("{method} /box{query}=2"),
            (method, path) => format!("{method} /minio/admin/v3/{path}?accessKey=somebody"),
        };
        assert_response(send(request(&lister, &head, "")).await, 403, route[5]);
        assert_response(store.unsigned(&head).await, 403, "AccessDenied");
    }
    let garbage = request(&store.admin, "PUT /minio/admin/v3/add-user?accessKey=ann", "not encrypted");
    assert_response(send(garbage).await, 400, "cannot decrypt");
    until("every denial is in the audit log", async || {
        let files = fs::read_dir(store.site.dir.join("audit")).unwrap();
        let log: String = files.filter_map(|file| fs::read_to_string(file.unwrap().path()).ok()).collect();
        log.contains("somebody") && routes.iter().all(|route| log.contains(route[3]))
    })
    .await;
}
