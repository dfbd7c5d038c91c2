//! The table of all operations of the admin API. A route of the admin socket is reachable over the network only through it.
use super::accounts;
use super::input::JoinRequest;
use super::quota::BucketQuota;
use super::redact::INSPECT_OBJECTS;
use super::route::{Handler, Route};
use super::warnings::AnswerWithWarnings;
use crate::drill::report::Report;
use crate::drill::{Direction, Type};
use crate::joining::access::PeerAccess;
use crate::joining::migrate::{Change, Changed};
use crate::joining::readiness::Readiness;
use crate::joining::requests::{Invited, Joined, LeaveReport, Replicated};
use crate::joining::verdict::ReadBack;
use crate::report::answer::{
    ConflictReport, DeleteReport, Explained, ReleaseReport, RetryReport, RowReport, VersionRow,
};
use crate::report::coverage::Coverage;
use crate::report::guarantee::{MovedRole, RoleMove};
use crate::report::lock::LockPage;
use crate::report::lost::LostReport;
use crate::report::migration::MigrationReport;
use crate::report::requests::RequestRate;
use crate::report::resources::{LagHistory, ResourceReport, RuleOutcome, RuleRequest};
use crate::report::software::SoftwareReport;
use crate::report::transport::TransportReport;
use crate::report::{
    ConsumerReport, DroppedConsumer, LinkReport, SiteReport, StoreReport, VerifyReport, WorkersReport,
};
use hyper::Method;
use serde_json::Value;
use std::sync::LazyLock;
use storage_engine::account::{AccountList, AccountRequest};
use storage_engine::api::{PoolList, PoolRequest};
use storage_engine::object::locations::Locations;
use storage_engine::object::{LifecycleAnswer, LifecycleQuestion};
use storage_engine::s3::admin::{AccessQuestion, Decision};

const INFO: &[&str] = &["admin:ServerInfo"];
const INSPECT: &[&str] = &[INSPECT_OBJECTS];
const DECOMMISSION: &[&str] = &["admin:Decommission"];
const CONTROL: &[&str] = &["admin:ControlReplication"];
const CONFIGURE: &[&str] = &["admin:ConfigureReplication"];

/// All routes.
pub static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    [store(), pools(), status(), inspection(), control(), setup(), failover()].into_iter().flatten().collect()
});

/// The routes that the store answers without a replicator.
fn store() -> Vec<Route> {
    vec![
        Route::new::<Value>(Method::GET, "/openapi.json", "GetOpenApi", INFO)
            .about("Get this document.")
            .handler(Handler::OpenApi),
        Route::new::<StoreReport>(Method::GET, "/store", "GetStore", INFO)
            .about("Get the state of the drives, nodes and buckets.")
            .hiding_keys::<StoreReport>()
            .handler(Handler::Store),
        Route::new::<Locations>(Method::GET, "/locations", "GetLocations", INFO)
            .about("Get the node, directory and zone of each drive, and which drives share a file system.")
            .handler(Handler::Locations),
        Route::new::<AccountList>(Method::GET, "/accounts", "ListAccounts", accounts::LIST)
            .about("List the users, groups, policies and keys that the caller may list.")
            .handler(Handler::ListAccounts),
        Route::new::<AnswerWithWarnings>(Method::POST, "/accounts", "ChangeAccounts", accounts::ALL)
            .about("Change, export or import users, groups, policies and keys.")
            .body::<AccountRequest>(Handler::ChangeAccounts),
        Route::new::<Decision>(Method::POST, "/access-check", "CheckAccess", &["admin:CheckAccess"])
            .about("Check whether a user may perform an action.")
            .optional::<String>("user", "The user. Default: an anonymous client.")
            .body::<AccessQuestion>(Handler::CheckAccess),
        Route::new::<BucketQuota>(Method::GET, "/quota", "GetQuota", &["admin:GetBucketQuota"])
            .about("Get a bucket's quota.")
            .required::<String>("bucket", "The bucket.")
            .handler(Handler::GetQuota),
        Route::new::<BucketQuota>(Method::PUT, "/quota", "SetQuota", &["admin:SetBucketQuota"])
            .about("Replace a bucket's quota.")
            .required::<String>("bucket", "The bucket.")
            .body::<BucketQuota>(Handler::SetQuota),
    ]
}

