//! The route table of the admin socket and the admin API: the method, path and response type of each operation.
//!
//! The servers and their clients name these constants instead of paths. `setup/requests.rs` declares the operations that
//! answer with its own types, and `api/routes.rs` says who may call each one over the network.
mod response;

pub use response::RouteGroup;

use axum::Router;
use axum::handler::Handler;
use hyper::Method;
use isthmus_drill::report::Report;
use isthmus_report::answer::{ConflictReport, Explained, ReleaseReport, RetryReport, RowReport, VersionRow};
use isthmus_report::contents::ContentsReport;
use isthmus_report::coverage::Coverage;
use isthmus_report::deletes::DeleteHistory;
use isthmus_report::erasure::ErasureReport;
use isthmus_report::failover::{GroupReport, LateWrites};
use isthmus_report::guarantee::MovedRole;
use isthmus_report::history::{KeptVersions, PastFolder, Timeline};
use isthmus_report::lock::LockPage;
use isthmus_report::lost::LostReport;
use isthmus_report::migration::MigrationReport;
use isthmus_report::recoverable::RemovalStep;
use isthmus_report::requests::RequestRate;
use isthmus_report::resources::{LagHistory, ResourceReport, RuleOutcome};
use isthmus_report::restore::{PlannedKeys, RestoreReport};
use isthmus_report::site_replication::SiteReplicationReport;
use isthmus_report::sites::SitesReport;
use isthmus_report::software::SoftwareReport;
use isthmus_report::teams::TeamsReport;
use isthmus_report::transport::TransportReport;
use isthmus_report::{
    ConsumerReport, DroppedConsumer, LinkReport, SiteReport, StoreReport, VerifyReport, WorkersReport,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use storage_api::PoolList;
use storage_object::LifecycleAnswer;
use storage_object::locations::Locations;
use storage_s3::admin::Decision;
use storage_s3::admin::watch::WatchedRequest;
use storage_services::account::{AccountAnswer, AccountList, ListedKey, NewKey, Secret};

/// One method of one path, which answers with a `T` as JSON.
#[derive(Clone)]
pub struct Operation<T> {
    pub method: Method,
    pub path: &'static str,
    response: PhantomData<fn() -> T>,
}

impl<T> Operation<T> {
    pub const fn new(method: Method, path: &'static str) -> Self {
        Operation { method, path, response: PhantomData }
    }

    /// Returns the operation with a response of plain JSON, for a caller that only passes it on.
    pub fn untyped(self) -> Operation<Value> {
        Operation::new(self.method, self.path)
    }
}

/// Adds operations to the router of the admin socket.
pub trait Serve<S> {
    fn serve<T, Extractors: 'static>(self, operation: Operation<T>, handler: impl Handler<Extractors, S>) -> Self;
}

impl<S: Clone + Send + Sync + 'static> Serve<S> for Router<S> {
    fn serve<T, Extractors: 'static>(self, operation: Operation<T>, handler: impl Handler<Extractors, S>) -> Self {
        let method = operation.method.try_into().expect("the table has only standard methods");
        self.route(operation.path, axum::routing::on(method, handler))
    }
}

/// Declares an [`Operation`] for each row.
macro_rules! declare {
    ($($name:ident: $method:ident $path:literal => $response:ty;)+) => {
        $(pub const $name: Operation<$response> = Operation::new(hyper::Method::$method, $path);)+
    };
}
pub(crate) use declare;

