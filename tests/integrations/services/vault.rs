//! Master keys that are wrapped by a real Vault.
use super::{installed, status_text, until_status_has};
use crate::fields::patch;
use crate::harness::fleet::{BUCKET, Fleet};
use crate::harness::free_ports;
use crate::integrations::events::until;
use serde_json::json;
use std::process::Stdio;
use tokio::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Vault"]
async fn a_key_that_vault_refuses_affects_only_its_own_objects() {
    let program = installed("services/bin/vault");
    // Vault also listens on the next port, for its cluster.
    let [port, _] = std::iter::repeat_with(free_ports).find(|[port, next]| port + 1 == *next).unwrap();
    let fleet = Fleet::write(&["fra"], 1).await;
    let (site, url) = (&fleet.sites[0], format!("http://127.0.0.1:{port}"));
    let command = |arguments: &str| {
        let mut command = Command::new(&program);
        command.env_clear().env("HOME", &site.dir).env("VAULT_ADDR", &url).env("VAULT_TOKEN", "test-token");
        command.args(arguments.split(' ')).kill_on_drop(true);
        command
    };
    let mut server =
        command(&format!("server -dev -dev-root-token-id=test-token -dev-listen-address=127.0.0.1:{port}"));
    let _server = server.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("start Vault");
    let is_ready = async || command("secrets enable transit").output().await.unwrap().status.success();
    until("Vault is ready", site, is_ready).await;
    let vault = async |arguments: &str| {
        let output = command(arguments).output().await.unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    vault("write -f transit/keys/fra").await;
    let old = vault("write -f -field=ciphertext transit/datakey/wrapped/fra").await;
    vault("write -f transit/keys/fra/rotate").await;
    let new = vault("write -f -field=ciphertext transit/datakey/wrapped/fra").await;
    site.write("keys", &format!("old:{old}\nnew:{new}"));
    site.write("token", "test-token");
    let settings = json!({"url": format!("{url}/v1/transit/decrypt/fra"), "token_file": "token"});
    patch(site, "site.yaml", json!({"store": {"encryption_keys_file": "keys", "encryption_vault": settings}}));

    // Each object is named after its master key. Both functions return the HTTP status of a failure.
    let put = async |key: &str| {
        let put = site.s3().client.put_object().bucket(BUCKET).key(key).body(key.as_bytes().to_vec().into());
        let put = put.server_side_encryption("aws:kms".into()).ssekms_key_id(key).send().await;
        put.map(drop).map_err(|error| error.raw_response().unwrap().status().as_u16())
    };
    let get = async |key: &str| match site.s3().client.get_object().bucket(BUCKET).key(key).send().await {
        Ok(object) => Ok(object.body.collect().await.unwrap().to_vec() == key.as_bytes()),
        Err(error) => Err(error.raw_response().unwrap().status().as_u16()),
    };
    site.start().await;
    assert_eq!([put("old").await, put("new").await], [Ok(()); 2]);
    site.stop().await;

    vault("write transit/keys/fra/config min_decryption_version=2").await;
    site.start().await;
    assert_eq!([get("old").await, get("new").await], [Err(503), Ok(true)]);
    assert_eq!([put("old").await, put("new").await], [Err(503), Ok(())]);
    until_status_has(site, "cannot decrypt master key old: ").await;
    until_status_has(site, "too old").await;

    vault("write transit/keys/fra/config min_decryption_version=1").await;
    until("the key is available again", site, async || !status_text(site).await.contains("master key")).await;
    assert_eq!(get("old").await, Ok(true));
}
