//! The permissions and parameters of each operation. An operation is reachable over the network only if it is listed here.
use super::accounts;
use super::input::JoinRequest;
use super::operations::{self as api, BucketQuota, KeySettings, Operation};
use super::redact::INSPECT_OBJECTS;
use super::route::{Handler, Route};
use super::trace::SERVER_TRACE;
use super::warnings::AnswerWithWarnings;
use crate::setup::migration::Change;
use crate::setup::site_replication::SiteRequest;
use isthmus_drill::{Direction, Type};
use isthmus_report::contents::ContentsReport;
use isthmus_report::coverage::Coverage;
use isthmus_report::failover::LateAction;
use isthmus_report::guarantee::RoleMove;
use isthmus_report::migration::MigrationReport;
use isthmus_report::resources::RuleRequest;
use isthmus_report::restore::RestoreRequest;
use isthmus_report::{LinkReport, SiteReport, StoreReport, VerifyReport};
use std::sync::LazyLock;
use storage_api::{PoolList, PoolRequest};
use storage_core::access::action::ADMIN;
use storage_object::LifecycleQuestion;
use storage_s3::admin::AccessQuestion;
use storage_services::account::AccountRequest;

const INFO: &[&str] = &["admin:ServerInfo"];
const INSPECT: &[&str] = &[INSPECT_OBJECTS];
const DECOMMISSION: &[&str] = &["admin:Decommission"];
const CONTROL: &[&str] = &["admin:ControlReplication"];
const CONFIGURE: &[&str] = &["admin:ConfigureReplication"];

/// All routes.
pub static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    [store(), pools(), status(), inspection(), control(), restores(), setup(), failover(), removal()]
        .into_iter()
        .flatten()
        .collect()
});

/// The routes that show a bucket's past, and restore it.
fn restores() -> Vec<Route> {
    let of_history = |route: Route| {
        route
            .required::<String>("bucket", "The bucket, which may have been deleted.")
            .optional::<String>("prefix", "Only keys with this prefix.")
            .optional::<String>("after", "The position that the previous page returned.")
            .handler(Handler::ReadHistory)
    };
    vec![
        of_history(Route::new(api::GET_TIMELINE, "GetTimeline", INSPECT))
            .about("Count the writes and deletes of a page of keys over time. It also needs s3:ListBucketVersions.")
            .optional::<String>("from", "Use the history of this peer.")
            .optional::<String>("since", "Only changes since this time: an age such as 2h, or a time with a zone.")
            .optional::<String>("until", "Only changes until this time."),
        of_history(Route::new(api::LIST_PAST_FOLDER, "ListPastFolder", INSPECT))
            .about("List a page of a folder as it was. It also needs s3:ListBucketVersions.")
            .required::<String>("at", "An age such as 2h, or a time with a zone."),
        of_history(Route::new(api::LIST_KEPT_VERSIONS, "ListKeptVersions", INSPECT)).about(
            "List a page of the permanently deleted versions that are kept. It also needs s3:ListBucketVersions.",
        ),
        Route::new(api::LIST_DELETES, "ListDeletes", INSPECT)
            .about("List who deleted objects or a bucket, at this site and its peers. It also needs s3:ListBucketVersions.")
            .required::<String>("bucket", "The bucket, which may have been deleted.")
            .optional::<String>("prefix", "Only keys with this prefix.")
            .optional::<bool>("exact", "Take the prefix as a whole key. Without one, list the deletions of the bucket itself.")
            .optional::<String>("version_id", "Only this version or delete marker.")
            .optional::<usize>("limit", "The most deletes to list, up to 1000. Default: 100.")
            .handler(Handler::ReadHistory),
        Route::new(api::LIST_DELETED_BUCKETS, "ListDeletedBuckets", INSPECT)
            .about("List the deleted buckets that can be restored."),
        Route::new(api::START_RESTORE, "StartRestore", &["admin:ConfigureReplication", INSPECT_OBJECTS])
            .about("Plan or start a restore. It also needs s3:GetObjectVersion, s3:PutObject and s3:DeleteObject.")
            .body::<RestoreRequest>(Handler::Restore),
        Route::new(api::LIST_RESTORES, "ListRestores", INSPECT)
            .about("List the running and recent restores, with their plans and progress.")
            .required::<String>("bucket", "The bucket to which they write."),
        of_history(Route::new(api::LIST_PLANNED_KEYS, "ListPlannedKeys", INSPECT))
            .about("List a page of the keys that the plan of a restore changes. It also needs s3:ListBucketVersions.")
            .required::<String>("id", "The plan's ID. The other parameters must be those of its request.")
            .optional::<String>("into", "The other bucket to which the plan writes."),
        Route::new(api::CANCEL_RESTORES, "CancelRestores", CONFIGURE)
            .about("Stop the running restores, and return their number.")
            .required::<String>("bucket", "The bucket to which they write."),
    ]
}