declare! {
    GET_OPEN_API: GET "/openapi.json" => Value;
    GET_STORE: GET "/store" => StoreReport;
    GET_LOCATIONS: GET "/locations" => Locations;
    GET_REQUEST_HISTORY: GET "/request-history" => storage_s3::admin::history::RequestHistory;
    TRACE_REQUESTS: GET "/trace" => TraceEvent;
    LIST_ACCOUNTS: GET "/accounts" => AccountList;
    CHANGE_ACCOUNTS: POST "/accounts" => AccountAnswer;
    LIST_KEYS: GET "/keys" => UserKeys;
    ADD_KEY: POST "/keys" => AccountAnswer;
    ADD_VIEW_KEY: POST "/keys/view" => ViewKey;
    CHANGE_KEY: POST "/keys/settings" => AccountAnswer;
    REVOKE_KEY: POST "/keys/revoke" => Vec<String>;
    CHECK_ACCESS: POST "/access-check" => Decision;
    GET_QUOTA: GET "/quota" => BucketQuota;
    SET_QUOTA: PUT "/quota" => BucketQuota;
    RESOLVE_BUCKET: POST "/buckets/resolve" => ResolvedBucket;
    FREE_BUCKET: POST "/buckets/free" => RemovalStep;
    ERASE_OBJECTS: POST "/objects/erase" => RemovalStep;
    START_ERASURE: POST "/erasures" => ErasureReport;
    LIST_ERASURES: GET "/erasures" => Vec<ErasureReport>;
    END_ERASURE_WAIT: POST "/erasures/end-wait" => usize;
    ASSIGN_BUCKET: POST "/buckets/assign" => BucketTeam;
    UNASSIGN_BUCKET: POST "/buckets/unassign" => BucketTeam;
    LIST_POOLS: GET "/pools" => PoolList;
    DRAIN_POOL: POST "/pools/drain" => PoolList;
    CANCEL_DRAIN: POST "/pools/cancel" => PoolList;
    REMOVE_POOL: POST "/pools/remove" => PoolList;
    GET_STATUS: GET "/status" => SiteReport;
    GET_SOFTWARE: GET "/software" => SoftwareReport;
    GET_SITE_REPLICATION: GET "/site-replication" => SiteReplicationReport;
    GET_TEAMS: GET "/teams" => TeamsReport;
    GET_TRANSPORT: GET "/transport" => Vec<TransportReport>;
    GET_SITES: GET "/sites" => SitesReport;
    GET_ENDPOINTS: GET "/endpoints" => isthmus_report::endpoints::EndpointsReport;
    GET_LAG_HISTORY: GET "/lag-history" => Vec<LagHistory>;
    LIST_RESOURCES: GET "/resources" => Vec<ResourceReport>;
    LIST_MIGRATIONS: GET "/migrations" => Vec<MigrationReport>;
    GET_MIGRATION_COVERAGE: GET "/migrations/coverage" => Vec<Coverage>;
    LIST_EXTERNAL_REQUESTS: GET "/external-requests" => Vec<RequestRate>;
    LIST_CONSUMERS: GET "/consumers" => Vec<ConsumerReport>;
    EXPLAIN_OBJECT: GET "/explain" => Explained;
    LIST_FAILED_VERSIONS: GET "/rows" => Vec<RowReport>;
    LIST_CONFLICTS: GET "/conflicts" => Vec<ConflictReport>;
    LIST_VERSION_STATES: GET "/versions" => Vec<VersionRow>;
    LIST_LOST_VERSIONS: GET "/lost" => LostReport;
    LIST_LOCKS: GET "/locks" => LockPage;
    PREVIEW_LIFECYCLE: POST "/lifecycle" => LifecycleAnswer;
    GET_VERIFICATION: GET "/verify" => VerifyReport;
    LIST_WORKERS: GET "/workers" => WorkersReport;
    SUSPEND_REPLICATION: POST "/suspend" => Vec<LinkReport>;
    RESUME_REPLICATION: POST "/resume" => Vec<LinkReport>;
    RETRY_VERSIONS: POST "/retry" => RetryReport;
    SKIP_VERSIONS: POST "/skip" => RetryReport;
    MEASURE_TRANSPORT: POST "/transport" => TransportReport;
    START_VERIFICATION: POST "/verify" => VerifyReport;
    START_RECOVERY: POST "/recovery" => ContentsReport;
    GET_RECOVERY: GET "/recovery" => ContentsReport;
    GET_TIMELINE: GET "/history/timeline" => Timeline;
    LIST_PAST_FOLDER: GET "/history/folder" => PastFolder;
    LIST_KEPT_VERSIONS: GET "/history/kept" => KeptVersions;
    LIST_DELETES: GET "/history/deletes" => DeleteHistory;
    LIST_DELETED_BUCKETS: GET "/deleted-buckets" => Vec<String>;
    START_RESTORE: POST "/restores" => RestoreReport;
    LIST_RESTORES: GET "/restores" => Vec<RestoreReport>;
    LIST_PLANNED_KEYS: GET "/restores/keys" => PlannedKeys;
    CANCEL_RESTORES: DELETE "/restores" => usize;
    RELEASE_DELETES: POST "/release" => ReleaseReport;
    DROP_CONSUMER: POST "/consumers/drop" => DroppedConsumer;
    CREATE_RULE: POST "/rules" => RuleOutcome;
    DELETE_RULE: DELETE "/rules" => Vec<String>;
    CHANGE_RULE: POST "/rules/settings" => String;
    CHANGE_PEER: POST "/peers/settings" => String;
    MOVE_DECIDING_SITE: POST "/deciding-site" => Vec<MovedRole>;
    LIST_FAILOVER_GROUPS: GET "/failover" => Vec<GroupReport>;
    ALLOW_FAILOVER: POST "/failover/group" => String;
    DENY_FAILOVER: DELETE "/failover/group" => String;
    START_SWITCH: POST "/failover/switch" => u64;
    CONFIRM_ROLE: POST "/failover/confirm" => GroupReport;
    FORCE_FAILOVER: POST "/failover/force" => GroupReport;
    LIST_LATE_WRITES: GET "/failover/late-writes" => LateWrites;
    ACCEPT_LATE_WRITES: POST "/failover/late-writes" => LateWrites;
    REVIEW_LATE_WRITES: POST "/failover/late-writes/review" => LateWrites;
    LIST_DRILLS: GET "/drills" => Vec<Report>;
    GET_DRILL: GET "/drill" => Report;
    START_DRILL: POST "/drill" => Report;
    START_SITE_DRILL: POST "/drill/site" => Report;
    REPORT_DRILL_CLIENT: POST "/drill/client" => Report;
    ABORT_DRILL: POST "/drill/abort" => String;
}

