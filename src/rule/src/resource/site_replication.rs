//! The SiteReplication resource, which replicates present and future buckets, their settings and the accounts.
use super::replication_rule::{Brake, Ordering, TransferClass};
use super::shared::{Bytes, Duration, NameRef, Switch, conditions, is_obsolete, is_off, off, on};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most peers of one SiteReplication.
pub const PEERS_MAX: usize = 32;
/// The most removed sites that a SiteReplication remembers.
pub const REMOVED_MAX: usize = 256;

/// Whether this site sends to a peer, receives from it, or both.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema, Default)]
pub enum PeerDirection {
    #[default]
    Both,
    Send,
    Receive,
}

/// A site that this one replicates with.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(!deny_unknown_fields)]
pub struct SitePeer {
    /// Name of a Peer of type Replicator. A Peer can be in only one SiteReplication of a Site.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Whether this site sends to the peer, receives from it, or both. Default: Both.
    #[serde(default)]
    pub direction: PeerDirection,
}

/// Selects buckets by name.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(default)]
pub struct Buckets {
    /// Names of buckets, or patterns that end in `*`, such as `team-*`. Default: `*`.
    #[schemars(
        length(min = 1, max = 256),
        inner(length(min = 1, max = 63), regex(pattern = r"^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$"))
    )]
    pub include: Vec<String>,
    /// Names and patterns of buckets to leave out, even if they are included. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 256),
        inner(length(min = 1, max = 63), regex(pattern = r"^([a-z0-9][a-z0-9.-]+[a-z0-9]|([a-z0-9][a-z0-9.-]*)?\*)$"))
    )]
    pub exclude: Vec<String>,
}

impl Default for Buckets {
    fn default() -> Self {
        Buckets { include: vec!["*".into()], exclude: Vec::new() }
    }
}

/// The kinds of deletes to replicate.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("!has(self.versionDeletes) || self.versionDeletes == 'Disabled' || self.deleteMarkers == 'Enabled'").message("versionDeletes requires deleteMarkers to be Enabled"))]
pub struct Deletes {
    /// Sends deletes: delete markers, their removal, and permanent deletes. Default: Enabled.
    #[serde(default = "on")]
    pub delete_markers: Switch,
    /// Enabled also exchanges permanent deletes with a site of release 0.4.0 that cannot undo them. No effect otherwise.
    /// Default: Disabled.
    #[serde(default = "off", skip_serializing_if = "is_off")]
    pub version_deletes: Switch,
}

impl Default for Deletes {
    fn default() -> Self {
        Deletes { delete_markers: on(), version_deletes: off() }
    }
}

/// The options of the rule for each bucket and peer.
#[derive(KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct Template {
    /// The kinds of deletes to replicate.
    #[serde(default)]
    pub replicate: Deletes,
    /// Proxies a GET to the peers if the object has not arrived here yet. Default: Disabled.
    #[serde(default = "off")]
    pub read_from_peers: Switch,
    /// Priority of the transfers when bandwidth is limited. Default: Interactive.
    #[serde(default)]
    pub transfer_class: TransferClass,
    /// With CommitOrder, a client that sees a write at a peer also sees every write that was acknowledged before it began.
    /// PerKey or None preserves order only within each key. A resource without peers sets the default for all rules of its
    /// buckets, and replaces other templates for those that it lists by name. Default: CommitOrder between bundled stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ordering: Option<Ordering>,
    /// Changes where the conditional writes (If-Match, If-None-Match) of two-way buckets are decided. Default: one site is chosen
    /// automatically for each bucket and decides for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conditional_writes: Option<Exclusivity>,
    /// No effect; remove it.
    #[serde(default, skip_serializing_if = "is_obsolete")]
    pub brake: Brake,
    /// No effect; remove it.
    #[serde(default, skip_serializing_if = "is_obsolete")]
    pub hold_recoverable_deletes: Option<bool>,
    /// Maximum bytes per second for each bucket and peer. The Peer and the Site have limits for all buckets together.
    /// Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bandwidth_limit: Option<Bytes>,
    /// Maximum acceptable replication lag, from 1s to 24h. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[x_kube(validation = Rule::new("duration(self) >= duration('1s') && duration(self) <= duration('24h')").message("recoveryPointObjective must be between 1s and 24h"))]
    pub recovery_point_objective: Option<Duration>,
}

impl Default for Template {
    fn default() -> Self {
        Template {
            replicate: Deletes::default(),
            read_from_peers: off(),
            transfer_class: TransferClass::default(),
            ordering: None,
            conditional_writes: None,
            brake: Brake::default(),
            hold_recoverable_deletes: None,
            bandwidth_limit: None,
            recovery_point_objective: None,
        }
    }
}

