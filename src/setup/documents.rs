//! The text of the documents that the program writes for people: Site, Peer and ReplicationRule. Pure.
use serde_json::json;

const HEAD: &str = "apiVersion: replication.isthmus.dev/v1alpha1\nkind: ";

/// A name as a YAML string. It is quoted if any YAML version could read it as something else, such as `123`, `1e3` or `no`.
pub fn scalar(name: &str) -> String {
    const KEYWORDS: [&str; 12] =
        ["y", "n", "yes", "no", "on", "off", "true", "false", "null", "nan", "inf", "infinity"];
    let is_plain = name.starts_with(|c: char| c.is_ascii_lowercase())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'.')
        && !KEYWORDS.contains(&name);
    if is_plain { name.into() } else { json!(name).to_string() }
}

/// The trust domain of a site with a CA of its own. It is a DNS name in its certificate too: so peers recognise the site
/// at whatever address they reach it by.
pub fn trust_domain(site: &str) -> String {
    format!("{site}.isthmus.internal")
}

/// URL of a peer listener.
pub fn endpoint(host: &str, port: u16) -> String {
    if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") }
}

/// The Site document of a site whose store is in the same process.
pub fn site(name: &str, trust_domain: &str, endpoint: &str) -> String {
    format!(
        "{HEAD}Site
metadata: {{name: {name}}}
spec:
  siteID: {name}   # in every version that is written here; never changes
  trustDomain: {trust_domain}
  listener:
    advertisedEndpoint: {endpoint}   # where other sites reach this one
    tlsSecretRef: {{name: own-tls}}
  store:
    apiEndpoint: https://127.0.0.1:9001   # used only where the store is a process of its own
    apiTlsSecretRef: {{name: own-tls}}
",
        name = scalar(name),
        trust_domain = scalar(trust_domain),
        endpoint = json!(endpoint),
    )
}

/// A site that is to become a peer.
pub struct Peer<'a> {
    /// Its siteID, which names the document too.
    pub site: &'a str,
    /// `host:port` of its peer listener.
    pub endpoint: &'a str,
    /// A name in its certificate.
    pub server_name: &'a str,
    /// The URI in its certificate.
    pub identity: &'a str,
    /// Name of the Secret with its CA.
    pub secret: &'a str,
}

/// The Peer document of a site that joined: it may offer buckets, and write into none yet.
pub fn peer(peer: &Peer<'_>) -> String {
    let Peer { site, endpoint, server_name, identity, secret } = peer;
    format!(
        "{HEAD}Peer
metadata: {{name: {name}}}
spec:
  type: Replicator
  replicator:
    siteID: {name}
    endpoint: {endpoint}
    tls:
      caRef: {{kind: Secret, name: {secret}}}
      serverName: {server_name}
      identities: [{identity}]
    offers: Enabled   # `isthmus replicate` at {site} may create new buckets here
    inbound: []   # what {site} may write here
",
        endpoint = json!(format!("https://{endpoint}")),
        name = scalar(site),
        server_name = json!(server_name),
        identity = json!(identity),
    )
}

/// A rule that sends a bucket to a peer; `both`: the peer writes into it too.
pub fn rule(name: &str, site: &str, bucket: &str, peer: &str, both: bool) -> String {
    let mode = if both { "ActiveActive" } else { "OneWay" };
    format!(
        "{HEAD}ReplicationRule
metadata: {{name: {name}}}
spec:
  siteRef: {{name: {site}}}
  bucket: {bucket}
  mode: {mode}
  destinations:
    - {{peer: {peer}}}
",
        name = scalar(name),
        site = scalar(site),
        peer = scalar(peer),
        bucket = json!(bucket),
    )
}
