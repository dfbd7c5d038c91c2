//! Loads a site's resources (called documents in the code) from files or Kubernetes, and converts them to plain values.
//!
//! [`kinds`] lists the kinds. [`watch_directory`] and [`watch_kube`] load resources, [`accept`] converts each one, and
//! [`validate`] checks them against each other. Services follow the result, [`Resources`], on a `watch` channel.
//! [`plan`] computes link changes, [`allow`] authorizes peers, and [`check`] validates offline.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod accept;
mod active;
pub mod allow;
pub mod bucket_class;
pub mod cause;
pub mod changes;
pub mod check;
mod claim_id;
pub mod claims;
pub mod days;
pub mod derived;
pub mod doc;
pub mod failover_group;
mod forwarding;
mod guarantees;
mod import;
pub mod index;
pub mod judge;
pub mod kinds;
pub mod link_terms;
pub mod migration;
pub mod paths;
mod pattern;
pub mod plan;
pub mod pull;
pub mod refs;
pub mod request;
pub mod requested;
pub mod resource;
mod resources;
pub mod site_replication;
mod uid;
pub mod validate;
pub mod watch_directory;
pub mod watch_kube;

pub use claim_id::ClaimId;
pub use import::Direction;
pub use isthmus_link::Filter;
pub use resource::peer::Dialect;
pub use resources::{AcceptedSpec, Resources};
pub use storage_core::feed::delivery::Synchronous;

use cause::ProblemCause;
use isthmus_link as link;
use isthmus_report::ProblemReport;
use link_terms::Terms;
use storage_model::version::Origin;

/// The maximum number of versions in flight on one link. At a 200 ms round trip this allows about 20,000 versions per second,
/// or fewer if the stores are slow.
pub const WINDOW_VERSIONS: usize = 4096;
/// Maximum bytes in flight on one link to an external target: 1 Gbit/s at a round trip of 200 ms needs 25 MB.
pub const WINDOW_BYTES: u64 = 32 << 20;
/// The maximum bytes in flight on one link to a peer site. On a lossy link, a version takes several round trips.
const SITE_WINDOW_BYTES: u64 = 128 << 20;

/// The maximum number of ReplicationRules in a directory or namespace. `isthmus replicate` writes one per bucket and peer.
pub const RULES_MAX: usize = 32_000;
/// The maximum number of entries in a Peer's `inbound` list.
pub const GRANTS_MAX: usize = 16_000;

/// A Site: this cluster's identity towards its peers.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteDoc {
    pub name: String,
    /// The site ID, recorded as the origin of every version written here.
    pub site_id: String,
    /// The `host:port` of the store's private API, if the store runs in another process.
    pub api_endpoint: String,
    pub api_server_name: String,
    pub api_secret: String,
    /// The external store that replaces the bundled one. The fields of the private API are empty then.
    pub external: Option<ForeignDoc>,
    /// SPIFFE trust domain of the site's own identity.
    pub trust_domain: String,
    /// The `host:port` to which peers connect.
    pub advertised_endpoint: String,
    /// Secret with tls.crt, tls.key and ca.crt.
    pub tls_secret: String,
    /// Whether all replication to and from this site is paused.
    pub suspend: bool,
    /// The bandwidth limit for all peers together, in bytes per second.
    pub bandwidth: Option<u64>,
    /// The maximum number of versions in flight to all peers together.
    pub transfers_max: Option<usize>,
}

impl SiteDoc {
    /// Checks that the Site suits a process that runs the bundled store.
    pub fn check_bundled(&self) -> Result<(), &'static str> {
        let message = "the Site selects an external store, but this process runs the bundled one; use `isthmus serve --only \
                       replicator` with a configuration that has no `store` section";
        if self.external.is_some() { Err(message) } else { Ok(()) }
    }
}

