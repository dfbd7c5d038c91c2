//! Builds commands that users can paste: client examples for a running site, and corrected versions of a rejected
//! command.
use isthmus_config as config;
pub(super) use isthmus_config::address::near;
use isthmus_config::setup::address;
use isthmus_config::setup::node::token;
pub use isthmus_support::words::shell_word as quoted;
use serde_json::Value as Json;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::Path;
use storage_core::text_file;

/// The command-line arguments, kept to suggest a corrected command.
pub struct Typed(Vec<String>);

impl Typed {
    /// Returns the arguments of this process. A node token is replaced, because errors end up in logs.
    pub fn now() -> Self {
        let hide =
            |word: String| word.split_once(token::PREFIX).map(|(before, _)| format!("{before}TOKEN")).unwrap_or(word);
        Typed(std::iter::once("serve".into()).chain(std::env::args().skip(2).map(hide)).collect())
    }

    /// Returns the command without an option and its values.
    pub fn without(&self, option: &str) -> String {
        let mut left = Vec::new();
        let mut is_dropped = false;
        for word in &self.0 {
            is_dropped = match word {
                word if word == option => true,
                word if word.starts_with("--") => word.starts_with(&format!("{option}=")),
                _ => is_dropped,
            };
            if !is_dropped {
                left.push(quoted(word));
            }
        }
        format!("isthmus {}", left.join(" "))
    }

    /// Returns the command with a different value for an option.
    pub fn with(&self, option: &str, value: &str) -> String {
        format!("{} {option} {}", self.without(option), quoted(value))
    }

    /// Returns the command with a different site directory.
    pub fn with_dir(&self, old: &Path, new: &Path) -> String {
        let words = self
            .0
            .iter()
            .map(|word| if Path::new(word) == old { quoted(&new.display().to_string()) } else { quoted(word) });
        format!("isthmus {}", words.collect::<Vec<_>>().join(" "))
    }
}

/// The endpoint and credentials that an S3 client needs.
pub struct Access<'a> {
    /// The S3 endpoint, such as `http://127.0.0.1:9000`.
    pub endpoint: &'a str,
    pub access_key: &'a str,
    pub secret_key: &'a str,
    /// The CA certificate file that clients must trust, if the endpoint uses TLS.
    pub ca: Option<&'a Path>,
}

impl Access<'_> {
    /// Returns example commands for common S3 clients, in the order to run them. `name` is the site's name.
    pub fn lines(&self, name: &str) -> Vec<String> {
        let Access { endpoint, access_key, secret_key, ca } = self;
        let (user, secret) = (quoted(access_key), quoted(secret_key));
        let ca = ca.map(|ca| quoted(&std::path::absolute(ca).as_deref().unwrap_or(ca).display().to_string()));
        let trust = ca.as_ref().map(|ca| format!(" AWS_CA_BUNDLE={ca}")).unwrap_or_default();
        let rclone_trust = ca.as_ref().map(|ca| format!(" --ca-cert {ca}")).unwrap_or_default();
        // mc reads CA certificates only from its own directory.
        let mc_trust = ca.map(|ca| format!("mkdir -p ~/.mc/certs/CAs && cp {ca} ~/.mc/certs/CAs/{name}.crt && "));
        let mc_trust = mc_trust.unwrap_or_default();
        vec![
            format!("export AWS_ACCESS_KEY_ID={user} AWS_SECRET_ACCESS_KEY={secret} AWS_REGION=us-east-1{trust}"),
            format!("aws --endpoint-url {endpoint} s3 ls"),
            format!("{mc_trust}mc alias set {name} {endpoint} {user} {secret} && mc ls {name}"),
            format!("rclone{rclone_trust} lsd \":s3,provider=Other,env_auth=true,endpoint='{endpoint}':\""),
            format!(
                "python3 -c 'import boto3; print(boto3.client(\"s3\", endpoint_url=\"{endpoint}\").list_buckets()[\"Buckets\"])'"
            ),
        ]
    }
}

/// Whether a site prints its first user's secret key when it starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Secret {
    Shown,
    Hidden,
}

impl Secret {
    /// Decides whether a start prints the secret key. Output that is not a terminal usually ends up in a log, so it gets the key
    /// only when the key was just generated.
    pub(super) fn of_start(is_generated: bool) -> Secret {
        if is_generated || std::io::stdout().is_terminal() { Secret::Shown } else { Secret::Hidden }
    }
}