/// The routes that the store answers without a replicator.
fn store() -> Vec<Route> {
    vec![
        Route::new(api::GET_OPEN_API, "GetOpenApi", INFO).about("Get this document.").handler(Handler::OpenApi),
        Route::new(api::GET_STORE, "GetStore", INFO)
            .about("Get the state of the drives, nodes and buckets.")
            .hiding_keys::<StoreReport>()
            .handler(Handler::Store),
        Route::new(api::GET_LOCATIONS, "GetLocations", INFO)
            .about("Get the node, directory and zone of each drive, and which drives share a file system.")
            .handler(Handler::Locations),
        Route::new(api::GET_REQUEST_HISTORY, "GetRequestHistory", INFO)
            .about("Count the S3 requests of the last hour, with their bytes and their most frequent failures.")
            .handler(Handler::RequestHistory),
        Route::new(api::TRACE_REQUESTS, "TraceRequests", &[SERVER_TRACE])
            .about("Stream the S3 requests as they are answered. Each line of the response is one JSON document.")
            .optional::<String>("bucket", "Only requests for this bucket.")
            .optional::<String>("prefix", "Only requests for keys with this prefix.")
            .optional::<String>("user", "Only requests of this user, or with this access key.")
            .optional::<bool>("errors", "Only requests that have failed.")
            .optional::<u32>("seconds", "End the stream after this time. Default: never.")
            .handler(Handler::Trace),
        Route::new(api::LIST_ACCOUNTS, "ListAccounts", accounts::LIST)
            .about("List the users, groups, policies and keys that the caller may list.")
            .handler(Handler::ListAccounts),
        Route::new(api::CHANGE_ACCOUNTS, "ChangeAccounts", accounts::ALL)
            .about("Change, export or import users, groups, policies and keys.")
            .answering::<AnswerWithWarnings>()
            .body::<AccountRequest>(Handler::ChangeAccounts),
        Route::new(api::LIST_KEYS, "ListKeys", &[accounts::LIST_KEYS])
            .about("List the access keys of one user.")
            .optional::<String>("user", "The user. Default: the caller.")
            .handler(Handler::ListKeys),
        Route::new(api::ADD_KEY, "AddKey", &[accounts::CREATE_KEY])
            .about("Create an access key, and return its secret key.")
            .optional::<String>("user", "The user. Default: the caller.")
            .optional::<String>("access_key", "The access key. Default: a random one.")
            .body::<KeySettings>(Handler::AddKey),
        Route::new(api::ADD_VIEW_KEY, "AddViewKey", &[accounts::CREATE_KEY])
            .about(
                "Create a key that reads a bucket as it was. It also needs admin:InspectObjects, s3:ListBucketVersions and \
                 s3:GetObjectVersion.",
            )
            .required::<String>("bucket", "The bucket, which may have been deleted.")
            .required::<String>("at", "An age such as 2h, or a time with a zone.")
            .optional::<String>("prefix", "Only keys with this prefix.")
            .optional::<String>("user", "The user. Default: BUCKET-history if the caller may create it, or else the caller.")
            .optional::<String>("access_key", "The access key. Default: a random one.")
            .body::<KeySettings>(Handler::AddViewKey),
        Route::new(api::CHANGE_KEY, "ChangeKey", &[accounts::UPDATE_KEY])
            .about("Change the secret, name, policy or expiry time of an access key.")
            .required::<String>("access_key", "The access key.")
            .body::<KeySettings>(Handler::ChangeKey),
        Route::new(api::REVOKE_KEY, "RevokeKey", &[accounts::UPDATE_KEY, accounts::DISABLE_USER])
            .about("Disable a leaked access key and all keys created with it, and list them.")
            .required::<String>("access_key", "The leaked key, which may have been removed.")
            .handler(Handler::RevokeKey),
        Route::new(api::CHECK_ACCESS, "CheckAccess", &["admin:CheckAccess"])
            .about("Check whether a user may perform an action.")
            .optional::<String>("user", "The user. Default: an anonymous client.")
            .body::<AccessQuestion>(Handler::CheckAccess),
        Route::new(api::GET_QUOTA, "GetQuota", &["admin:GetBucketQuota"])
            .about("Get a bucket's quota.")
            .required::<String>("bucket", "The bucket.")
            .handler(Handler::GetQuota),
        Route::new(api::SET_QUOTA, "SetQuota", &["admin:SetBucketQuota"])
            .about("Replace a bucket's quota.")
            .required::<String>("bucket", "The bucket.")
            .body::<BucketQuota>(Handler::SetQuota),
        Route::new(api::RESOLVE_BUCKET, "ResolveBucket", CONFIGURE)
            .about("Resolve a bucket's conflict with another site. Merging also needs s3:PutBucketPolicy.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("merge_with", "The peer to merge with. Default: undo the bucket's deletion elsewhere.")
            .handler(Handler::ResolveBucket),
        Route::new(api::ASSIGN_BUCKET, "AssignBucket", CONFIGURE)
            .about("Give an existing bucket to a team's namespace. This also needs s3:PutBucketPolicy.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("class", "The name of the BucketClass.")
            .required::<String>("namespace", "The team's namespace.")
            .handler(Handler::AssignBucket),
        Route::new(api::UNASSIGN_BUCKET, "UnassignBucket", CONFIGURE)
            .about("Make a team's bucket an ordinary one. This also needs s3:PutBucketPolicy.")
            .required::<String>("bucket", "The bucket.")
            .handler(Handler::AssignBucket),
    ]
}

/// The routes that destroy what a recovery window protects.
fn removal() -> Vec<Route> {
    let in_steps = |operation, name| {
        Route::new(operation, name, ADMIN)
            .required::<String>("bucket", "The bucket, which may have been deleted.")
            .optional::<bool>("dry_run", "Only count the versions.")
            .optional::<String>("step", "The `next` of the previous response. Repeat the request until there is none.")
    };
    vec![
        in_steps(api::FREE_BUCKET, "FreeBucket")
            .about("Free the old and deleted versions that only a bucket's recovery window keeps at this site. It needs admin:*.")
            .optional::<u32>("older_than_days", "Keep what was overwritten or deleted more recently.")
            .optional::<String>(
                "written_after",
                "Instead, free the noncurrent and recoverable versions that were written after this time.",
            ),
        in_steps(api::ERASE_OBJECTS, "EraseObjects")
            .about("Remove every version of a key from the drives of one site. It needs admin:*.")
            .optional::<String>("key", "The key.")
            .optional::<String>("more_keys", "Further keys, as a JSON array.")
            .optional::<bool>("is_prefix", "Erase all keys that begin with one of these keys.")
            .optional::<u64>("through_millis", "Spare what was written after this time, in Unix milliseconds.")
            .optional::<String>("peer", "Erase at this peer instead of this site."),
        Route::new(api::START_ERASURE, "StartErasure", ADMIN)
            .about("Start a job that erases keys at all sites, or join the unfinished one of the same keys. It needs admin:*.")
            .required::<String>("bucket", "The bucket, which may have been deleted.")
            .required::<String>("key", "The key.")
            .optional::<String>("more_keys", "Further keys, as a JSON array.")
            .optional::<bool>("is_prefix", "Erase all keys that begin with one of these keys.")
            .optional::<u64>("through_millis", "Spare what was written after this time, in Unix milliseconds. Default: now."),
        Route::new(api::LIST_ERASURES, "ListErasures", ADMIN)
            .about("List the unfinished and recent erasures, with the result at each site. It needs admin:*.")
            .optional::<String>("id", "Only this erasure."),
        Route::new(api::END_ERASURE_WAIT, "EndErasureWait", ADMIN)
            .about("Make erasures stop waiting for a site, and return their number. It needs admin:*.")
            .required::<String>("site", "The site's ID.")
            .optional::<String>("id", "Only this erasure."),
    ]
}

/// The routes for pools, which the store answers too.
fn pools() -> Vec<Route> {
    let change = |operation: Operation<PoolList>, name, request: fn(u8) -> PoolRequest| {
        Route::new(operation, name, DECOMMISSION)
            .required::<u8>("id", "The pool.")
            .hiding_keys::<PoolList>()
            .handler(Handler::ChangePool(request))
    };
    vec![
        Route::new(api::LIST_POOLS, "ListPools", DECOMMISSION)
            .about("List the pools, with the progress of drains.")
            .hiding_keys::<PoolList>()
            .handler(Handler::ListPools),
        change(api::DRAIN_POOL, "DrainPool", PoolRequest::Drain)
            .about("Start moving a pool's data to the other pools."),
        change(api::CANCEL_DRAIN, "CancelDrain", PoolRequest::Cancel).about("Stop the drain of a pool."),
        change(api::REMOVE_POOL, "RemovePool", PoolRequest::Remove).about("Remove a drained pool."),
    ]
}

fn status() -> Vec<Route> {
    vec![
        Route::new(api::GET_STATUS, "GetStatus", INFO)
            .about("Get the state of the site, its peers and its links.")
            .optional::<bool>("fresh", "Ask the store and the other replicators first.")
            .optional::<bool>("measure", "Wait for new measurements of all links.")
            .hiding_keys::<SiteReport>(),
        Route::new(api::GET_SOFTWARE, "GetSoftware", INFO)
            .about("Get the version and commit that the site and each of its peers run."),
        Route::new(api::LIST_DETOURS, "ListDetours", INFO)
            .about("List the peers that relay objects around a suspended, filtered or missing link."),
        Route::new(api::GET_SITE_REPLICATION, "GetSiteReplication", INFO)
            .about("Get what the site shares with each peer of its SiteReplications.")
            .optional::<bool>("fresh", "Compare the buckets with each peer first."),
        Route::new(api::GET_TEAMS, "GetTeams", INFO)
            .about("Get the state of the teams' Buckets and BucketAccesses, with their size and lag.")
            .optional::<bool>("fresh", "Ask the store first."),
        Route::new(api::GET_TRANSPORT, "GetTransport", INFO)
            .about("Get the rate, round trip and limit of the network path to each connected peer."),
        Route::new(api::GET_ENDPOINTS, "GetEndpoints", INFO)
            .about("Get the S3 URL, console URL and CA of this site and of the sites that it replicates to.")
            .optional::<bool>("local", "Report only on this site."),
        Route::new(api::GET_SITES, "GetSites", INFO)
            .about("Get the health of all sites, the replication in each direction, and the data that no rule sends.")
            .optional::<bool>("local", "Report only on this site, and ask no peer for its status.")
            .optional::<bool>("fresh", "Measure the links and search the buckets first.")
            .optional::<bool>("space", "Count each bucket's current objects, old versions and open uploads.")
            .optional::<String>("peer", "Ask only this peer, and report what no rule sends to it."),
        Route::new(api::GET_LAG_HISTORY, "GetLagHistory", INFO)
            .about("Get the recent lag of each link.")
            .optional::<String>(
                "rules",
                "Only these rules, separated by commas. An entry `*` then has the worst lag of all links.",
            ),
        Route::new(api::LIST_RESOURCES, "ListResources", INFO)
            .about("List the site's resources, and who manages them."),
        Route::new(api::GET_PEER_ACCESS, "GetPeerAccess", INFO).about("List what each peer may read and write."),
        Route::new(api::LIST_MIGRATIONS, "ListMigrations", INFO)
            .about("List the migrations from other stores.")
            .hiding_keys::<Vec<MigrationReport>>(),
        Route::new(api::GET_MIGRATION_COVERAGE, "GetMigrationCoverage", INFO)
            .about("List the buckets that only one store of a migration serves, and what a cutover cannot check.")
            .hiding_keys::<Vec<Coverage>>(),
        Route::new(api::LIST_EXTERNAL_REQUESTS, "ListExternalRequests", INFO)
            .about("Count the replicator's recent requests to each external store and queue."),
        Route::new(api::LIST_CONSUMERS, "ListConsumers", INFO).about("List the consumers of the change feeds."),
        Route::new(api::GET_REPLICATION_SETUP, "GetReplicationSetup", INFO)
            .about("Get the state of a bucket's replication at both sites.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("peer", "The peer."),
    ]
}

fn inspection() -> Vec<Route> {
    vec![
        Route::new(api::EXPLAIN_OBJECT, "ExplainObject", INSPECT)
            .about("Show which sites have the versions of an object.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("key", "The object key.")
            .optional::<String>("version", "Only this version ID.")
            .optional::<bool>("deleted", "List instead the versions that were deleted here, and that a peer may keep."),
        Route::new(api::LIST_FAILED_VERSIONS, "ListFailedVersions", INSPECT)
            .about("List the versions that failed to replicate.")
            .optional::<usize>("limit", "The most entries to return."),
        Route::new(api::LIST_CONFLICTS, "ListConflicts", INSPECT)
            .about("List concurrent writes to the same key at different sites.")
            .optional::<usize>("limit", "The most entries to return."),
        Route::new(api::LIST_VERSION_STATES, "ListVersionStates", INSPECT)
            .about("List a page of a bucket's versions, each with a hash of its state.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("after_key", "The last key of the previous page.")
            .optional::<String>("after_id", "The last version ID of the previous page."),
        Route::new(api::LIST_LOST_VERSIONS, "ListLostVersions", INSPECT)
            .about("List a page of the versions whose data is lost.")
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new(api::LIST_LOCKS, "ListLocks", INSPECT)
            .about("List a page of versions with their retention and legal hold.")
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("prefix", "Only keys with this prefix.")
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new(api::PREVIEW_LIFECYCLE, "PreviewLifecycle", INSPECT)
            .about("Preview lifecycle rules. Applying them with `sets` also needs s3:PutLifecycleConfiguration.")
            .body::<LifecycleQuestion>(Handler::Lifecycle),
        Route::new(api::GET_VERIFICATION, "GetVerification", INSPECT)
            .about("Get the progress or result of a rule's comparison.")
            .required::<String>("rule", "The rule."),
        Route::new(api::LIST_WORKERS, "ListWorkers", INSPECT)
            .about("List the background workers, with their last errors."),
    ]
}

fn control() -> Vec<Route> {
    let of_links = |operation, name| {
        Route::new(operation, name, CONTROL)
            .optional::<String>("rule", "The rule.")
            .optional::<String>("peer", "The peer.")
            .hiding_keys::<Vec<LinkReport>>()
    };
    let of_recovery = |operation, name| {
        let restore = "Create the buckets that only the peer has, and fetch the versions of all sites.";
        Route::new(operation, name, CONFIGURE)
            .required::<String>("peer", "The peer.")
            .optional::<String>("bucket", "Only this bucket.")
            .optional::<bool>("restore", restore)
    };
    vec![
        of_links(api::SUSPEND_REPLICATION, "SuspendReplication").about("Pause a rule or a peer."),
        of_links(api::RESUME_REPLICATION, "ResumeReplication").about("Resume a rule or a peer."),
        Route::new(api::RETRY_VERSIONS, "RetryVersions", CONTROL)
            .about("Retry failed versions now.")
            .optional::<String>("rule", "Only this rule.")
            .optional::<String>("key", "Only this object key.")
            .optional::<String>("version", "Only this version ID.")
            .optional::<bool>("parked", "Only parked versions."),
        Route::new(api::SKIP_VERSIONS, "SkipVersions", CONTROL)
            .about("Let later changes overtake versions. The replica is not consistent until these have arrived.")
            .required::<String>("rule", "The rule.")
            .optional::<String>("peer", "Only the link to this peer.")
            .optional::<String>("key", "The object key. Default: the oldest pending version, and all failed ones.")
            .optional::<String>("version", "Only this version ID of the key."),
        Route::new(api::MEASURE_TRANSPORT, "MeasureTransport", CONTROL)
            .about("Measure the network path to a peer by filling it with test data.")
            .required::<String>("peer", "The peer.")
            .required::<u64>("seconds", "How long to send, from 2 to 90. With 0, only stop a running measurement."),
        Route::new(api::START_VERIFICATION, "StartVerification", CONTROL)
            .about("Start comparing a rule's bucket with its peers.")
            .required::<String>("rule", "The rule.")
            .optional::<bool>("repair", "Send again what the peers lack.")
            .optional::<bool>("existing", "Include the older versions that the rule skips.")
            .optional::<bool>("content", "Read and compare the object data too.")
            .hiding_keys::<VerifyReport>(),
        of_recovery(api::START_RECOVERY, "StartRecovery")
            .about("Start fetching what this site has lost from a peer, and comparing the current objects.")
            .hiding_keys::<ContentsReport>(),
        of_recovery(api::GET_RECOVERY, "GetRecovery")
            .about("Get the progress or result of the recovery with these parameters.")
            .hiding_keys::<ContentsReport>(),
        Route::new(api::RELEASE_DELETES, "ReleaseDeletes", &["admin:ReleaseDeletes"])
            .about("Delete the versions that have vanished from a migration's old store from its copy too.")
            .required::<String>("rule", "The migration's rule, such as `migration:photos`."),
        Route::new(api::DROP_CONSUMER, "DropConsumer", &["admin:DropConsumer"])
            .about("Remove an unused consumer of a change feed.")
            .required::<String>("bucket", "The bucket.")
            .required::<String>("consumer", "The consumer.")
            .optional::<String>("confirm", "The bucket's name again, to confirm the removal."),
    ]
}

fn setup() -> Vec<Route> {
    vec![
        Route::new(api::INVITE_SITE, "InviteSite", CONFIGURE)
            .about("Create a join token.")
            .required::<String>("site", "The ID of the site that may join.")
            .optional::<String>("address", "The host and port at which it reaches this site."),
        Route::new(api::JOIN_SITE, "JoinSite", CONFIGURE)
            .about("Become a peer of the site that issued a token.")
            .body::<JoinRequest>(Handler::Join),
        Route::new(api::LEAVE_PEER, "LeavePeer", CONFIGURE)
            .about("Remove a peer and its rules at both sites.")
            .required::<String>("peer", "The peer."),
        Route::new(api::CHECK_KEY_AT_PEERS, "CheckKeyAtPeers", &[accounts::UPDATE_KEY, accounts::DISABLE_USER])
            .about("Ask each peer whether it still accepts a leaked access key, or keys created with it.")
            .required::<String>("access_key", "The leaked key."),
        Route::new(api::ROTATE_PEER_KEY, "RotatePeerKey", CONFIGURE)
            .about("Replace the key with which this site authenticates to its peers."),
        Route::new(api::SET_UP_REPLICATION, "SetUpReplication", CONFIGURE)
            .about("Set up the replication of a bucket. With history_days or recovery_days, it needs admin:*.")
            .handler(Handler::ReplicateBucket)
            .required::<String>("bucket", "The bucket.")
            .optional::<String>("peer", "The peer to send to.")
            .optional::<String>("from", "The peer to receive from, instead of `peer`.")
            .optional::<bool>("both", "Replicate in both directions.")
            .optional::<bool>("version_deletes", "No effect: permanent deletes always replicate.")
            .optional::<u32>("history_days", "Expire noncurrent versions here, and in a bucket that the peer creates.")
            .optional::<u32>(
                "recovery_days",
                "The length of the recovery window here, and in a bucket that the peer creates.",
            )
            .optional::<String>("copy_settings", "Any of policy, lifecycle, cors and tags, separated by commas."),
        Route::new(api::FINISH_REPLICATION_SETUP, "FinishReplicationSetup", CONFIGURE)
            .about("Relay a bucket between the peers that need it, and report on that and on its history.")
            .required::<String>("bucket", "The bucket."),
        Route::new(api::SET_UP_SITE_REPLICATION, "SetUpSiteReplication", CONFIGURE)
            .about("Replicate the whole site. Unless it is a dry run, it needs admin:*.")
            .body::<SiteRequest>(Handler::ReplicateSite),
        Route::new(api::STOP_SITE_REPLICATION, "StopSiteReplication", CONFIGURE)
            .about("Stop replicating the whole site. No data is deleted.")
            .optional::<String>("peers", "Only with these peers, separated by commas."),
        Route::new(api::CREATE_RULE, "CreateRule", CONFIGURE)
            .about("Create a rule, or only return its YAML. To create one with recovery_days, it needs admin:*.")
            .optional::<u32>(
                "recovery_days",
                "The length of the recovery window here, and in a bucket that the peer creates.",
            )
            .body::<RuleRequest>(Handler::CreateRule),
        Route::new(api::DELETE_RULE, "DeleteRule", CONFIGURE)
            .about("Remove a rule that isthmus wrote.")
            .required::<String>("name", "The rule."),
        Route::new(api::CHANGE_RULE, "ChangeRule", CONFIGURE)
            .about("Change a rule that isthmus wrote. An empty text removes a setting.")
            .required::<String>("name", "The rule.")
            .optional::<String>("rpo", "The recovery point objective, such as 5m.")
            .optional::<String>("bandwidth_limit", "The most bytes per second, such as 10Mi.")
            .optional::<String>("prefix", "Replicate only the keys with this prefix.")
            .optional::<String>("ordering", "CommitOrder, or None to give up the order.")
            .optional::<String>("forward", "All or Own.")
            .optional::<bool>("delete_markers", "Replicate delete markers."),
        Route::new(api::CHANGE_PEER, "ChangePeer", CONFIGURE)
            .about("Change a Peer resource that isthmus wrote.")
            .required::<String>("name", "The peer.")
            .optional::<String>("address", "The host and port at which this site reaches the peer.")
            .optional::<String>("bandwidth_limit", "The most bytes per second, such as 10Mi. Empty for no limit.")
            .optional::<bool>("drills", "Let the peer run drills with this site.")
            .optional::<bool>("offers", "Let the peer create buckets here.")
            .optional::<bool>("give_users", "Let the peer fetch this site's users. Enabling it needs admin:ExportIAM.")
            .optional::<bool>("take_users", "Accept the peer's users. Enabling it needs admin:ImportIAM.")
            .optional::<String>("revoke", "Remove the peer's grant for this bucket or pattern.")
            .handler(Handler::ChangePeer),
        Route::new(api::CHANGE_MIGRATION, "ChangeMigration", &["admin:Migrate"])
            .about("Start a migration or change its phase. Importing accounts also needs admin:ImportIAM.")
            .body::<Change>(Handler::Migrate),
    ]
}

fn failover() -> Vec<Route> {
    const GROUP: &str = "The failover group. Default: site.";
    const CONSENT: &[&str] = &["admin:Failover", "admin:ConfigureReplication"];
    vec![
        Route::new(api::GET_FAILOVER_READINESS, "GetFailoverReadiness", &["admin:ServerInfo", "admin:ListUsers"])
            .about("List the buckets, settings and accounts that a peer lacks for a failover.")
            .required::<String>("peer", "The peer."),
        Route::new(api::MOVE_DECIDING_SITE, "MoveDecidingSite", &["admin:Failover"])
            .about("Move the role of the deciding site.")
            .required::<String>("peer", "The peer.")
            .required::<RoleMove>("how", "How the role moves.")
            .optional::<String>("rule", "Only this rule."),
        Route::new(api::LIST_FAILOVER_GROUPS, "ListFailoverGroups", INFO)
            .about("List the failover groups, with their roles and switches."),
        Route::new(api::ALLOW_FAILOVER, "AllowFailover", CONSENT)
            .about("Create or change a FailoverGroup. Lists are separated by commas.")
            .optional::<String>("group", GROUP)
            .optional::<String>("peers", "The other members. Default: the peers that replicate in both directions.")
            .optional::<String>("include", "The names and patterns of the buckets.")
            .optional::<String>("exclude", "The names and patterns to leave out.")
            .optional::<String>("fence", "For an external store, LoadBalancer or BucketPolicy. Default: unchanged.")
            .optional::<bool>(
                "confirm_start",
                "Wait after each start until the role is confirmed, even while all sites are active. Default: unchanged.",
            ),
        Route::new(api::DENY_FAILOVER, "DenyFailover", CONSENT)
            .about("Remove a FailoverGroup whose sites are all active.")
            .optional::<String>("group", GROUP),
        Route::new(api::START_SWITCH, "StartSwitch", &["admin:Failover"])
            .about("Start a planned switch, and return its ID.")
            .required::<String>("to", "The next active site, or * for all sites.")
            .optional::<String>("group", GROUP)
            .optional::<u64>("timeout_millis", "The time after which it is undone. Default: 30000.")
            .optional::<String>("without", "The standbys not to wait for, separated by commas.")
            .optional::<bool>("maintenance", "Let synchronous rules continue without the old active site.")
            .optional::<String>("skip", "The buckets not to wait for, separated by commas.")
            .optional::<u64>("from_term", "Refuse the request in any other term."),
        Route::new(api::CONFIRM_ROLE, "ConfirmRole", &["admin:Failover"])
            .about("Let this site serve clients with the role that it has.")
            .optional::<String>("group", GROUP)
            .optional::<bool>("accept_incomplete", "Also stop waiting for data that the site has lost or not received yet."),
        Route::new(api::FORCE_FAILOVER, "ForceFailover", &["admin:Failover"])
            .about("Make this site active without the lost sites, whose last writes may be missing.")
            .required::<String>("lost", "All unreachable members, separated by commas.")
            .optional::<String>("group", GROUP)
            .optional::<bool>("active_active", "Make all sites active."),
        Route::new(api::LIST_LATE_WRITES, "ListLateWrites", INSPECT)
            .about("List a page of the keys that a lost site wrote, but delivered only after a forced failover.")
            .optional::<String>("site", "Only this lost site.")
            .optional::<String>("target", "Only this bucket, or BUCKET/PREFIX.")
            .optional::<bool>("exact", "Take the prefix for one whole key.")
            .optional::<String>("group", GROUP)
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new(api::ACCEPT_LATE_WRITES, "AcceptLateWrites", &["admin:Failover", INSPECT_OBJECTS])
            .about("Make a page of late writes current and list them, except in keys that a client has changed since.")
            .required::<String>("site", "The lost site.")
            .required::<String>("target", "A bucket, or BUCKET/PREFIX.")
            .optional::<String>("group", GROUP)
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new(api::REVIEW_LATE_WRITES, "ReviewLateWrites", &["admin:Failover", INSPECT_OBJECTS])
            .about("Decide on a page of late writes, and list them with their new states. A dismissal applies with the last page.")
            .required::<LateAction>("action", "The decision.")
            .required::<String>("target", "A bucket, or BUCKET/PREFIX.")
            .optional::<bool>("exact", "Take the prefix for one whole key.")
            .optional::<bool>("dry_run", "Only list what would happen.")
            .optional::<String>("site", "Only this lost site.")
            .optional::<String>("group", GROUP)
            .optional::<String>("after", "The position that the previous page returned."),
        Route::new(api::LIST_DRILLS, "ListDrills", INFO).about("List the reports of drills, newest first."),
        Route::new(api::GET_DRILL, "GetDrill", INFO)
            .about("Get the report of a drill.")
            .optional::<String>("id", "The drill. Default: the latest."),
        with_drill_plan(Route::new(api::START_DRILL, "StartDrill", &["admin:RunDrill"]))
            .about("Start a failover drill.")
            .optional::<String>("rules", "The rules of a live drill, separated by commas.")
            .optional::<String>("confirm", "The same rules again."),
        with_drill_plan(Route::new(api::START_SITE_DRILL, "StartSiteDrill", &["admin:RunDrill", "admin:Failover"]))
            .about("Start a drill that switches the whole site to a peer and back.")
            .required::<String>("confirm", "The peer again.")
            .optional::<bool>("has_client", "Wait for ReportDrillClient in the step `heal`."),
        Route::new(api::REPORT_DRILL_CLIENT, "ReportDrillClient", &["admin:RunDrill"])
            .about("Add what a client saw to the running drill.")
            .required::<String>("id", "The drill.")
            .required::<u64>("calls", "The number of the client's calls.")
            .required::<u64>("failed", "The calls that failed.")
            .required::<u64>("lost", "The acknowledged writes that were missing afterwards.")
            .required::<u64>("longest_pause_millis", "The longest time without a successful write."),
        Route::new(api::ABORT_DRILL, "AbortDrill", &["admin:RunDrill"]).about("Abort the running drill."),
    ]
}

fn with_drill_plan(route: Route) -> Route {
    route
        .required::<String>("peer", "The peer.")
        .required::<Type>("type", "The failure to rehearse.")
        .required::<Direction>("direction", "The direction of the failure.")
        .required::<u64>("duration_millis", "How long the failure lasts.")
        .required::<u64>("deadline_millis", "The time limit of the whole drill.")
        .required::<u32>("writes_per_second", "The rate of test writes.")
        .required::<u32>("object_bytes", "The size of a test object.")
        .required::<u32>("delete_percent", "The share of deletes among the writes.")
}