/// A Peer: another site's replicator.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerDoc {
    pub name: String,
    /// The peer's siteID.
    pub site_id: String,
    /// The peer's address as `host:port`.
    pub endpoint: String,
    /// The server name sent with SNI and expected in the peer's certificate.
    pub server_name: String,
    /// The CA bundle to which the peer's certificate must chain.
    pub ca: FileRef,
    /// The certificate revocation lists, if configured.
    pub crl: Option<FileRef>,
    /// The Secret with the client certificate for this peer, or `None` to use the Site's certificate.
    pub client_secret: Option<String>,
    /// The accepted URI SANs. The peer's certificate must contain exactly one URI, which must be one of these.
    pub identities: Vec<String>,
    /// The peer's write permissions at this site. Anything not listed is denied.
    pub inbound: Vec<Grant>,
    /// Whether the peer may run failover drills against this site.
    pub drills: bool,
    /// Whether `isthmus replicate` at the peer may create new buckets at this site, with permission for the peer to write to
    /// them.
    pub offers: bool,
    /// Whether the peer may fetch the users created with the CLI at this site.
    pub give_users: bool,
    /// Whether users created with the CLI at the peer are valid at this site.
    pub take_users: bool,
    /// Whether replication to and from this peer is paused.
    pub suspend: bool,
    /// The bandwidth limit for all rules to this peer, in bytes per second.
    pub bandwidth: Option<u64>,
    /// The maximum number of connections that each replicator keeps open to this peer.
    pub connections_max: Option<usize>,
}

impl PeerDoc {
    /// Creates a minimal Peer, named after its site, with a CA and no permissions. For tests and simulations.
    pub fn bare(name: &str) -> PeerDoc {
        PeerDoc {
            name: name.into(),
            site_id: name.into(),
            endpoint: format!("{name}:8443"),
            server_name: name.into(),
            ca: FileRef { is_secret: true, name: "ca".into(), key: "ca.crt".into() },
            crl: None,
            client_secret: None,
            identities: Vec::new(),
            inbound: Vec::new(),
            drills: false,
            offers: false,
            give_users: false,
            take_users: false,
            suspend: false,
            bandwidth: None,
            connections_max: None,
        }
    }
}

/// A Peer that is an external S3 store: a destination, or the source of an import.
#[derive(Clone, Debug, PartialEq)]
pub struct ForeignDoc {
    pub name: String,
    /// An http or https URL.
    pub endpoint: String,
    /// Region of request signatures.
    pub region: String,
    /// Whether the bucket is named in the path; otherwise in the host name.
    pub path_style: bool,
    /// The Secret with accessKeyId and secretAccessKey, or `None` to use the AWS SDK's default credential chain.
    pub credentials_secret: Option<String>,
    /// The CA bundle for the target's certificate, or `None` to use the system's CAs.
    pub ca: Option<FileRef>,
    /// The S3 extensions that the target supports. `Auto` detects them.
    pub dialect: Dialect,
    /// The interval between health checks.
    pub probe_interval_millis: u64,
    /// The timeout of one health check.
    pub probe_timeout_millis: u64,
    /// The number of consecutive failed health checks after which the target counts as down.
    pub probe_failures: u32,
    /// How changes are detected in the buckets that rules import.
    pub changes: changes::ChangesDoc,
    /// Whether replication to this target is paused.
    pub suspend: bool,
    /// The bandwidth limit for all rules to this target, in bytes per second.
    pub bandwidth: Option<u64>,
}

/// A StoreUser resource: an S3 user of the local store.
#[derive(Clone, Debug, PartialEq)]
pub struct StoreUserDoc {
    pub name: String,
    /// The Secrets that hold the user's access keys, each with an optional expiry time in Unix milliseconds.
    pub keys: Vec<(String, Option<u64>)>,
    /// The names of the policies attached to the user.
    pub policies: Vec<String>,
    /// The names of the user's groups.
    pub groups: Vec<String>,
    /// The user's inline policy.
    pub policy: Option<serde_json::Value>,
    pub disabled: bool,
}

/// The Peer resource at a link's destination: another site or an external S3 target.
#[derive(Clone, Debug, PartialEq)]
pub enum FarDoc {
    Site(PeerDoc),
    S3(ForeignDoc),
}

