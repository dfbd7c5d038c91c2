//! Tests that the audit log says who changed what, however a change arrives and whether or not its client waits.
use super::browser::Browser;
use super::*;
use crate::harness::pair::{last_command, put};
use std::path::PathBuf;
use tokio::io::AsyncWriteExt;

const AUDITED: &str = "  audit_dir: audit\n";

/// The audit directories of a store's nodes.
pub struct Audit(pub Vec<PathBuf>);

impl Audit {
    fn of(site: &Site) -> Audit {
        Audit(vec![site.root().join("fra/audit")])
    }

    /// Returns the lines that have all of these fields. Null stands for an absent one.
    pub fn lines(&self, fields: &Json) -> Vec<Json> {
        let files = self.0.iter().flat_map(|dir| fs::read_dir(dir).unwrap());
        let text: String = files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap() + "\n").collect();
        let lines = text.lines().filter_map(|line| serde_json::from_str::<Json>(line).ok());
        lines.filter(|line| fields.as_object().unwrap().iter().all(|(name, value)| line[name] == *value)).collect()
    }

    /// Waits for the only line with these fields.
    pub async fn only(&self, fields: Json) -> Json {
        until(&format!("a line has {fields}"), async || !self.lines(&fields).is_empty()).await;
        let [line] = <[Json; 1]>::try_from(self.lines(&fields)).unwrap();
        line
    }

    /// Creates users and objects with clients that wait longer and longer, until they get their answers.
    pub async fn check_disconnects(&self, endpoint: &str, [access_key, secret_key]: [&str; 2], bucket: &str) {
        let client = Client { endpoint: endpoint.into(), keys: None }.with_keys(access_key, secret_key, None);
        let s3 = |method, key: &str| {
            client.signed("s3", method, &format!("/{bucket}/{key}"), "", SignatureLocation::Headers)
        };
        let mut names = Vec::new();
        for step in 0.. {
            let (name, millis) = (format!("gone{step}"), step * step / 16);
            let add = json!({"add_user": {"user": name, "policies": [], "groups": [], "key": {}}});
            let add = client.request(&format!("POST /accounts {add}"), SignatureLocation::Headers);
            let answered = [raw::abandon(add, 0, millis).await, raw::abandon(s3("PUT", &name), 0, millis).await];
            names.push(name);
            if answered == [true; 2] && step >= 10 {
                break;
            }
        }
        let users = client.call("GET /accounts").await.1.to_string();
        for name in names {
            let mut lines = Vec::new();
            if users.contains(&format!("\"{name}\"")) {
                lines.push(self.only(json!({"operation": "AddUser", "target": format!("user={name}")})).await);
            }
            if send(s3("HEAD", &name)).await.0 == 200 {
                lines.push(self.only(json!({"operation": "PutObject", "key": name})).await);
            }
            assert!(lines.iter().all(|line| line["status"] != 499 && line["access_key"] == access_key), "{lines:?}");
        }
    }
}

fn at_socket(site: &Site, line: &str) -> (i32, String) {
    isthmus(&format!("{line} --site {}/fra", site.root().display()), &[])
}

