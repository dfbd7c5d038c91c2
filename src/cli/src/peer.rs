//! `isthmus peer`: connects other sites, and manages what they may do at this one.
pub mod invite;
mod restore;

use super::RequestArgs;
use crate::object::locate;
use crate::rule::suspend;
use crate::shared::client::{api, call};
use crate::shared::resource::{self, Listed, OnePeer};
use crate::shared::socket::Error;
use crate::shared::{access, output};
use isthmus_report::state::State;
use isthmus_report::{Kind, PeerReport};
use isthmus_support::exit;

#[derive(clap::Subcommand, Debug)]
pub(super) enum PeerCommand {
    /// List the peers, with their connections and permissions.
    List(RequestArgs),
    /// Print a Peer resource, and who manages it.
    Show(OnePeer),
    /// Create a join token for another site, valid once for an hour.
    #[command(alias = "add")]
    Invite(invite::InviteArgs),
    /// Connect to another site as a peer, using its join token.
    Join(invite::JoinArgs),
    /// Remove a peer and its rules at both sites, and from its group; objects are kept.
    Remove(invite::LeaveArgs),
    /// Replace this site's key for its peers, which then refuse the old one.
    RotateKey(RequestArgs),
    /// Let a peer run drills, create buckets or share users.
    Allow(Permissions),
    /// Take permissions away from a peer.
    Deny(Permissions),
    /// Remove a peer's grant to write to a bucket; objects and rules are kept.
    Revoke {
        /// Name of the peer.
        peer: String,
        /// Bucket or pattern that the grant names.
        bucket: String,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Change the address at which this site reaches a peer, or limit the bandwidth to it.
    Set {
        #[command(flatten)]
        peer: OnePeer,
        /// Connect to the peer at this address.
        #[arg(long, value_name = "HOST:PORT", required_unless_present = "bandwidth_limit")]
        address: Option<String>,
        /// Send at most this many bytes per second to the peer, such as 10Mi, for all buckets together.
        #[arg(long, alias = "bandwidth", value_name = "BYTES|none", value_parser = crate::shared::resource::rate)]
        bandwidth_limit: Option<String>,
    },
    /// Pause all replication to a peer; changes are queued.
    #[command(alias = "pause")]
    Suspend(OnePeer),
    /// Resume replication to a peer.
    Resume(OnePeer),
    /// Compare the bucket settings and accounts with those of a peer.
    Verify(OnePeer),
    /// Get back every bucket and version that a peer, an archive or a cloud copy has and this site lacks.
    Restore(restore::Args),
    /// Show why a peer is behind, or measure the link to it.
    Explain {
        #[command(flatten)]
        peer: OnePeer,
        /// Measure the link by filling it with test data, for 20 seconds unless a number is given.
        #[arg(long, value_name = "SECONDS", num_args = 0..=1)]
        #[arg(default_missing_value = "20", value_parser = locate::parse_seconds)]
        measure: Option<u64>,
    },
}

#[derive(clap::Args, Debug)]
pub(super) struct Permissions {
    /// Name of the peer.
    peer: String,
    /// Permissions to change at this site.
    #[arg(value_enum, value_name = "PERMISSION", required = true, value_delimiter = ',')]
    permissions: Vec<Permission>,
    #[command(flatten)]
    request: RequestArgs,
}

#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
enum Permission {
    /// The peer may run failover drills that involve this site.
    Drills,
    /// The peer may create buckets here, and replicate to them.
    NewBuckets,
    /// The peer may fetch this site's users, with their secret keys.
    GiveUsers,
    /// The peer's users are valid here, which gives its administrators full access.
    TakeUsers,
}

impl Permissions {
    async fn set(&self, is_allowed: bool) -> Result<u8, Error> {
        let value = is_allowed.to_string();
        let parameters = [
            (Permission::Drills, "drills"),
            (Permission::NewBuckets, "offers"),
            (Permission::GiveUsers, "give_users"),
            (Permission::TakeUsers, "take_users"),
        ];
        let named = parameters.into_iter().filter(|(permission, _)| self.permissions.contains(permission));
        change(&self.request, &self.peer, named.map(|(_, parameter)| (parameter, &*value)).collect()).await
    }
}

impl PeerCommand {
    pub async fn run(self) -> Result<u8, Error> {
        match self {
            Self::List(request) => list(&request).await,
            Self::Show(peer) => resource::show(&peer.request, Kind::Peer, &peer.name).await,
            Self::Invite(args) => Ok(invite::invite(&args).await),
            Self::Join(args) => Ok(invite::join(&args).await),
            Self::Remove(args) => Ok(invite::leave(&args).await),
            Self::RotateKey(request) => rotate_key(&request).await,
            Self::Allow(permissions) => permissions.set(true).await,
            Self::Deny(permissions) => permissions.set(false).await,
            Self::Revoke { peer, bucket, request } => change(&request, &peer, vec![("revoke", &bucket)]).await,
            Self::Set { peer, address, bandwidth_limit: limit } => {
                let limit = limit.as_deref().map(|it| if it == "none" { "" } else { it });
                let query = [Some("address").zip(address.as_deref()), Some("bandwidth_limit").zip(limit)];
                change(&peer.request, &peer.name, query.into_iter().flatten().collect()).await
            }
            Self::Suspend(peer) => Ok(suspend::suspend(&links_to(peer)).await),
            Self::Resume(peer) => Ok(suspend::resume(&links_to(peer)).await),
            Self::Verify(peer) => crate::shared::gaps::verify(&peer.request, &peer.name).await,
            Self::Restore(args) => restore::run(&args).await,
            Self::Explain { peer, measure } => locate::peer(&peer.request, &peer.name, measure).await,
        }
    }
}

fn links_to(peer: OnePeer) -> suspend::Selection {
    suspend::Selection { request: peer.request, rule: None, peer: Some(peer.name) }
}

async fn change<'a>(request: &RequestArgs, peer: &'a str, mut query: Vec<(&str, &'a str)>) -> Result<u8, Error> {
    query.push(("name", peer));
    let place = call(&request.socket, api::CHANGE_PEER).query(&query).within(resource::CHANGE_TIMEOUT).send().await?;
    Ok(output::done(request.output, &format!("peer {peer} changed in {place}")))
}

/// Replaces the site's key and CA. Exit code: 1 if a peer may still accept the old key.
async fn rotate_key(request: &RequestArgs) -> Result<u8, Error> {
    let rotated = call(&request.socket, api::ROTATE_PEER_KEY).within(resource::CHANGE_TIMEOUT).send().await?;
    let is_complete = rotated.pending.is_empty();
    output::data_or(request.output, &rotated, || {
        say!("{}  this site has a new key for its peers.", if is_complete { "DONE" } else { "PARTIAL" });
        output::say_files("the old key is refused at", &rotated.confirmed);
        say!("Earlier backups of this site hold the old key, so run isthmus backup again.");
        for (peer, why) in &rotated.pending {
            say!("{peer} may still accept the old key: {why}");
        }
        if !is_complete {
            say!(
                "A peer that is down follows when it returns. At any other, replace the CA that tls.caRef names in the \
                 Peer for this site with:\n"
            );
            say_all!(rotated.ca);
        }
    });
    Ok(if is_complete { exit::OK } else { exit::DEGRADED })
}

async fn list(RequestArgs { socket, output: format }: &RequestArgs) -> Result<u8, Error> {
    let resources = resource::list(socket, Kind::Peer).await?;
    let report = call(socket, api::GET_STATUS).send().await?;
    let find = |name: &str| report.peers.iter().find(|peer| peer.peer == name);
    let peers = Vec::from_iter(resources.iter().map(|resource| Listed { resource, status: find(&resource.name) }));
    let row = |Listed { resource, status }: &Listed<Option<&PeerReport>>| {
        let state = status.map_or("inactive", |peer| State::of_peer(peer, None).word());
        let endpoint = status.map_or("-", |peer| &peer.endpoint);
        let error = status.filter(|peer| !peer.is_up).and_then(|peer| peer.last_error.as_deref()).unwrap_or("-");
        [&resource.name, endpoint, state, resource::manager(resource), error].map(String::from).to_vec()
    };
    if format.is_data() {
        output::data(*format, &peers);
    } else if peers.is_empty() {
        say!("NONE  this site has no peers. Next: isthmus peer invite SITE");
    } else {
        let access = call(socket, api::GET_PEER_ACCESS).send().await?;
        let head = ["PEER", "ENDPOINT", "STATE", "MANAGED BY", "ERROR"];
        say!("{}", output::table(&head, peers.iter().map(row).collect()));
        say_all!(access::text(&output::escaped(&access), *format));
    }
    Ok(exit::OK)
}