impl FarDoc {
    /// Name of the Peer resource.
    pub fn name(&self) -> &str {
        match self {
            FarDoc::Site(peer) => &peer.name,
            FarDoc::S3(target) => &target.name,
        }
    }
    /// Returns the peer's siteID or, for an external S3 target, its endpoint, which can never be mistaken for a siteID.
    pub fn site_id(&self) -> String {
        match self {
            FarDoc::Site(peer) => peer.site_id.clone(),
            FarDoc::S3(target) => format!("s3:{}", target.endpoint),
        }
    }
    /// Whether the Peer resource has `suspend` set.
    pub fn is_suspended(&self) -> bool {
        match self {
            FarDoc::Site(peer) => peer.suspend,
            FarDoc::S3(target) => target.suspend,
        }
    }
}

/// A key of a Secret or ConfigMap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileRef {
    pub is_secret: bool,
    pub name: String,
    pub key: String,
}

/// An inbound grant: a peer's write permissions for one local bucket, or for all that match a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// A bucket name, or the beginning of one followed by `*`.
    pub bucket: String,
    /// The key prefix that the peer may write to. Empty allows all keys.
    pub prefix: String,
    /// The sites whose versions the peer may send. Empty allows only its own, and `*` allows all.
    pub origins: Vec<String>,
    /// Whether the peer may send delete markers, and the permanent deletes that this site can undo.
    pub deletes: bool,
    /// Whether the peer may send any permanent delete. A peer of release 0.4.0 sends none without this.
    pub version_deletes: bool,
    pub documents: bool,
}

/// A ReplicationRule.
#[derive(Clone, Debug, PartialEq)]
pub struct Rule {
    /// The resource's UID. In a rules directory this is a hash of siteID, kind, namespace and name.
    pub uid: String,
    pub name: String,
    /// The name of the Site to which the rule belongs.
    pub site: String,
    pub bucket: String,
    pub active_active: bool,
    pub priority: u32,
    pub filter: Filter,
    pub direction: Direction,
    /// The remote end of each link. An import has exactly one, which is its source.
    pub destinations: Vec<Destination>,
    pub replicate: Replicate,
    /// Whether the rule also relays versions written at other sites, except those that the destination itself wrote.
    pub forward_all: bool,
    /// Whether `forward_all` is undecided, because the resource omits `forward`. Its default depends on the other resources,
    /// so `rule/forwarding.rs` decides it when the rule becomes active.
    pub awaits_default_forward: bool,
    /// Whether a GET may be answered from a peer.
    pub read_from_peers: bool,
    /// Whether the rule has bulk priority and yields bandwidth to interactive rules.
    pub is_bulk: bool,
    /// Whether the rule asks for commit order even where a link would not have it by default. See [`Rule::orders`].
    pub commit_order: bool,
    /// Whether the rule gives up commit order on purpose.
    pub is_per_key: bool,
    /// The links send no permanent deletes from before this time, in Unix milliseconds. `replicator/state/upgrade.rs` sets it.
    pub deletes_since: u64,
    /// The rule's `brakeRelease`. It only tells whether a brake that an earlier release left engaged had been released.
    pub brake_release: u64,
    /// The bandwidth limit for all of the rule's destinations, in bytes per second.
    pub bandwidth: Option<u64>,
    /// The recovery point objective: the maximum acceptable lag, in milliseconds.
    pub rpo_millis: Option<u64>,
    /// The siteID of the site that decides the conditional writes under the rule's prefix.
    pub deciding_site: Option<String>,
    /// Whether the rule gives up exclusive conditional writes on purpose, so that they never need another site.
    pub decides_locally: bool,
    /// The settings that make writes wait for the rule's destinations.
    pub synchronous: Option<Synchronous>,
    /// The SSE-KMS key that encrypts new replicas.
    pub kms_key: Option<String>,
    /// The recovery window that the rule gives its bucket, such as `30d`. `inherit` gives it none.
    pub recovery_window: Option<String>,
    pub suspend: bool,
    /// The rule's generation, which increases with each change of the spec. For a rules directory, counting starts when the
    /// journal is created.
    pub generation: u64,
}