#[tokio::test]
async fn a_change_is_finished_and_audited_after_its_client_has_disconnected() {
    let site = Site::with_photos(AUDITED).await;
    let audit = Audit::of(&site);
    let keys = keys_of(&site).map(|(_, value)| value);
    audit.check_disconnects(&site.endpoint, keys, "photos").await;

    let body = json!({"add_group": {"group": "left", "policies": []}}).to_string();
    let head = format!("POST /accounts HTTP/1.1\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    let mut socket = tokio::net::UnixStream::connect(site.root().join("fra/admin.sock")).await.unwrap();
    socket.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
    drop(socket);
    audit.only(json!({"origin": "socket", "target": "group=left", "status": 200})).await;

    let browser = Browser::log_in(&site, keys[0], keys[1]).await.unwrap();
    raw::abandon(browser.form("/buckets/create", "bucket=two-steps&versioning=on"), 0, 0).await;
    let line = audit.only(json!({"operation": "PutBucketVersioning", "bucket": "two-steps", "status": 200})).await;
    assert!(line["document"].to_string().contains("Enabled"), "{line}");
}

#[tokio::test]
async fn an_incomplete_upload_stores_nothing_and_a_cancelled_read_has_an_unknown_outcome() {
    let site = Site::with_photos(&format!("{AUDITED}  limits: {{failed_logins_per_minute_max: 1}}\n")).await;
    let audit = Audit::of(&site);
    let presigned =
        |method, body| site.admin().signed("s3", method, "/photos/cut", body, SignatureLocation::QueryParams);
    until("the upload is refused", async || {
        raw::abandon(presigned("PUT", "the whole text"), 5, 50).await;
        !audit.lines(&json!({"key": "cut", "status": 400, "presigned": true})).is_empty()
    })
    .await;
    assert_eq!(send(presigned("GET", "")).await.0, 404);

    // The answer to a repeated wrong signature is delayed.
    let wrong = site.admin().with_keys("admin", SECRET, None);
    until("a request is cancelled", async || {
        raw::abandon(wrong.request("GET /store", SignatureLocation::Headers), 0, 50).await;
        !audit.lines(&json!({"access_key": "admin", "status": 499, "error": "OutcomeUnknown"})).is_empty()
    })
    .await;
}

#[tokio::test]
async fn commands_on_the_socket_and_requests_of_a_peer_are_audited_once() {
    let site = Site::with_photos(AUDITED).await;
    site.until_relaying().await;
    let audit = Audit::of(&site);
    let uid = std::os::unix::fs::MetadataExt::uid(&site.root().metadata().unwrap());
    for (command, operation, target, error) in [
        ("user add ann --policy consoleAdmin", "AddUser", "user=ann&policy=consoleAdmin", None),
        ("user disable ann", "DisableUser", "user=ann", None),
        ("peer suspend none", "SuspendReplication", "peer=none", Some("NotFound")),
    ] {
        let (code, text) = at_socket(&site, command);
        assert_eq!(code == 0, error.is_none(), "{text}");
        audit
            .only(json!({"origin": "socket", "uid": uid, "operation": operation, "target": target, "error": error}))
            .await;
    }
    assert_eq!(at_socket(&site, "user list").0, 0);
    let (_, invitation) = at_endpoint(&site, "peer invite ams");
    assert_eq!(audit.lines(&json!({"origin": "socket"})).len(), 3, "reads and relayed commands add no line");

    // The socket ignores unknown names, so they must not hide what a command does.
    let request = json!({"remove_user": {"user": "ann", "other": 1}});
    harness::socket::post::<Json>(&site.root().join("fra/admin.sock"), "/accounts?other=1", &request).await.unwrap();
    audit.only(json!({"operation": "RemoveUser", "target": "user=ann"})).await;

    let dir = tempfile::tempdir().unwrap();
    let ams = Site::serve(dir.path(), &["ams", "--listen", "127.0.0.1:0", "--bucket", "orders"]).await;
    for (command, operation, origin) in [
        (last_command(&invitation), "AcceptJoin", "site at 127.0.0.1"),
        ("replicate orders --to fra", "ReceiveBucket", "peer ams"),
    ] {
        let (code, text) = isthmus(&format!("{command} --site {}/ams", dir.path().display()), &[]);
        assert_eq!(code, 0, "{text}");
        let line = audit.only(json!({"operation": operation, "origin": origin, "status": 200})).await;
        assert!(line["changes"].to_string().contains("peer-ams.yaml"), "{line}");
    }
    drop(ams);
}

#[tokio::test]
async fn logins_shared_links_and_quotas_are_audited() {
    let site = Site::with_photos(AUDITED).await;
    let audit = Audit::of(&site);
    assert_eq!(site.admin().call(r#"PUT /quota?bucket=photos {"bytes":7777777777}"#).await.0, 200);
    let change = "set the quota of bucket photos to 7777777777 bytes and unlimited objects";
    audit.only(json!({"operation": "SetQuota", "user": "admin", "changes": [change]})).await;

    put(&site.s3, "photos", "cat").await;
    site.user("readonly").await;
    for (access_key, audited) in [("readonly", Some("readonly")), (SECRET, None)] {
        assert!(Browser::log_in(&site, access_key, "wrong").await.is_none());
        audit.only(json!({"operation": "ConsoleLogin", "user": null, "access_key": audited, "status": 403})).await;
    }
    let mut browser = Browser::log_in(&site, "readonly", SECRET).await.unwrap();
    assert_eq!(browser.post("/object/share?bucket=photos&key=cat", "seconds=600").await.0, 200);
    assert_eq!(browser.post("/logout", "").await.0, 303);
    for operation in ["ConsoleLogin", "ShareObject", "ConsoleLogout"] {
        audit.only(json!({"operation": operation, "user": "readonly", "status": 200})).await;
    }
    audit.only(json!({"operation": "ShareObject", "bucket": "photos", "key": "cat", "link_seconds": 600})).await;
}
