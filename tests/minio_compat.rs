//! Tests that the probes, scripts and clients of MinIO's users work with the bundled store, or get a clear refusal.
mod admin_operations;
mod events;
mod extensions;
mod mc;
mod mc_admin;
mod mc_trace;
mod monitoring;
mod policy_meaning;
mod provisioning;

use crate::harness::servers::Endpoint;
use crate::harness::{Site, http};
use crate::mc::Mc;
use hyper::Method;
use isthmus_backend::s3::rest::{Request, Rest};
use std::fs;
use tempfile::TempDir;

/// `lister` may read only objects with the tag `open=yes`, and may not use the master key `private`.
const ACCOUNTS: &str = r#"  encryption_keys_file: keys
  policies:
    - name: list
      document:
        Statement:
          - {Effect: Allow, Action: ["s3:ListBucket*", "s3:PutObject"], Resource: "*"}
          - {Effect: Allow, Action: "s3:GetObject*", Resource: "*", Condition: {StringEquals: {"s3:ExistingObjectTag/open": "yes"}}}
          - {Effect: Deny, Action: "s3:PutObject", Resource: "*", Condition: {StringEquals: {"s3:x-amz-server-side-encryption-aws-kms-key-id": private}}}
  users:
    - {access_key: lister, secret_key_file: secret-key, policies: [list]}
    - {access_key: monitor, secret_key_file: secret-key, policies: [diagnostics]}
"#;

const SECOND_POOL: &str = "pools: [{id: 5, parity: 3, drives: [more/0, more/1, more/2, more/3, more/4, more/5]}]";

/// A site with four drives and the versioned bucket `box`.
struct Store {
    site: Site,
    admin: Rest,
    _root: TempDir,
}

impl Store {
    /// Starts the site. `settings` are further lines of its `store` section.
    async fn start(settings: &[&str]) -> Store {
        let root = tempfile::tempdir().unwrap();
        let site = Site::with_buckets(root.path(), "fra", "{name: box, versioning: true}");
        let file = site.dir.join("site.yaml");
        let text = fs::read_to_string(&file).unwrap().replace("drives/0", "drives/0, drives/1, drives/2, drives/3");
        fs::write(file, text.replace("  users:\n", &format!("  {}\n{ACCOUNTS}", settings.join("\n  ")))).unwrap();
        fs::write(site.dir.join("keys"), "private:dGhlIGtleSB0aGF0IG9ubHkgYSBjbGllbnQgaGFzLi4=\n").unwrap();
        if settings.contains(&SECOND_POOL) {
            (0..6).for_each(|slot| fs::create_dir_all(site.dir.join(format!("more/{slot}"))).unwrap());
        }
        site.start().await;
        Store { admin: Rest::new(&site.access().settings()).await.unwrap(), site, _root: root }
    }

    /// Returns `mc` with the administrator's keys, if it is installed.
    fn mc(&self) -> Option<Mc> {
        let keys = self.site.access();
        Mc::new(&self.site.dir, &keys.url, &format!("{}:{}", keys.access_key, keys.secret_key))
    }

    async fn user(&self, name: &str) -> Rest {
        Rest::new(&Endpoint { access_key: name.into(), ..self.site.access() }.settings()).await.unwrap()
    }

    /// Sends a request as the administrator, expects success, and returns the body.
    async fn ok(&self, head: &str, body: &str) -> String {
        let (status, text) = send(request(&self.admin, head, body)).await;
        assert!(status < 300, "{head}: {status} {text}");
        text
    }

    /// Sends a request without a signature, and returns the status and the whole response.
    async fn unsigned(&self, head: &str) -> (u16, String) {
        let response = http::send(self.site.access().url, head, "").await.unwrap();
        (response.status, response.text())
    }
}

/// Builds a signed request. `head` is the method and the path, followed by one line per header.
fn request(client: &Rest, head: &str, body: &str) -> Request {
    let (method, path) = head.lines().next().unwrap().split_once(' ').unwrap();
    let request = client.path(method.parse::<Method>().unwrap(), path).bytes(body.to_owned().into());
    let headers = head.lines().skip(1).map(|line| line.split_once(": ").unwrap());
    headers.fold(request, |request, (name, value)| request.header(name, value))
}

async fn send(request: Request) -> (u16, String) {
    let response = request.send_unchecked().await.unwrap();
    let status = response.status.as_u16();
    // Some of MinIO's admin routes encrypt their responses.
    (status, String::from_utf8_lossy(&response.bytes(1 << 20).await.unwrap()).into_owned())
}

#[track_caller]
fn assert_response((status, text): (u16, String), expected: u16, part: &str) {
    assert!(status == expected && text.contains(part), "expected {expected} with {part:?}, got {status}: {text}");
}
