//! The Peer resource: another isthmus site and what it may write here, or an external S3 target.
use super::changes::Changes;
use super::shared::{Bytes, CaRef, CrlRef, Duration, NameRef, Switch, conditions, is_off, off, on, region, yes};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kind of system that a Peer refers to.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub enum PeerType {
    Replicator,
    S3,
}

/// The mutual TLS settings for a peer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct PeerTls {
    /// TLS Secret with the client certificate to present to the peer. Default: the Site's listener certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_secret_ref: Option<NameRef>,
    /// CA bundle that the peer's certificate must chain to. The system's CAs are never used.
    pub ca_ref: CaRef,
    /// Certificate revocation lists. If set, the peer is rejected while a list is missing or past its nextUpdate time.
    /// Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crl_ref: Option<CrlRef>,
    /// Name to send as SNI and to require in the peer's certificate. Default: the endpoint's host.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub server_name: Option<String>,
    /// Accepted SPIFFE IDs. The peer's certificate must have exactly one URI SAN, which must be in this list.
    #[schemars(length(min = 1, max = 4), inner(length(max = 2048)))]
    #[x_kube(validation = Rule::new("self.all(i, i.startsWith('spiffe://'))").message("identities must be spiffe:// URIs"))]
    pub identities: Vec<String>,
}
/// A grant that lets the peer write to local buckets. Writes to buckets without a grant are refused.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Inbound {
    /// Local bucket that the peer may write to, or a pattern that ends in `*`, such as `team-*`. Unique in this list. The
    /// entry with a bucket's name applies, or else the longest pattern. Patterns skip the audit bucket and those of drills.
    #[schemars(
        length(min = 1, max = 63),
        regex(pattern = r"^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$")
    )]
    pub bucket: String,
    /// Limits the grant to keys with this prefix. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub prefix: Option<String>,
    /// IDs of the sites whose versions the peer may send, or `*` for all. List other sites if the peer relays their
    /// versions or resends them in a comparison. Default: only the peer's own siteID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 64),
        inner(length(min = 1, max = 32), regex(pattern = r"^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$"))
    )]
    #[schemars(extend("x-kubernetes-list-type" = "set"))]
    pub origins: Vec<String>,
    /// Accepts deletes: delete markers, their removal, and the permanent deletes that this site can undo. Object Lock still
    /// applies. Default: Enabled.
    #[serde(default = "on")]
    pub deletes: Switch,
    /// Enabled accepts any permanent delete, and lets a peer of release 0.4.0 send them. Sites of this release do not need
    /// it. Default: Disabled.
    #[serde(default = "off", skip_serializing_if = "is_off")]
    pub version_deletes: Switch,
    /// Accepts the bucket's lifecycle, tag and CORS configuration. Policies need a SiteReplication. Default:
    /// Disabled.
    #[serde(default = "off")]
    pub documents: Switch,
}
/// The connection to another site's replicator, which carries traffic in both directions over mutual TLS.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ReplicatorPeer {
    /// Site ID of the peer. A peer that announces a different ID is rejected. Immutable.
    #[serde(rename = "siteID")]
    #[schemars(length(min = 1, max = 32), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("siteID is immutable"))]
    pub site_id: String,
    /// HTTPS URL of the peer's listener, usually its Site's advertisedEndpoint.
    #[schemars(length(max = 2048))]
    #[x_kube(validation = Rule::new("isURL(self) && url(self).getScheme() == 'https'").message("endpoint must be an https URL"))]
    pub endpoint: String,
    /// Mutual TLS settings that authenticate the peer.
    pub tls: PeerTls,
    /// Grants that let the peer write to local buckets. Default: none; the peer may write nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = crate::GRANTS_MAX))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["bucket"]))]
    pub inbound: Vec<Inbound>,
    /// Allows the peer to run failover drills that involve this site. Default: Disabled.
    #[serde(default = "off")]
    pub drills: Switch,
    /// Allows `isthmus replicate` at the peer to create new buckets here, with their inbound grants. An existing bucket
    /// is shared only by a command or resource at this site. Default: Disabled.
    #[serde(default = "off")]
    pub offers: Switch,
    /// Allows the peer to fetch the users, groups and policies that were created here with the CLI, including secret
    /// keys. Default: Disabled.
    #[serde(default = "off")]
    pub give_users: Switch,
    /// Accepts the users, groups and policies that were created at the peer with the CLI. This gives the peer's
    /// administrators full access to this site. Default: Disabled.
    #[serde(default = "off")]
    pub take_users: Switch,
}
/// The S3 implementation of an external target, which decides the API extensions that are used.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema, Default)]
pub enum Dialect {
    #[default]
    Auto,
    #[serde(rename = "AWS")]
    Aws,
    MinIO,
    RustFS,
    Ceph,
}
/// An external S3 target. It only receives data and never writes to this site.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.caRef) || self.endpoint.startsWith('https:')").message("caRef requires an https endpoint"))]
pub struct S3Peer {
    /// HTTP or HTTPS URL of the S3 endpoint.
    #[schemars(length(max = 2048))]
    #[x_kube(validation = Rule::new("isURL(self) && url(self).getScheme() in ['http','https']").message("endpoint must be an http or https URL"))]
    pub endpoint: String,
    /// Region used to sign requests. Default: us-east-1.
    #[serde(default = "region")]
    #[schemars(length(min = 1, max = 63))]
    pub region: String,
    /// Uses path-style requests instead of virtual-hosted style. An endpoint with an IP address always uses path style.
    /// Default: true.
    #[serde(default = "yes")]
    pub path_style: bool,
    /// Secret with the keys accessKeyId and secretAccessKey. Default: the AWS default credential chain (environment,
    /// web identity such as IRSA, instance profile).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_ref: Option<NameRef>,
    /// CA bundle to trust for an HTTPS endpoint. Default: the system's CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_ref: Option<CaRef>,
    /// The S3 implementation at the endpoint, which decides the API extensions that are used. Auto detects it and falls
    /// back to plain S3; status.dialect shows the result. Default: Auto.
    #[serde(default)]
    pub dialect: Dialect,
    /// Health check of the endpoint.
    #[serde(default)]
    pub probe: Probe,
    /// How changes are detected in the buckets that rules name as their source. Default: a scan every 5 minutes, and
    /// MinIO's events if the endpoint has them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<Changes>,
}
/// The health check of an external S3 target.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("duration(self.timeout) < duration(self.interval)").message("timeout must be shorter than interval"))]
pub struct Probe {
    /// Time between probes. Default: 10s.
    #[serde(default = "probe_interval")]
    pub interval: Duration,
    /// Time after which a probe fails. It must be shorter than interval. Default: 3s.
    #[serde(default = "probe_timeout")]
    pub timeout: Duration,
    /// Number of consecutive failed probes after which the Connected condition becomes False. Default: 3.
    #[serde(default = "probe_failures")]
    #[schemars(range(min = 1, max = 20))]
    pub failure_threshold: i32,
}
fn probe_interval() -> Duration {
    Duration("10s".into())
}
fn probe_timeout() -> Duration {
    Duration("3s".into())
}
fn probe_failures() -> i32 {
    3
}
impl Default for Probe {
    fn default() -> Self {
        Self { interval: probe_interval(), timeout: probe_timeout(), failure_threshold: probe_failures() }
    }
}

