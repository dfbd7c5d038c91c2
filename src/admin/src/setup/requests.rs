//! The admin socket's routes for `invite`, `join`, `replicate`, `leave` and resources, and their JSON responses.
//! An error is returned as plain text with status 400.
use super::error::Error;
use super::key_rotation::Rotation;
use super::migration::Change;
use super::replication::terms::{ReplicationTerms, copyable};
use super::rules::settings::{PeerSettings, RuleSettings};
use super::site_replication::{Introductions, SiteOutcome, SiteRequest};
use super::{LocalSite, access};
use crate::operations::{self as api, RouteGroup, Serve};
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::handler::Handler as _;
use axum::response::Response;
use axum::{Json, Router};
use isthmus_report::resources::RuleRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::sync::Arc;

/// The rows of the route table whose responses are types of this module.
pub(crate) mod setup {
    use super::{Invited, Joined, LeaveReport, Replicated};
    use crate::operations::{Operation, declare};
    use crate::setup::access::PeerAccess;
    use crate::setup::failover::readiness::Readiness;
    use crate::setup::key_rotation::KeyRotated;
    use crate::setup::migration::Changed;
    use crate::setup::replication::finish::BucketReach;
    use crate::setup::replication::verdict::ReadBack;
    use crate::setup::site_replication::{Detour, SiteOutcome, SiteStopped};
    use crate::setup::users::leak::KeyAtPeer;

    declare! {
        GET_PEER_ACCESS: GET "/peer-access" => Vec<PeerAccess>;
        GET_REPLICATION_SETUP: GET "/replicate" => ReadBack;
        INVITE_SITE: POST "/invite" => Invited;
        JOIN_SITE: POST "/join" => Joined;
        LEAVE_PEER: POST "/leave" => LeaveReport;
        ROTATE_PEER_KEY: POST "/peer-key" => KeyRotated;
        CHECK_KEY_AT_PEERS: GET "/keys/peers" => Vec<KeyAtPeer>;
        LIST_DETOURS: GET "/detours" => Vec<Detour>;
        SET_UP_REPLICATION: POST "/replicate" => Replicated;
        FINISH_REPLICATION_SETUP: POST "/replicate/finish" => BucketReach;
        SET_UP_SITE_REPLICATION: POST "/site-replication" => SiteOutcome;
        STOP_SITE_REPLICATION: DELETE "/site-replication" => SiteStopped;
        CHANGE_MIGRATION: POST "/migrate" => Changed;
        GET_FAILOVER_READINESS: GET "/readiness" => Readiness;
    }
}

/// The largest request of `isthmus migrate`, which may contain an IAM export.
const MIGRATE_BYTES_MAX: usize = 64 << 20;

/// The answer to `isthmus peer invite`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Invited {
    /// The site that may join.
    pub site: String,
    pub token: String,
    /// When the token expires, in Unix milliseconds.
    pub until_millis: u64,
    /// The address that the invited site will connect to.
    pub endpoint: String,
}

/// The answer to `isthmus peer join`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Joined {
    /// The ID of the inviting site.
    pub peer: String,
    /// The files or objects written at this site. `there` lists those at the peer.
    pub files: Vec<String>,
    pub there: Vec<String>,
    /// The address at which the other site reaches this one.
    pub reached_at: String,
}

/// The answer to `isthmus replicate`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Replicated {
    /// The name of the rule that sends the bucket to the peer. Empty with `--from`, where this site only receives.
    pub rule: String,
    /// The buckets and resources created or changed at this site. `there` lists the changes at the peer.
    pub files: Vec<String>,
    pub there: Vec<String>,
    /// The command that must still be run at the peer, if any.
    #[serde(default)]
    pub run_at_peer: Option<String>,
    /// The error returned when the peer was asked to send the bucket. `None` if there was none, or if the peer is only
    /// waiting for its administrator to run the matching command.
    #[serde(default)]
    pub peer_error: Option<String>,
}

/// The answer to `isthmus peer remove`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct LeaveReport {
    pub peer: String,
    /// The ID of this site.
    pub own: String,
    /// The files or objects removed at this site. `there` lists those at the peer.
    pub files: Vec<String>,
    pub there: Vec<String>,
    /// The error that prevented the removal at the peer, if any.
    pub trouble: Option<String>,
}

/// The query parameters of all routes.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct JoiningQuery {
    site: String,
    address: Option<String>,
    token: String,
    access_key: String,
    bucket: String,
    peer: String,
    both: bool,
    /// The peer of `replicate --from`.
    from: Option<String>,
    /// Names of settings, separated by commas.
    copy_settings: String,
    history_days: Option<NonZeroU32>,
    recovery_days: Option<NonZeroU32>,
    /// Names of peers, separated by commas.
    peers: Option<String>,
}

/// The query parameter that names a rule.
#[derive(Debug, Deserialize)]
struct RuleQuery {
    name: String,
}

type Site = State<Arc<LocalSite>>;
type Params = Query<JoiningQuery>;

