//! Checks the routes of each role's admin listener and local socket.
//!
//! There is no route list, so each path found in the source is requested from a real process with an unsupported
//! method. If the route exists, the response lists its allowed methods.
use super::source_code::read_sources;
use crate::harness::{self, Process};
use regex::Regex;
use serde_json::Value as Json;
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// Starts a role with this configuration. Returns the process and the addresses it listens on.
async fn start(dir: &Path, role: &str, configuration: &str) -> (Process, Json) {
    let common = format!("admin_listen: \"127.0.0.1:0\"\nports_file: {role}.json\n");
    fs::write(dir.join(format!("{role}.yaml")), configuration.to_owned() + &common).expect("write a configuration");
    let process = harness::spawn(dir, &harness::serving(role, &format!("{role}.yaml")));
    let file = dir.join(format!("{role}.json"));
    let ports = process.eventually(async || Ok(serde_json::from_slice(&fs::read(&file)?)?)).await;
    (process, ports)
}

/// The methods that a listener accepts at a path.
fn allowed_methods(mut listener: impl Read + Write, path: &str) -> Vec<String> {
    let request = format!("OPTIONS {path} HTTP/1.1\r\nhost: isthmus\r\nconnection: close\r\n\r\n");
    listener.write_all(request.as_bytes()).expect("ask");
    let mut answer = String::new();
    listener.read_to_string(&mut answer).expect("an answer");
    let allowed = answer.lines().find_map(|line| line.strip_prefix("allow: ")).unwrap_or_default();
    // Every route that accepts GET also accepts HEAD.
    allowed.split(',').filter(|method| !method.is_empty() && *method != "HEAD").map(String::from).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_role_serves_the_probes_and_every_command_is_in_the_admin_api() {
    let open_api: Json = serde_json::from_str(include_str!("../../docs/reference/openapi.json")).expect("it is JSON");
    let literal = Regex::new(r#""(/[a-z/._-]*)""#).expect("it is one");
    let sources = read_sources();
    let paths = sources.iter().flat_map(|(_, text)| literal.captures_iter(text).map(|found| found.extract::<1>().1[0]));
    let paths: BTreeSet<&str> = paths.collect();

    let folder = tempfile::tempdir().expect("make a directory");
    let dir = folder.path();
    harness::said(dir, "tools certs refs/secrets --trust-domain example.org --site fra=127.0.0.1", 0);
    fs::write(dir.join("secret-key"), "a-secret-key").expect("write the secret key");
    let store = |role: &str| {
        format!(
            "store:\n  drives: [{role}/0, {role}/1]\n  s3_listen: \"127.0.0.1:0\"\n  users: [{{access_key: demo, secret_key_file: secret-key}}]\n"
        )
    };
    let replicator =
        |role: &str| format!("journal: {role}.sqlite\nadmin_socket: {role}.sock\npeer_listen: \"127.0.0.1:0\"\n");
    let api = "origin: fra\napi:\n  listen: \"127.0.0.1:0\"\n  tls_dir: refs/secrets/fra/store\n  clients: [\"spiffe://example.org/site/fra/replicator\"]\n";
    let at_store = start(dir, "store", &(store("store") + api)).await;
    let document = format!(
        "apiVersion: replication.isthmus.dev/v1alpha1\nkind: Site\nmetadata: {{name: fra}}\nspec:\n  siteID: fra\n  trustDomain: example.org\n  store: {{apiEndpoint: \"https://{}\", apiTlsSecretRef: {{name: fra}}}}\n  listener: {{advertisedEndpoint: \"https://127.0.0.1:1\", tlsSecretRef: {{name: fra}}}}\n",
        at_store.1["api"].as_str().expect("the store has a private API")
    );
    fs::create_dir(dir.join("rules")).expect("make a folder");
    fs::write(dir.join("rules/site.yaml"), document).expect("write a document");
    let at_replicator = start(dir, "replicator", &replicator("replicator")).await;
    let at_site = start(dir, "site", &(store("site") + &replicator("site"))).await;
    for (role, (_process, ports)) in [("store", at_store), ("replicator", at_replicator), ("site", at_site)] {
        let admin = ports["admin"].as_str().expect("every role has an admin listener");
        let public = |path: &str| allowed_methods(TcpStream::connect(admin).expect("it listens"), path);
        for path in ["/livez", "/readyz", "/metrics"] {
            assert_eq!(public(path), ["GET"], "{role} {path}");
        }
        if role == "store" {
            continue;
        }

        // The socket also has the routes of the admin listener, which are not commands.
        let socket = || UnixStream::connect(dir.join(format!("{role}.sock"))).expect("it listens");
        assert_eq!(allowed_methods(socket(), "/status"), ["GET"], "{role}");
        for &path in &paths {
            for method in allowed_methods(socket(), path) {
                let is_in_admin_api = open_api["paths"][path][method.to_lowercase()].is_object();
                assert!(is_in_admin_api || public(path).contains(&method), "{method} {path} is not in the admin API");
            }
        }
    }
}
