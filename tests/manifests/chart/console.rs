//! Tests what the chart renders for the web console.
use super::{find, list, render, template};
use serde_json::Value as Json;
use std::path::Path;

const NO_CRDS: &str = "crds: {install: false}";

#[test]
#[ignore = "needs Helm"]
fn the_default_values_use_nothing_that_an_image_without_a_console_refuses() {
    // `--reuse-values` from an earlier chart leaves out the whole section.
    for values in ["{}", "console: null"] {
        let text = template("storage", &[NO_CRDS, values]).expect("valid values");
        assert!(!text.contains("console") && !text.contains("admin_api"), "{text}");
    }
}

#[test]
#[ignore = "needs Helm"]
fn the_store_accepts_the_console_settings_and_the_port_is_closed_by_default() {
    let values = "
nodes: 4
ingress: {enabled: true, hosts: ['*.s3.example.org', s3.example.org, other.example.org]}
console:
  enabled: true
  url: https://console.example.org
  sessionSeconds: 3600
  oidc: {webIdentity: sso, clientId: '123', existingSecret: client, caConfigMap: ca, scopes: [openid, groups]}
store:
  config:
    web_identities: [{name: sso, issuer: 'https://sso', keys: 'https://sso/keys', audiences: ['123'], policies_claim: groups}]
";
    let objects = render("storage", &[NO_CRDS, values]);
    let text = find(&objects, "ConfigMap", "isthmus-store-config")["data"]["store.yaml"].as_str().expect("a file");
    isthmus_config::store_text(Path::new("store.yaml"), text).unwrap_or_else(|wrong| panic!("{wrong:?}"));
    let console = &serde_json::from_str::<Json>(text).expect("JSON")["store"]["console"];
    assert_eq!(console["s3_url"], "https://s3.example.org");

    let container = &find(&objects, "StatefulSet", "isthmus-store")["spec"]["template"]["spec"]["containers"][0];
    for file in [&console["session_key_file"], &console["oidc"]["client_secret_file"], &console["oidc"]["ca_file"]] {
        let (directory, _) = file.as_str().and_then(|file| file.rsplit_once('/')).expect("a path");
        assert!(list(&container["volumeMounts"]).any(|mount| mount["mountPath"] == directory), "{file}");
    }
    assert!(!find(&objects, "NetworkPolicy", "isthmus-store").to_string().contains("9080"));
}