/// Which conditional writes exclude each other.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub struct Exclusivity {
    /// With WithinSite, this site decides for itself. Its conditional writes then never need another site, and two sites can grant
    /// the same lock. Default: AcrossSites.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusive: Option<super::replication_rule::Exclusive>,
}

/// The settings of single buckets.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketOverrides {
    /// The buckets' recovery window, such as `7d`. Their peers follow it if they have no length of their own for them. `none`
    /// ends the window of buckets that are not replicated. Default: that of their rules, their class or the site.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^([1-9][0-9]{0,4}d|none)$"))]
    pub recovery_window: Option<String>,
    /// Keeps old versions as PutBucketVersioning does: at every site, and also after this field is removed. No window expires
    /// them, but the buckets' own lifecycle rules still do. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_versions: bool,
}

/// The peers, and what this site agrees to share with them.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "replication.isthmus.dev",
    version = "v1alpha1",
    kind = "SiteReplication",
    namespaced,
    derive = "PartialEq",
    doc = "SiteReplication replicates present and future buckets, their settings and the accounts. Each peer needs one too.",
    status = "SiteReplicationStatus",
    category = "isthmus",
    printcolumn(name = "Peers", type_ = "string", json_path = ".status.peersReady"),
    printcolumn(name = "History", type_ = "string", json_path = ".spec.historyWindow"),
    printcolumn(name = "Recovery", type_ = "string", json_path = ".spec.recoveryWindow"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct SiteReplicationSpec {
    /// The local Site.
    pub site_ref: NameRef,
    /// The sites to replicate with. Only what both sites allow is replicated. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = PEERS_MAX))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["name"]))]
    pub peers: Vec<SitePeer>,
    /// The buckets to replicate. A ReplicationRule for the same bucket and peer takes precedence.
    #[serde(default)]
    pub buckets: Buckets,
    /// Shares the buckets' settings, including their policies. This lets the peers' administrators decide who may access
    /// those buckets here. Deny statements, public access blocks and expiry rules follow without it. Default: Disabled.
    #[serde(default = "off")]
    pub settings: Switch,
    /// Shares users, groups, policies and keys. This gives the peers' administrators full access to this site. Default:
    /// Disabled.
    #[serde(default = "off")]
    pub accounts: Switch,
    /// Lets the peers with direction Both introduce further sites, which are added to peers. A resource that Git or
    /// another tool manages is never changed; its status says what to add. Default: Disabled.
    #[serde(default = "off")]
    pub introductions: Switch,
    /// IDs of former members, which are not introduced again. Default: none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = REMOVED_MAX),
        inner(length(min = 1, max = 32), regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))
    )]
    pub removed_sites: Vec<String>,
    /// How many days this site keeps a version after it was overwritten or deleted, such as `30d`. It does not apply to a
    /// bucket for which anybody has asked for versioning, or that has its own rule for noncurrent versions. Default: the
    /// recovery window.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}d$"))]
    pub history_window: Option<String>,
    /// How many days this site can restore whatever was overwritten, deleted or expired in the selected buckets, such as
    /// `30d`, also without peers.
    /// Unless anybody has asked for versioning, versions expire that long after they become noncurrent, except for those
    /// that already were. Default: 30 days for a replicated bucket, or no time limit if this site only receives it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 6), regex(pattern = r"^[1-9][0-9]{0,4}d$"))]
    pub recovery_window: Option<String>,
    /// Settings that replace those of every other resource for the buckets in buckets.include. The resource must list those
    /// buckets by name, and have no peers. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overrides: Option<BucketOverrides>,
    /// The options of the rule for each bucket and peer.
    #[serde(default)]
    pub template: Template,
    /// Pauses the sending of objects, and the exchange of buckets, settings and accounts. Default: false.
    #[serde(default)]
    pub suspend: bool,
}

impl SiteReplicationSpec {
    /// Whether the peers may introduce further sites.
    pub fn introduces(&self) -> bool {
        self.introductions == Switch::Enabled
    }
}

/// Observed state of a SiteReplication.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Default, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SiteReplicationStatus {
    /// The metadata.generation that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions")]
    pub conditions: Vec<Condition>,
    /// Peers with which replication works, out of all peers, such as `1/2`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peers_ready: String,
    /// Status of each peer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<SitePeerStatus>,
}

/// Observed state of the replication with one peer.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SitePeerStatus {
    /// Name of the Peer.
    pub name: String,
    /// Replicating, or the reason code of the first problem.
    pub reason: String,
    /// The problem and its remedy.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}