/// One line in a stream of S3 requests. Empty lines keep the connection open.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum TraceEvent {
    /// The stream has the requests that arrive from now on.
    Started,
    Request(WatchedRequest),
    /// Requests are missing here, because they were read too slowly. After a lost connection, their number is absent.
    Missed {
        requests: Option<u64>,
    },
    /// An event of a later release.
    #[serde(other)]
    Other,
}

/// A bucket whose conflict with another site was resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResolvedBucket {
    pub bucket: String,
    /// The peer with whose bucket it was merged. It is absent if the bucket's deletion was undone.
    pub merged_with: Option<String>,
    /// Whether the buckets merge only when the refused `isthmus replicate` is repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_replicate: bool,
}

/// The team to which a bucket belongs. The class and the namespace are absent for an ordinary bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BucketTeam {
    pub bucket: String,
    pub class: Option<String>,
    pub namespace: Option<String>,
}

/// The quota of a bucket. An absent limit means no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BucketQuota {
    /// The maximum total size of all versions and open uploads.
    pub bytes: Option<u64>,
    /// The maximum number of versions, not counting delete markers.
    pub objects: Option<u64>,
    /// Where the quota is declared, if it can only be changed there. It is ignored in requests.
    pub declared_in: Option<String>,
}

/// The settings of a new access key, or the changes to one. An absent field stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct KeySettings {
    /// A label for people. It need not be unique.
    pub name: Option<String>,
    /// What the key is for.
    pub description: Option<String>,
    /// A policy document that must allow each request, in addition to the user's policies.
    pub policy: Option<Value>,
    /// Whether the key gets all of its user's permissions again.
    pub remove_policy: bool,
    /// When the key expires, in Unix milliseconds.
    pub ends_millis: Option<u64>,
    /// Whether the key no longer expires.
    pub remove_expiry: bool,
    /// The secret key. A new key gets a random one by default.
    pub secret_key: Option<Secret>,
}

/// A new key that reads a bucket as it was.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ViewKey {
    pub key: NewKey,
    /// The time that the key reads, in Unix milliseconds.
    pub at: u64,
    /// Whether the key's user was created for it.
    pub is_new_user: bool,
}

/// The access keys of one user, without their secrets.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UserKeys {
    pub user: String,
    /// Where the user is defined, unless it was created with a command.
    pub declared_in: Option<String>,
    pub keys: Vec<ListedKey>,
    /// The documents of the keys' policies, by name.
    pub policies: BTreeMap<String, Value>,
    /// Whether the caller may create keys for this user.
    pub may_create: bool,
    /// Whether the caller may change keys of this user. Single keys can still be protected.
    pub may_change: bool,
    /// Whether the caller may remove keys of this user. Single keys can still be protected.
    pub may_remove: bool,
}
