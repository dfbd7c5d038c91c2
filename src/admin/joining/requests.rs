//! The admin socket's routes for `invite`, `join`, `replicate`, `leave` and resources, and their JSON responses.
//! An error is returned as plain text with status 400.
use super::error::Error;
use super::group::{Introductions, SiteRequest};
use super::migrate::Change;
use super::rotation::Rotation;
use super::settings::{PeerSettings, RuleSettings};
use super::terms::{Terms, copyable};
use super::{Joining, access};
use axum::extract::{DefaultBodyLimit, Query, State};
use axum::handler::Handler as _;
use axum::response::Response;
use axum::{Json, Router};
use isthmus_report::resources::RuleRequest;
use isthmus_routes::error::RouteGroup;
use isthmus_routes::{self as api, Serve};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::sync::Arc;

/// The rows of the route table whose responses are types of this module.
pub(crate) mod setup {
    use super::{Invited, Joined, LeaveReport, Replicated};
    use crate::joining::finish::BucketReach;
    use crate::joining::group::{Detour, SiteOutcome, SiteStopped};
    use crate::joining::rotation::KeyRotated;
    use crate::joining::{access::PeerAccess, migrate::Changed, readiness::Readiness, verdict::ReadBack};
    use isthmus_routes::{Operation, operations};

    operations! {
        GET_PEER_ACCESS: GET "/peer-access" => Vec<PeerAccess>;
        GET_REPLICATION_SETUP: GET "/replicate" => ReadBack;
        INVITE_SITE: POST "/invite" => Invited;
        JOIN_SITE: POST "/join" => Joined;
        LEAVE_PEER: POST "/leave" => LeaveReport;
        ROTATE_PEER_KEY: POST "/peer-key" => KeyRotated;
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

/// The former name of [`LeaveReport`].
#[deprecated(note = "use `LeaveReport`")]
pub type Left = LeaveReport;

/// The query parameters of all routes.
#[derive(Debug, Default, Deserialize)]
struct JoiningQuery {
    site: Option<String>,
    address: Option<String>,
    token: Option<String>,
    bucket: Option<String>,
    peer: Option<String>,
    #[serde(default)]
    both: bool,
    /// The peer of `replicate --from`.
    from: Option<String>,
    #[serde(default)]
    version_deletes: bool,
    /// Names of settings, separated by commas.
    #[serde(default)]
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

/// Returns the admin socket's routes for joining, leaving and setting up replication.
pub fn routes(joining: Arc<Joining>) -> Router {
    Router::new()
        .serve(setup::INVITE_SITE, invite)
        .serve(setup::JOIN_SITE, join)
        .serve(setup::SET_UP_REPLICATION, replicate)
        .serve(setup::FINISH_REPLICATION_SETUP, finish)
        .serve(setup::SET_UP_SITE_REPLICATION, replicate_site)
        .serve(setup::GET_REPLICATION_SETUP, read_back)
        .serve(setup::GET_PEER_ACCESS, peer_access)
        .serve(api::ALLOW_FAILOVER, super::failover_group::allow)
        .serve(api::DENY_FAILOVER, super::failover_group::remove)
        .serve(setup::GET_FAILOVER_READINESS, readiness)
        .serve(api::LIST_RESOURCES, resources)
        .serve(api::CREATE_RULE, create_rule)
        .serve(api::DELETE_RULE, remove_rule)
        .serve(setup::LEAVE_PEER, leave)
        .serve(setup::CHANGE_MIGRATION, migrate.layer(DefaultBodyLimit::max(MIGRATE_BYTES_MAX)))
        .serve(api::CHANGE_RULE, change_rule)
        .serve(api::CHANGE_PEER, change_peer)
        .with_state(joining)
}

/// Returns the routes that also talk to the members of a SiteReplication.
pub fn group_routes(introductions: Arc<Introductions>) -> Router {
    Router::new()
        .serve(setup::STOP_SITE_REPLICATION, stop_site)
        .serve(setup::LIST_DETOURS, detours)
        .with_state(introductions)
}

/// Returns the route that replaces the site's key.
pub fn key_routes(rotation: Arc<Rotation>) -> Router {
    Router::new().serve(setup::ROTATE_PEER_KEY, rotate_key).with_state(rotation)
}

fn answer<T: Serialize>(result: Result<T, Error>) -> Response {
    RouteGroup::Joining.respond(result)
}

async fn invite(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.invite(&query.site.unwrap_or_default(), query.address.as_deref()).await)
}

async fn join(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.join(&query.token.unwrap_or_default()).await)
}

async fn replicate(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    let names = query.copy_settings.split(',').filter(|name| !name.is_empty());
    let copy = match names.map(copyable).collect() {
        Ok(copy) => copy,
        Err(why) => return answer::<()>(Err(Error::Invalid(why))),
    };
    let (send, receive) = (query.from.is_none(), query.both || query.from.is_some());
    let terms = Terms { send, receive, version_deletes: query.version_deletes, copy };
    let (bucket, peer) = (query.bucket.unwrap_or_default(), query.from.or(query.peer).unwrap_or_default());
    answer(
        joining
            .replicate(
                &bucket,
                &peer,
                &terms,
                query.history_days.map(NonZeroU32::get),
                query.recovery_days.map(NonZeroU32::get),
            )
            .await,
    )
}

async fn finish(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.finish_bucket(&query.bucket.unwrap_or_default()).await)
}

