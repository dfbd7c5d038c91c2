//! A pod logs in with a service account token of a real API server, configured as the manual describes.
use super::cluster::Api;
use crate::harness::{self, free_ports, http};
use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use serde_json::{Value as Json, json};
use std::fs;

const MANUAL: &str = include_str!("../../docs/guides/users-and-policies.md");

/// The manual's `store` section, with this API server's address and issuer, and with the pod's files in the working directory.
fn example(api: &Api, issuer: &str) -> String {
    let mut blocks = MANUAL.split("```yaml\n").filter_map(|rest| Some(rest.split_once("```")?.0));
    let example = blocks.find(|block| block.contains("/openid/v1/jwks")).expect("the manual has the example");
    example
        .replace("https://kubernetes.default.svc/", &format!("https://{}/", api.address))
        .replace("https://kubernetes.default.svc.cluster.local", issuer)
        .replace("/var/run/secrets/kubernetes.io/serviceaccount/", "")
}

/// The HTTP response to AssumeRoleWithWebIdentity.
async fn log_in(port: u16, token: &str) -> std::io::Result<String> {
    let form = format!("Action=AssumeRoleWithWebIdentity&Version=2011-06-15&WebIdentityToken={token}");
    let head = "POST /\ncontent-type: application/x-www-form-urlencoded";
    Ok(http::send(format!("127.0.0.1:{port}"), head, &form).await?.text())
}

fn element<'a>(response: &'a str, name: &str) -> &'a str {
    let text = response.split_once(&format!("<{name}>")).and_then(|(_, rest)| rest.split_once('<'));
    text.unwrap_or_else(|| panic!("no {name} in {response}")).0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "release: needs Kubernetes"]
async fn kube_a_service_account_logs_in_as_the_manual_describes() {
    let api = Api::of_environment().await;
    api.apply_object("", json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "ml"}})).await;
    for name in ["mlflow", "store"] {
        api.apply_object("ml", json!({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}})).await;
    }
    let token = api.token_for("ml", "mlflow", &["isthmus"]).await;
    let claims = BASE64_URL_SAFE_NO_PAD.decode(token.split('.').nth(1).expect("a JWT")).expect("Base64");
    let claims: Json = serde_json::from_slice(&claims).expect("JSON");
    let ca = match api.authority["certificate-authority-data"].as_str() {
        Some(data) => BASE64_STANDARD.decode(data).expect("Base64"),
        None => fs::read(api.authority["certificate-authority"].as_str().expect("a CA")).expect("read the CA"),
    };

    let (dir, [s3, private_api, admin]) = (tempfile::tempdir().expect("create a directory"), free_ports());
    let config = format!(
        "{}  drives: [d0, d1, d2, d3]\n  s3_listen: \"127.0.0.1:{s3}\"\n  buckets: [{{name: models}}]\n  \
         users: [{{access_key: admin, secret_key_file: secret-key}}]\n\
         api: {{listen: \"127.0.0.1:{private_api}\", tls_dir: certs/a/store, clients: [\"spiffe://kube.example/site/a/replicator\"]}}\n\
         origin: a\nadmin_listen: \"127.0.0.1:{admin}\"\n",
        example(&api, claims["iss"].as_str().expect("an issuer"))
    );
    let certs = ["tools", "certs", "certs", "--trust-domain", "kube.example", "--site", "a=127.0.0.1"];
    harness::ended(&harness::isthmus(dir.path(), &certs), 0);
    let own_token = api.token("ml", "store").await;
    for (file, bytes) in [
        ("store.yaml", config.as_bytes()),
        ("ca.crt", &ca),
        ("token", own_token.as_bytes()),
        ("secret-key", b"a-secret-key"),
    ] {
        fs::write(dir.path().join(file), bytes).expect("write a file");
    }
    let store = harness::spawn(dir.path(), &["serve", "--only", "store", "--config", "store.yaml"]);
    let session = store.eventually(async || Ok(log_in(s3, &token).await?)).await;

    let [id, secret, session_token] =
        ["AccessKeyId", "SecretAccessKey", "SessionToken"].map(|name| element(&session, name));
    let client = http::s3_client(&format!("http://127.0.0.1:{s3}"), id, secret, Some(session_token));
    let put = client.put_object().bucket("models").key("model");
    put.body(b"weights".to_vec().into()).send().await.expect("the service account may write");
    for (token, code) in [
        (api.token("ml", "mlflow").await, "InvalidIdentityToken"),
        (api.token_for("ml", "store", &["isthmus"]).await, "AccessDenied"),
    ] {
        assert_eq!(element(&log_in(s3, &token).await.expect("the store answers"), "Code"), code);
    }
    drop(store);
}
