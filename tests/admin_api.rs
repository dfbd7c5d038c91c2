//! Tests the admin API with real processes. This file sets up the site, and has a signing client and the CLI.
mod accounts;
pub mod audit;
mod authorization;
mod browser;
mod cli;
mod commands;
mod console_forms;
mod folders;
mod imports;
mod limits;
mod own_keys;
mod raw;
mod relay;
mod requests;
mod secrets;
mod trace;

use crate::harness::files::Scratch;
use crate::harness::{self, Site};
use crate::wait::until;
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    PayloadChecksumKind, SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign,
};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper_util::rt::TokioExecutor;
use serde_json::{Value as Json, json};
use std::fs;
use std::time::{Duration, UNIX_EPOCH};
use storage_core::clock::{Clock, SystemClock};
use storage_core::percent::encode_component;

const PREFIX: &str = "/_isthmus/admin/v1";
const SECRET: &str = "the-secret-of-a-test-user";

impl Site {
    /// Starts the site `fra` with the bucket `photos`, and with these lines in its store's configuration.
    async fn with_photos(store_lines: &str) -> Site {
        let root = Scratch::create();
        let mut site = Site::serve(root.path(), &["fra", "--listen", "127.0.0.1:0", "--bucket", "photos"]).await;
        if !store_lines.is_empty() {
            drop(site);
            isthmus_support::certificate::make(
                &root.path().join("tls"),
                "example.org",
                &[("fra", &["127.0.0.1", "localhost"])],
            )
            .unwrap();
            harness::rewrite(&root.path().join("fra/site.yaml"), "\nstore:\n", &format!("\nstore:\n{store_lines}"));
            site = Site::serve(root.path(), &["fra"]).await;
        }
        site.alone_in(root)
    }

    /// Returns an admin API client of the first user.
    fn admin(&self) -> Client {
        Client { endpoint: self.endpoint.clone(), keys: None }.with_keys(&self.access_key, &self.secret_key, None)
    }

    async fn until_relaying(&self) {
        until("the replicator polls", async || self.admin().call("GET /status").await.0 == 200).await;
    }

    async fn change(&self, request: Json) {
        let (status, answer) = self.admin().call(&format!("POST /accounts {request}")).await;
        assert_eq!(status, 200, "{request}: {answer}");
    }

    async fn set_policy(&self, name: &str, statements: Json) {
        self.change(json!({"add_policy": {"policy": name, "document": policy(statements), "replace": true}})).await;
    }

    /// Creates a user with the policy of the same name.
    async fn user(&self, name: &str) -> Client {
        let key = json!({"access_key": name, "secret_key": SECRET});
        self.change(json!({"add_user": {"user": name, "policies": [name], "groups": [], "key": key}})).await;
        self.admin().with_keys(name, SECRET, None)
    }

    fn audit_log(&self) -> String {
        let files = fs::read_dir(self.root().join("fra/audit")).unwrap();
        files.map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
    }
}

fn policy(statements: Json) -> Json {
    json!({"Version": "2012-10-17", "Statement": statements})
}

fn allow(actions: &[impl AsRef<str>]) -> Json {
    json!({"Effect": "Allow", "Action": Vec::from_iter(actions.iter().map(AsRef::as_ref)), "Resource": "*"})
}

struct Client {
    endpoint: String,
    keys: Option<Credentials>,
}

impl Client {
    fn with_keys(&self, access_key: &str, secret_key: &str, token: Option<&str>) -> Client {
        let keys = Credentials::new(access_key, secret_key, token.map(String::from), None, "test");
        Client { endpoint: self.endpoint.clone(), keys: Some(keys) }
    }

    /// Sends `METHOD PATH [BODY]` to the admin API.
    async fn call(&self, line: &str) -> (u16, Json) {
        let (status, body) = send(self.request(line, SignatureLocation::Headers)).await;
        (status, serde_json::from_str(&body).unwrap_or_else(|_| panic!("{line}: {status} {body}")))
    }

    fn request(&self, line: &str, location: SignatureLocation) -> Request<String> {
        let (method, rest) = line.split_once(' ').unwrap();
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        self.signed("s3", method, &format!("{PREFIX}{path}"), body, location)
    }

    fn signed(
        &self,
        service: &str,
        method: &str,
        path: &str,
        body: &str,
        location: SignatureLocation,
    ) -> Request<String> {
        let mut url = format!("{}{path}", self.endpoint);
        let mut request = Request::builder().method(method);
        if let Some(keys) = &self.keys {
            let is_presigned = location == SignatureLocation::QueryParams;
            let mut settings = SigningSettings::default();
            settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
            settings.signature_location = location;
            settings.expires_in = is_presigned.then_some(Duration::from_mins(10));
            let identity = keys.clone().into();
            let params = aws_sigv4::sign::v4::SigningParams::builder().identity(&identity).settings(settings);
            let now = UNIX_EPOCH + Duration::from_millis(SystemClock.now_millis());
            let params = params.region("us-east-1").name(service).time(now).build().unwrap().into();
            let payload =
                if is_presigned { SignableBody::UnsignedPayload } else { SignableBody::Bytes(body.as_bytes()) };
            let signable = SignableRequest::new(method, url.clone(), std::iter::empty(), payload).unwrap();
            let signature = sign(signable, &params).unwrap().into_parts().0;
            request = signature.headers().fold(request, |request, (name, value)| request.header(name, value));
            for (name, value) in signature.params() {
                url += &format!("{}{name}={}", if url.contains('?') { '&' } else { '?' }, encode_component(value));
            }
        }
        request.uri(url).body(body.into()).unwrap()
    }
}

async fn send(request: Request<String>) -> (u16, String) {
    let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build_http();
    let response = client.request(request.map(Full::<Bytes>::from)).await.expect("a response");
    let status = response.status().as_u16();
    (status, String::from_utf8_lossy(&response.into_body().collect().await.unwrap().to_bytes()).into())
}

/// Runs a command with only these variables. Returns its exit code and all its output.
pub(crate) fn isthmus(line: &str, environment: &[(&str, &str)]) -> (i32, String) {
    let mut command = harness::command();
    let output = command.args(line.split(' ')).env_clear().envs(environment.iter().copied()).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

fn keys_of(site: &Site) -> [(&'static str, &str); 2] {
    [("ISTHMUS_ACCESS_KEY", site.access_key.as_str()), ("ISTHMUS_SECRET_KEY", site.secret_key.as_str())]
}

/// Runs a command through a site's admin API, as its administrator.
pub fn at_endpoint(site: &Site, line: &str) -> (i32, String) {
    isthmus(&format!("{line} --site {}", site.endpoint), &keys_of(site))
}