/// The routes for pools, which the store answers too.
fn pools() -> Vec<Route> {
    let change = |path, operation, request: fn(u8) -> PoolRequest| {
        Route::new::<PoolList>(Method::POST, path, operation, DECOMMISSION)
            .required::<u8>("id", "The pool.")
            .hiding_keys::<PoolList>()
            .handler(Handler::ChangePool(request))
    };
    vec![
        Route::new::<PoolList>(Method::GET, "/pools", "ListPools", DECOMMISSION)
            .about("List the pools, with the progress of drains.")
            .hiding_keys::<PoolList>()
            .handler(Handler::ListPools),
        change("/pools/drain", "DrainPool", PoolRequest::Drain).about("Start moving a pool's data to the other pools."),
        change("/pools/cancel", "CancelDrain", PoolRequest::Cancel).about("Stop the drain of a pool."),
        change("/pools/remove", "RemovePool", PoolRequest::Remove).about("Remove a drained pool."),
    ]
}

fn status() -> Vec<Route> {
    vec![
        Route::new::<SiteReport>(Method::GET, "/status", "GetStatus", INFO)
            .about("Get the state of the site, its peers and its links.")
            .optional::<bool>("fresh", "Ask the store and the other replicators first.")
            .optional::<bool>("measure", "Wait for new measurements of all links.")
            .hiding_keys::<SiteReport>(),
        Route::new::<SoftwareReport>(Method::GET, "/software", "GetSoftware", INFO)
            .about("Get the version and commit that the site and each of its peers run."),
        Route::new::<Vec<TransportReport>>(Method::GET, "/transport", "GetTransport", INFO)
            .about("Get the rate, round trip and limit of the network path to each connected peer."),
        Route::new::<Vec<LagHistory>>(Method::GET, "/lag-history", "GetLagHistory", INFO)
            .about("Get the recent lag of each link.")
            .optional::<String>(
                "rules",
                "Only these rules, separated by commas. An entry `*` then has the worst lag of all links.",
            ),
        Route::new::<Vec<ResourceReport>>(Method::GET, "/resources", "ListResources", INFO)
            .about("List the site's resources, and who manages them."),
        Route::new::<Vec<PeerAccess>>(Method::GET, "/peer-access", "GetPeerAccess", INFO)
            .about("List what each peer may read and write."),
        Route::new::<Vec<MigrationReport>>(Method::GET, "/migrations", "ListMigrations", INFO)
            .about("List the migrations from other stores.")
            .hiding_keys::<Vec<MigrationReport>>(),
        Route::new::<Vec<Coverage>>(Method::GET, "/migrations/coverage", "GetMigrationCoverage", INFO)
            .about("List the buckets that only one store of a migration serves, and what a cutover cannot check.")
            .hiding_keys::<Vec<Coverage>>(),
        Route::new::<Vec<RequestRate>>(Method::GET, "/external-requests", "ListExternalRequests", INFO)
            .about("Count the replicator's recent requests to each external store and queue."),
        Route::new::<Vec<ConsumerReport>>(Method::GET, "/consumers", "ListConsumers", INFO)
            .about("List the consumers of the change feeds."),
        Route::new::<ReadBack>(Method::GET, "/replicate", "GetReplicationSetup", INFO)
            .about("Get the state of a bucket's replication at both sites.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("peer", "The peer."),
    ]
}

fn inspection() -> Vec<Route> {
    vec![
        Route::new::<Explained>(Method::GET, "/explain", "ExplainObject", INSPECT)
            .about("Show which sites have the versions of an object.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("key", "The object key.")
            .optional::<String>("version", "Only this version ID."),
        Route::new::<Vec<RowReport>>(Method::GET, "/rows", "ListFailedVersions", INSPECT)
            .about("List the versions that failed to replicate.")
            .optional::<usize>("limit", "The most entries to return."),
        Route::new::<Vec<DeleteReport>>(Method::GET, "/deletes", "ListHeldDeletes", INSPECT)
            .about("List the deletes that the mass-delete brake holds.")
            .optional::<usize>("limit", "The most entries to return."),
        Route::new::<Vec<ConflictReport>>(Method::GET, "/conflicts", "ListConflicts", INSPECT)
            .about("List concurrent writes to the same key at different sites.")
            .optional::<usize>("limit", "The most entries to return."),
        Route::new::<Vec<VersionRow>>(Method::GET, "/versions", "ListVersionStates", INSPECT)
            .about("List a page of a bucket's versions, each with a hash of its state.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("after_key", "The last key of the previous page.")
            .optional::<String>("after_id", "The last version ID of the previous page."),
        Route::new::<LostReport>(Method::GET, "/lost", "ListLostVersions", INSPECT)
            .about("List a page of the versions whose data is lost.")
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new::<LockPage>(Method::GET, "/locks", "ListLocks", INSPECT)
            .about("List a page of versions with their retention and legal hold.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("prefix", "Only keys with this prefix.")
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new::<LifecycleAnswer>(Method::POST, "/lifecycle", "PreviewLifecycle", INSPECT)
            .about("Preview lifecycle rules. Applying them with `sets` also needs s3:PutLifecycleConfiguration.")
            .body::<LifecycleQuestion>(Handler::Lifecycle),
        Route::new::<VerifyReport>(Method::GET, "/verify", "GetVerification", INSPECT)
            .about("Get the progress or result of a rule's comparison.")
            .required::<String>("rule", "The rule."),
        Route::new::<WorkersReport>(Method::GET, "/workers", "ListWorkers", INSPECT)
            .about("List the background workers, with their last errors."),
    ]
}

fn control() -> Vec<Route> {
    vec![
        Route::new::<Vec<LinkReport>>(Method::POST, "/suspend", "SuspendReplication", CONTROL)
            .about("Pause a rule or a peer.")
            .optional::<String>("rule", "The rule.")
            .optional::<String>("peer", "The peer.")
            .hiding_keys::<Vec<LinkReport>>(),
        Route::new::<Vec<LinkReport>>(Method::POST, "/resume", "ResumeReplication", CONTROL)
            .about("Resume a rule or a peer.")
            .optional::<String>("rule", "The rule.")
            .optional::<String>("peer", "The peer.")
            .hiding_keys::<Vec<LinkReport>>(),
        Route::new::<RetryReport>(Method::POST, "/retry", "RetryVersions", CONTROL)
            .about("Retry failed versions now.")
            .optional::<String>("rule", "Only this rule.")
            .optional::<String>("key", "Only this object key.")
            .optional::<String>("version", "Only this version ID.")
            .optional::<bool>("parked", "Only parked versions."),
        Route::new::<TransportReport>(Method::POST, "/transport", "MeasureTransport", CONTROL)
            .about("Measure the network path to a peer by filling it with test data.")
            .required::<String>("peer", "The peer.")
            .required::<u64>("seconds", "How long to send, from 2 to 90. With 0, only stop a running measurement."),
        Route::new::<VerifyReport>(Method::POST, "/verify", "StartVerification", CONTROL)
            .about("Start comparing a rule's bucket with its peers.")
            .required::<String>("rule", "The rule.")
            .optional::<bool>("repair", "Send again what the peers lack.")
            .optional::<bool>("existing", "Include the older versions that the rule skips.")
            .optional::<bool>("content", "Read and compare the object data too.")
            .hiding_keys::<VerifyReport>(),
        Route::new::<ReleaseReport>(Method::POST, "/release", "ReleaseDeletes", &["admin:ReleaseDeletes"])
            .about("Replicate the deletes that the mass-delete brake holds.")
            .required::<String>("rule", "The rule."),
        Route::new::<DroppedConsumer>(Method::POST, "/consumers/drop", "DropConsumer", &["admin:DropConsumer"])
            .about("Remove an unused consumer of a change feed.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("consumer", "The consumer.")
            .optional::<String>("confirm", "The bucket's name again, to confirm the removal."),
    ]
}

fn setup() -> Vec<Route> {
    vec![
        Route::new::<Invited>(Method::POST, "/invite", "InviteSite", CONFIGURE)
            .about("Create a join token.")
            .required::<String>("site", "The ID of the site that may join.")
            .optional::<String>("address", "The host and port at which it reaches this site."),
        Route::new::<Joined>(Method::POST, "/join", "JoinSite", CONFIGURE)
            .about("Become a peer of the site that issued a token.")
            .body::<JoinRequest>(Handler::Join),
        Route::new::<LeaveReport>(Method::POST, "/leave", "LeavePeer", CONFIGURE)
            .about("Remove a peer and its rules at both sites.")
            .required::<String>("peer", "The peer."),
        Route::new::<Replicated>(Method::POST, "/replicate", "SetUpReplication", CONFIGURE)
            .about("Set up the replication of a bucket.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("peer", "The peer to send to.")
            .optional::<String>("from", "The peer to receive from, instead of `peer`.")
            .optional::<bool>("both", "Replicate in both directions.")
            .optional::<bool>("version_deletes", "Replicate permanent deletes.")
            .optional::<String>("copy_settings", "Any of policy, lifecycle, cors and tags, separated by commas."),
        Route::new::<RuleOutcome>(Method::POST, "/rules", "CreateRule", CONFIGURE)
            .about("Create a rule, or only return its YAML.")
            .body::<RuleRequest>(Handler::CreateRule),
        Route::new::<Vec<String>>(Method::DELETE, "/rules", "DeleteRule", CONFIGURE)
            .about("Remove a rule that isthmus wrote.")
            .required::<String>("name", "The rule."),
        Route::new::<Changed>(Method::POST, "/migrate", "ChangeMigration", &["admin:Migrate"])
            .about("Start a migration or change its phase. Importing accounts also needs admin:ImportIAM.")
            .body::<Change>(Handler::Migrate),
    ]
}

fn failover() -> Vec<Route> {
    vec![
        Route::new::<Readiness>(
            Method::GET,
            "/readiness",
            "GetFailoverReadiness",
            &["admin:ServerInfo", "admin:ListUsers"],
        )
        .about("List the buckets, settings and accounts that a peer lacks for a failover.")
        .required::<String>("peer", "The peer."),
        Route::new::<Vec<MovedRole>>(Method::POST, "/deciding-site", "MoveDecidingSite", &["admin:Failover"])
            .about("Move the role of the deciding site.")
            .required::<String>("peer", "The peer.")
            .required::<RoleMove>("how", "How the role moves.")
            .optional::<String>("rule", "Only this rule."),
        Route::new::<Vec<Report>>(Method::GET, "/drills", "ListDrills", INFO)
            .about("List the reports of drills, newest first."),
        Route::new::<Report>(Method::GET, "/drill", "GetDrill", INFO)
            .about("Get the report of a drill.")
            .optional::<String>("id", "The drill. Default: the latest."),
        Route::new::<Report>(Method::POST, "/drill", "StartDrill", &["admin:RunDrill"])
            .about("Start a failover drill.")
            .required::<String>("peer", "The peer.")
            .required::<Type>("type", "The failure to rehearse.")
            .required::<Direction>("direction", "The direction of the failure.")
            .required::<u64>("duration_millis", "How long the failure lasts.")
            .required::<u64>("deadline_millis", "The time limit of the whole drill.")
            .required::<u32>("writes_per_second", "The rate of test writes.")
            .required::<u32>("object_bytes", "The size of a test object.")
            .required::<u32>("delete_percent", "The share of deletes among the writes.")
            .optional::<String>("rules", "The rules of a live drill, separated by commas.")
            .optional::<String>("confirm", "The same rules again."),
        Route::new::<String>(Method::POST, "/drill/abort", "AbortDrill", &["admin:RunDrill"])
            .about("Abort the running drill."),
    ]
}
