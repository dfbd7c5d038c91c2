//! Temporary credentials and their presigned URLs at sites that share accounts.
use super::{SECRET, add_data, add_writer, may_read, share};
use crate::harness::mesh::Sites;
use crate::harness::{self, files, http};
use crate::harness::{Layout, Site};
use crate::wait;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use aws_sdk_s3::config::Credentials;
use aws_sdk_s3::presigning::PresigningConfig;
use aws_sigv4::http_request::{PayloadChecksumKind, SignableBody, SignableRequest, SigningSettings, sign};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::json;
use std::time::{Duration, UNIX_EPOCH};
use storage_core::clock::{Clock, SystemClock};
use tokio::net::TcpStream;

/// The name of a balancer in front of all sites. It is only signed, and never resolved.
const BALANCER: &str = "s3.example.org";

/// An access key, its secret key and its token.
pub struct Session([String; 3]);

impl Session {
    async fn begin(site: &Site, headers: &str, form: &str) -> Session {
        let head = format!("POST /\ncontent-type: application/x-www-form-urlencoded{headers}");
        let text = http::send(&site.endpoint, &head, form).await.unwrap().text();
        let field = |tag: &str| text.split(tag).nth(1).and_then(|rest| rest.split('<').next()).expect(&text).to_owned();
        Session(["<AccessKeyId>", "<SecretAccessKey>", "<SessionToken>"].map(field))
    }

    async fn of_user(site: &Site, access_key: &str) -> Session {
        Session::of_key(site, access_key, SECRET).await
    }

    pub async fn of_key(site: &Site, access_key: &str, secret_key: &str) -> Session {
        let form = "Action=AssumeRole&Version=2011-06-15";
        let mut settings = SigningSettings::default();
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        let identity = Credentials::new(access_key, secret_key, None, None, "tests").into();
        let params = aws_sigv4::sign::v4::SigningParams::builder().identity(&identity).settings(settings);
        let now = UNIX_EPOCH + Duration::from_millis(SystemClock.now_millis());
        let params = params.region("us-east-1").name("sts").time(now).build().unwrap().into();
        let body = SignableBody::Bytes(form.as_bytes());
        let request = SignableRequest::new("POST", format!("{}/", site.endpoint), std::iter::empty(), body).unwrap();
        let signature = sign(request, &params).unwrap().into_parts().0;
        let headers = Vec::from_iter(signature.headers().map(|(name, value)| format!("\n{name}: {value}")));
        Session::begin(site, &headers.concat(), form).await
    }

    pub async fn of_subject(site: &Site, issuer: &EcdsaKeyPair, subject: &str) -> Session {
        let claims =
            json!({"iss": "issuer", "aud": "isthmus", "sub": subject, "exp": SystemClock.now_millis() / 1000 + 600});
        let signed =
            [json!({"alg": "ES256"}), claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        let signature = BASE64_URL_SAFE_NO_PAD.encode(issuer.sign(&SystemRandom::new(), signed.as_bytes()).unwrap());
        let form = format!("Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken={signed}.{signature}");
        Session::begin(site, "", &form).await
    }

    pub fn client(&self, site: &Site) -> aws_sdk_s3::Client {
        http::s3_client(&site.endpoint, &self.0[0], &self.0[1], Some(&self.0[2]))
    }

    /// Waits until signed requests, and one presigned URL, are accepted or refused at each site.
    async fn until_valid(&self, what: &str, sites: &[&Site], expected: bool) {
        let client = |url: &str| http::s3_client(url, &self.0[0], &self.0[1], Some(&self.0[2]));
        let base = format!("http://{BALANCER}");
        let get = client(&base).get_object().bucket("data").key("key");
        let url = get.presigned(PresigningConfig::expires_in(Duration::from_mins(10)).unwrap()).await.unwrap();
        let head = url.uri().replace(&base, "GET ");
        for site in sites {
            let what = format!("{what} is valid at {}: {expected}", site.name);
            let signing = client(&site.endpoint);
            wait::until(&what, async || may_read(&signing).await == Some(expected)).await;
            let stream = TcpStream::connect(("127.0.0.1", site.s3_port)).await.unwrap();
            let response = http::exchange(stream, BALANCER, &head, "").await.unwrap();
            assert_eq!(response.status, if expected { 200 } else { 403 }, "{what}: {}", response.text());
        }
    }
}

pub fn new_issuer() -> EcdsaKeyPair {
    EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap()
}

/// Gives a site that has not started a web identity for this issuer.
pub fn trust(site: &Site, name: &str, issuer: &EcdsaKeyPair, subjects: serde_json::Value) {
    let [x, y] = [1..33, 33..65].map(|part| BASE64_URL_SAFE_NO_PAD.encode(&issuer.public_key().as_ref()[part]));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
    files::write(&site.dir.join("jwks.json"), keys.to_string());
    let identities = json!([{"name": name, "issuer": "issuer", "audiences": ["isthmus"], "keys": "jwks.json", "subjects": subjects}]);
    harness::rewrite(&site.dir.join("site.yaml"), "\nstore:\n", &format!("\nstore:\n  web_identities: {identities}\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn sessions_are_valid_at_each_site_until_they_are_revoked_or_their_site_leaves() {
    let sites = Sites::write(&[Layout::OneProcess; 3]).await;
    let all @ [fra, ams, waw] = sites.first();
    let issuer = new_issuer();
    for site in [fra, ams] {
        trust(site, "cluster", &issuer, json!([{"subject": "pod", "policies": ["readonly"]}]));
    }
    futures::future::join_all(all.map(Site::start)).await;
    sites.connect_all().await;
    add_data(&all).await;
    add_writer(fra, "ann").await;
    add_writer(fra, "bob").await;
    let earlier = Session::of_user(fra, "ann").await;
    for (site, peers) in [(fra, &["ams"][..]), (ams, &["fra", "waw"][..]), (waw, &["ams"][..])] {
        share(site, peers);
    }
    super::until_reads(&all, &["ann", "bob"], true).await;
    earlier.until_valid("a session from before the membership", &[fra], true).await;
    let ann = Session::of_user(fra, "ann").await;
    let bob = Session::of_user(waw, "bob").await;
    let pod = Session::of_subject(fra, &issuer, "pod").await;
    let own = Session::of_subject(ams, &issuer, "pod").await;
    own.until_valid("a web session", &[fra, ams], true).await;
    own.until_valid("a session of an unknown issuer", &[waw], false).await;
    bob.until_valid("a user's session", &all, true).await;
    fra.run("key remove bob", 0).await;
    bob.until_valid("the session of a removed key", &all, false).await;

    fra.wipe().await;
    ams.restart().await;
    ann.until_valid("a session of a lost site", &[ams, waw], true).await;
    pod.until_valid("a web session of a lost site", &[ams], true).await;
    fra.start().await;
    add_data(&[fra]).await;
    pod.until_valid("a session from before the wipe", &[fra], true).await;

    ams.run("peer remove fra", 0).await;
    ann.until_valid("a session of a former member", &[ams, waw], false).await;
    pod.until_valid("a web session of a former member", &[ams], false).await;
    own.until_valid("a session of a remaining member", &[fra], false).await;
    own.until_valid("the site's own session", &[ams], true).await;
    Session::of_user(ams, "ann").await.until_valid("a new session", &[ams, waw], true).await;
}