/// Returns the admin socket's routes for joining, leaving and setting up replication.
pub fn routes(local: Arc<LocalSite>) -> Router {
    Router::new()
        .serve(setup::INVITE_SITE, async |site: Site, query: Params| {
            answer(site.joining().invite(&query.site, query.address.as_deref()).await)
        })
        .serve(setup::JOIN_SITE, async |site: Site, query: Params| {
            answer(site.joining().join(&query.token, query.address.as_deref()).await)
        })
        .serve(setup::SET_UP_REPLICATION, replicate)
        .serve(setup::FINISH_REPLICATION_SETUP, async |site: Site, query: Params| {
            answer(site.replication().finish_bucket(&query.bucket).await)
        })
        .serve(setup::SET_UP_SITE_REPLICATION, async |site: Site, request: Json<SiteRequest>| {
            answer(replicate_site(&site, request.0).await)
        })
        .serve(setup::GET_REPLICATION_SETUP, async |site: Site, query: Params| {
            answer(site.replication().read_back(&query.bucket, &query.peer).await)
        })
        .serve(setup::GET_PEER_ACCESS, peer_access)
        .serve(setup::CHECK_KEY_AT_PEERS, async |site: Site, query: Params| {
            answer(site.users().key_at_peers(&query.access_key).await)
        })
        .serve(api::ALLOW_FAILOVER, crate::setup::failover::group::allow)
        .serve(api::DENY_FAILOVER, crate::setup::failover::group::remove)
        .serve(setup::GET_FAILOVER_READINESS, async |site: Site, query: Params| {
            answer(site.readiness_check().readiness(&query.peer).await)
        })
        .serve(api::LIST_RESOURCES, async |site: Site| answer(site.rule_editor().resources().await))
        .serve(api::CREATE_RULE, async |site: Site, query: Params, rule: Json<RuleRequest>| {
            answer(site.rule_editor().create_rule(&rule, query.recovery_days.map(NonZeroU32::get)).await)
        })
        .serve(api::DELETE_RULE, async |site: Site, rule: Query<RuleQuery>| {
            answer(site.rule_editor().remove_rule(&rule.name).await)
        })
        .serve(setup::LEAVE_PEER, async |site: Site, query: Params| answer(site.joining().leave(&query.peer).await))
        .serve(setup::CHANGE_MIGRATION, migrate.layer(DefaultBodyLimit::max(MIGRATE_BYTES_MAX)))
        .serve(api::CHANGE_RULE, async |site: Site, Query(new): Query<RuleSettings>| answer(new.apply(&site).await))
        .serve(api::CHANGE_PEER, async |site: Site, Query(new): Query<PeerSettings>| answer(new.apply(&site).await))
        .with_state(local)
}

/// Returns the routes that also talk to the members of a SiteReplication.
pub fn group_routes(introductions: Arc<Introductions>) -> Router {
    Router::new()
        .serve(setup::STOP_SITE_REPLICATION, stop_site)
        .serve(setup::LIST_DETOURS, async |group: State<Arc<Introductions>>| answer(Ok(group.detours().await)))
        .with_state(introductions)
}

/// Returns the route that replaces the site's key.
pub fn key_routes(rotation: Arc<Rotation>) -> Router {
    let rotate = async |rotation: State<Arc<Rotation>>| answer(rotation.rotate().await);
    Router::new().serve(setup::ROTATE_PEER_KEY, rotate).with_state(rotation)
}

fn answer<T: Serialize>(result: Result<T, Error>) -> Response {
    RouteGroup::Joining.respond(result)
}

async fn replicate(State(local): Site, Query(query): Params) -> Response {
    let names = query.copy_settings.split(',').filter(|name| !name.is_empty());
    let copy = match names.map(copyable).collect() {
        Ok(copy) => copy,
        Err(why) => return answer::<()>(Err(Error::Invalid(why))),
    };
    let send = query.from.is_none();
    let receive = query.both || query.from.is_some();
    let terms = ReplicationTerms { send, receive, copy, ..ReplicationTerms::default() };
    let peer = query.from.unwrap_or(query.peer);
    let [history, recovery] = [query.history_days, query.recovery_days].map(|days| days.map(NonZeroU32::get));
    answer(local.replication().replicate(&query.bucket, &peer, &terms, history, recovery).await)
}

async fn replicate_site(local: &LocalSite, request: SiteRequest) -> Result<SiteOutcome, Error> {
    let service = local.site_replication();
    let request = service.with_invited_window(service.resolve_no_window(request).await?);

    // A dry run for a site that has yet to join only checks the options.
    let is_check = request.dry_run && request.on_join;
    let mut bucket_notes = if is_check { Vec::new() } else { service.bucket_notes(&request).await };
    let mut outcome = service.replicate_site(&request).await?;
    bucket_notes.append(&mut outcome.bucket_notes);
    Ok(SiteOutcome { bucket_notes, ..outcome })
}

async fn stop_site(State(introductions): State<Arc<Introductions>>, Query(query): Params) -> Response {
    let peers = Vec::from_iter(query.peers.iter().flat_map(|peers| peers.split(',')).map(String::from));
    answer(introductions.stop(&peers).await)
}

async fn peer_access(State(local): Site) -> Response {
    let consents = local.replication().consents().pending(local.clock.now_millis());
    answer(consents.map(|consents| access::with_members(&local.rules.borrow(), &local.site, &consents)))
}

async fn migrate(State(local): Site, Json(change): Json<Change>) -> Response {
    answer(local.migrations().migrate(&change).await)
}