/// Prints how to reach a site that listens at `addresses`. Only a terminal gets the secret key.
pub fn say(dir: &Path, file: &Path, addresses: &Json) {
    print_access(dir, file, addresses, Secret::of_start(false));
}

pub(super) fn print_access(dir: &Path, file: &Path, addresses: &Json, shown: Secret) {
    let address = |name: &str| addresses[name].as_str().and_then(|text| text.parse::<SocketAddr>().ok());
    let (node, admin) = (addresses["node"].as_str(), address("admin"));
    let store =
        if node.is_some() { config::store(file).map(|it| it.store) } else { config::site(file).map(|it| it.store) };
    let (Ok(store), Some(s3)) = (store, address("s3")) else { return };
    let site = addresses["site"].as_str().unwrap_or("site");
    let scheme = if store.s3_tls_dir.is_some() { "https" } else { "http" };
    let endpoint = format!("{scheme}://{}", near(s3));
    let folder = quoted(&dir.display().to_string());
    let subject = node.map_or_else(|| format!("Site {site}"), |node| format!("Node {node} of site {site}"));
    say!("\n{subject} is up. Press Ctrl-C to stop it; `isthmus serve {folder}` starts it again.\n");
    let far = address::own().filter(|_| s3.ip().is_unspecified()).map(|ip| SocketAddr::new(ip, s3.port()));
    let far = far.map(|far| format!("   from other machines {scheme}://{far}")).unwrap_or_default();
    say!("  S3           {endpoint}{far}");
    let key = store.keys().next();
    let secret = key.and_then(|key| Some((&key.access_key, text_file::read(&key.secret_key_file).ok()?)));
    if let Some((access_key, secret_key)) = &secret {
        say!("  access key   {access_key}");
        if shown == Secret::Shown {
            say!("  secret key   {}", secret_key.trim());
        }
    }
    if let Some(admin) = admin {
        say!("  status page  http://{}/", near(admin));
    }
    if let Some(probes) = address("probes") {
        say!("  readiness    http://{}/readyz", near(probes));
        say!("  all nodes    isthmus storage nodes --site {}", quoted(&file.display().to_string()));
        say!("  node token   isthmus serve {folder} --print-token");
    }
    let files = match (node, admin) {
        (None, _) => "site.yaml, rules/, refs/",
        (Some(_), Some(_)) => "store.yaml, replicator.yaml, rules/, refs/",
        (Some(_), None) => "store.yaml, rules/, refs/",
    };
    say!("  files        {}: {files}", dir.display());
    if let Some(keys) = &store.encryption_keys_file {
        say!("  master keys  {}; back it up, because encrypted data is lost without it", keys.display());
    }
    if store.console.is_none() {
        say!("\nconsole        off; to turn it on, add `console: {{}}` to the store section of {}", file.display());
    }
    print_console_url(addresses);
    if shown == Secret::Hidden {
        say!("\nTo see the secret key and commands for S3 clients, run: isthmus endpoints --site {folder}");
    } else if let Some((access_key, secret_key)) = &secret {
        let ca = store.s3_tls_dir.as_ref().map(|dir| dir.join("ca.crt")).filter(|ca| ca.is_file());
        let access = Access { endpoint: &endpoint, access_key, secret_key: secret_key.trim(), ca: ca.as_deref() };
        say!("\nTo try it, run these commands in another terminal:\n");
        access.lines(site).iter().for_each(|line| say!("  {line}"));
    }
    say!("");
}

/// Prints the URL of the console, if there is one.
pub(super) fn print_console_url(addresses: &Json) {
    if let Some(url) = addresses["console_url"].as_str() {
        say!("\nconsole        {url}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_line_is_said_again_with_the_change() {
        let typed = |line: &str| Typed(line.split(' ').map(String::from).collect());
        let line = typed("serve a b --name Fra --drives x y --listen=:9000 --bucket photos");
        assert_eq!(line.without("--drives"), "isthmus serve a b --name Fra --listen=:9000 --bucket photos");
        assert_eq!(
            line.with("--listen", ":9001"),
            "isthmus serve a b --name Fra --drives x y --bucket photos --listen :9001"
        );
        assert_eq!(
            line.with_dir(Path::new("a"), Path::new("a/it's")),
            r"isthmus serve 'a/it'\''s' b --name Fra --drives x y --listen=:9000 --bucket photos"
        );
    }
}