/// How to reach the peer, and what it may do at this site.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    kind = "Peer",
    namespaced,
    cel,
    derive = "PartialEq",
    doc = "Peer is a replication partner: another isthmus site, with what it may write here, or an external S3 target.",
    status = "PeerStatus",
    category = "isthmus",
    printcolumn(name = "Type", type_ = "string", json_path = ".spec.type"),
    printcolumn(name = "Site", type_ = "string", json_path = ".spec.replicator.siteID"),
    printcolumn(name = "Endpoint", type_ = "string", json_path = ".spec['replicator','s3'].endpoint"),
    printcolumn(
        name = "Connected",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Connected\")].status"
    ),
    printcolumn(name = "RTT", type_ = "string", json_path = ".status.roundTrip"),
    printcolumn(name = "Last-Seen", type_ = "date", json_path = ".status.lastSeenTime"),
    printcolumn(name = "Rules", type_ = "integer", json_path = ".status.attachedRules"),
    printcolumn(name = "Dialect", type_ = "string", json_path = ".status.dialect", priority = "1"),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Connected\")].reason",
        priority = "1"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("self.type == oldSelf.type").message("type is immutable"))]
#[x_kube(validation = Rule::new("(self.type == 'Replicator') == has(self.replicator)").message("replicator must be set if and only if type is Replicator"))]
#[x_kube(validation = Rule::new("(self.type == 'S3') == has(self.s3)").message("s3 must be set if and only if type is S3"))]
pub struct PeerSpec {
    /// Replicator for another isthmus site, or S3 for an external S3 target. Set the matching field, replicator or s3.
    /// Immutable.
    #[serde(rename = "type")]
    pub type_: PeerType,
    /// Settings for type Replicator. Such a peer is pinged every 2 s and counts as down after 4 s without a reply,
    /// or up to 30 s on a very long or congested link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicator: Option<ReplicatorPeer>,
    /// Settings for type S3. Such a peer only receives data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3Peer>,
    /// Maximum bytes per second sent to this peer by all rules together. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<Bytes>,
    /// Pauses sending to and receiving from this peer. Changes wait in the change feed. Default: false.
    #[serde(default)]
    pub suspend: bool,
    /// Maximum number of connections that each replicator keeps open to a peer of type Replicator. Behind a NAT, use at
    /// most a third of the ports that it gives this machine. Default: 257.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 3, max = 257))]
    pub max_connections: Option<i32>,
}
/// Observed state of a Peer.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PeerStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// When the last ping or probe succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen_time: Option<Time>,
    /// Round-trip time of the last ping or probe, such as `23ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip: Option<String>,
    /// The peer's clock minus this site's clock, such as `-120ms`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_skew: Option<String>,
    /// Protocol version negotiated with a peer of type Replicator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol_version: Option<String>,
    /// Dialect in use with a peer of type S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dialect: Option<String>,
    /// URI SAN of the certificate that the peer presented.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub presented_identity: Option<String>,
    /// When the peer's certificate expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate_not_after: Option<Time>,
    /// Number of accepted rules that send to this peer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attached_rules: Option<i32>,
}