/// One peer a rule sends to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    /// Name of the Peer.
    pub peer: String,
    /// The bucket name at the peer.
    pub bucket: String,
    /// The bandwidth limit for this rule and peer, in bytes per second.
    pub bandwidth: Option<u64>,
    pub suspend: bool,
    /// What the link gets by default. It is empty until [`link_terms::apply`] has decided.
    pub terms: Terms,
}

impl Destination {
    /// Returns a destination without options.
    pub fn new(peer: &str, bucket: &str) -> Destination {
        Destination {
            peer: peer.into(),
            bucket: bucket.into(),
            bandwidth: None,
            suspend: false,
            terms: Terms::default(),
        }
    }
}

/// Which parts of an object are replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Replicate {
    pub delete_markers: bool,
    /// Whether permanent deletes go even to a destination that cannot undo them. See [`Rule::sends_deletes`].
    pub version_deletes: bool,
    pub tags: bool,
    pub object_lock: bool,
    pub existing_objects: bool,
    pub bucket_documents: bool,
}

/// What is wrong with a resource. It becomes a [`Problem`] once the resource is named.
pub struct Objection {
    pub field: String,
    pub cause: ProblemCause,
    pub message: String,
}

fn objection(field: &str, cause: ProblemCause, message: String) -> Objection {
    Objection { field: field.into(), cause, message }
}

/// A validation problem in one resource. Other resources stay active.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The resource as `kind/namespace/name`, or the file name if no resource could be parsed.
    pub document: String,
    /// The location as `file:line`, with the field if one applies.
    pub place: String,
    pub cause: ProblemCause,
    /// A message that describes the problem and how to fix it.
    pub message: String,
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}: {}: {}: {}", self.place, self.document, self.cause.word(), self.message)
    }
}

impl From<&Problem> for ProblemReport {
    fn from(problem: &Problem) -> Self {
        let Problem { document, place, cause, message } = problem.clone();
        ProblemReport { document, place, reason: cause.word().into(), message }
    }
}

/// Returns the settings of the link from `rule` to `destination`.
///
/// Limits that several links share (those of the rule, the peer and the site) are not included: `replicator/outbound/send/limits.rs`
/// enforces them. A link of a bulk rule may have only a quarter as much in flight (to a site, half the bytes), which leaves bandwidth for interactive
/// links to the same peer.
///
/// `yields_to` is left empty: it depends on other rules (`plan.rs`).
pub fn link_settings(rule: &Rule, destination: &Destination, site: &SiteDoc, far: &FarDoc) -> link::Settings {
    let share = if rule.is_bulk { 4 } else { 1 };
    let (versions_max, window_bytes) = if rule.is_import() { import::WINDOW } else { (WINDOW_VERSIONS, WINDOW_BYTES) };
    let window_versions = site.transfers_max.map_or(versions_max, |max| max.clamp(1, versions_max));
    let deletes_since = rule.sends_deletes(destination).then_some(rule.deletes_since);
    link::Settings {
        prefix: rule.filter.prefix.clone(),
        tags: rule.filter.tags.clone(),
        own_origin: Origin::new(&site.site_id),
        forward_all: rule.forward_all,
        peer_origin: Origin::new(&far.site_id()),
        delete_markers: rule.replicate.delete_markers,
        version_deletes: deletes_since == Some(0),
        deletes_since: deletes_since.filter(|since| *since > 0),
        destroys_deleted: destination.terms.destroys_deleted,
        object_tags: rule.replicate.tags,
        object_lock: rule.replicate.object_lock,
        yields_to: Vec::new(),
        existing_objects: rule.replicate.existing_objects,
        commit_order: rule.orders(destination),
        by_arrival: matches!(far, FarDoc::S3(_)) && !rule.is_import(),
        bandwidth: destination.bandwidth,
        window_versions: (window_versions / share).max(1),
        window_bytes: match far {
            FarDoc::Site(_) => SITE_WINDOW_BYTES / share.min(2) as u64,
            FarDoc::S3(_) => window_bytes / share as u64,
        },
        suspend: site.suspend || far.is_suspended() || rule.suspend || destination.suspend,
    }
}