async fn replicate_site(State(joining): State<Arc<Joining>>, Json(request): Json<SiteRequest>) -> Response {
    answer(joining.replicate_site(&request).await)
}

async fn stop_site(State(introductions): State<Arc<Introductions>>, Query(query): Query<JoiningQuery>) -> Response {
    let peers = Vec::from_iter(query.peers.iter().flat_map(|peers| peers.split(',')).map(String::from));
    answer(introductions.stop(&peers).await)
}

async fn detours(State(introductions): State<Arc<Introductions>>) -> Response {
    answer(Ok(introductions.detours().await))
}

async fn rotate_key(State(rotation): State<Arc<Rotation>>) -> Response {
    answer(rotation.rotate().await)
}

async fn read_back(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.read_back(&query.bucket.unwrap_or_default(), &query.peer.unwrap_or_default()).await)
}

async fn peer_access(State(joining): State<Arc<Joining>>) -> Response {
    let consents = joining.consents().pending(joining.clock.now_millis());
    answer(consents.map(|consents| access::with_members(&joining.rules.borrow(), &joining.site, &consents)))
}

async fn readiness(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.readiness(&query.peer.unwrap_or_default()).await)
}

async fn migrate(State(joining): State<Arc<Joining>>, Json(change): Json<Change>) -> Response {
    answer(joining.migrate(&change).await)
}

async fn leave(State(joining): State<Arc<Joining>>, Query(query): Query<JoiningQuery>) -> Response {
    answer(joining.leave(&query.peer.unwrap_or_default()).await)
}

async fn resources(State(joining): State<Arc<Joining>>) -> Response {
    answer(joining.resources().await)
}

async fn create_rule(State(joining): State<Arc<Joining>>, Json(request): Json<RuleRequest>) -> Response {
    answer(joining.create_rule(&request).await)
}

async fn remove_rule(State(joining): State<Arc<Joining>>, Query(query): Query<RuleQuery>) -> Response {
    answer(joining.remove_rule(&query.name).await)
}

async fn change_rule(State(joining): State<Arc<Joining>>, Query(settings): Query<RuleSettings>) -> Response {
    answer(settings.apply(&joining).await)
}

async fn change_peer(State(joining): State<Arc<Joining>>, Query(settings): Query<PeerSettings>) -> Response {
    answer(settings.apply(&joining).await)
}
