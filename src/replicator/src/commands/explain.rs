//! Implements `isthmus object locate` for an object: shows the replication state of each version and why it has not reached a
//! peer. It queries the links and the peers, and reports "unknown" if neither can tell.
use crate::error::AdminError;
use crate::monitoring::link_status::LinkStatus;
use crate::outbound::run::question::LinkQuestion;
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::send::foreign::{compare, mirror};
use anyhow::{Context, anyhow, bail};
use isthmus_backend::Error;
use isthmus_link::planted::{self, Planted};
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Core, Item, KeyRange, RangeQuestion};
use isthmus_link::{Reason, RowState, VersionStatus, why_not};
use isthmus_peer::client::Connection;
use isthmus_peer::frame::reconcile::{Answer, Question};
use isthmus_report::LinkReport;
use isthmus_report::answer::{Explained, Place, VersionPlaces, VersionState};
use isthmus_rule::plan::{self, LinkName, LinkView};
use std::time::Duration;
use storage_model::version::{Version, VersionId, VersionKind};
use tokio::time::timeout;

/// The number of newest versions that are always listed. Older ones are listed only if they are not replicated, up to the
/// same number.
const VERSIONS_MAX: usize = 100;
/// How long a peer may take to say what it holds.
const PEER_TIMEOUT: Duration = Duration::from_secs(4);

/// What a peer holds of an object, sorted by version ID, in the form in which links compare.
type PeerItems = Vec<Item>;

/// Explains the replication state of objects.
pub struct Explainer {
    pub(crate) site_id: String,
    pub(crate) status: LinkStatus,
}

impl Explainer {
    /// Explains the replication state of one version of an object, or of all its listed versions, newest first.
    ///
    /// # Errors
    /// [`AdminError`]: no such bucket or version here, or the local store does not answer.
    pub async fn explain(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<Explained, AdminError> {
        let store = &self.status.store;
        let read = match id {
            Some(id) => store.stat(bucket, key, id).await.map(|read| read.into_iter().collect()),
            None => store.versions_of(bucket, key).await,
        };
        let versions: Vec<Version> = read.map_err(|e| match e {
            Error::NoSuchBucket(_) | Error::NoSuchKey | Error::NoSuchVersion => AdminError::NotFound(e.to_string()),
            _ => AdminError::Unavailable(e.to_string()),
        })?;
        if versions.is_empty() {
            return Err(AdminError::NotFound(format!("no version of {bucket}/{key} exists at this site")));
        }
        let mut places: Vec<Vec<Place>> = versions.iter().map(|_| Vec::new()).collect();
        let set = self.status.links.applied();
        let links = plan::links(&set, &self.status.site)
            .into_iter()
            .filter(|(_, view)| view.rule.bucket == bucket && !view.rule.is_import());
        let reports: Vec<LinkReport> = self.status.reports().into_iter().filter(|l| l.bucket == bucket).collect();
        for (name, view) in links {
            let standings = self.status.links.ask(&name, |tell| LinkQuestion::Standing(versions.clone(), tell)).await;
            let is_of_link = |l: &LinkReport| l.rule == view.rule.name && l.peer == view.peer.name();
            let report = reports.iter().find(|link| is_of_link(link)).cloned();
            let since = report.as_ref().and_then(|l| l.copies_since);
            let rule = Projection { since, ..Projection::of(&view.settings()) };
            let at_peer = self.at_peer(&name, &view, &rule, key).await;
            let expected = match (self.status.links.destination(&name), &at_peer) {
                (Some((Some(FarEnd::S3(end)), _)), Ok(items)) if end.target.is_mirror() => {
                    mirror::expected(&**store, (bucket, key), &rule, items).await.ok()
                }
                _ => None,
            };
            for (number, version) in versions.iter().enumerate() {
                let standing = standings.as_ref().and_then(|all| all.get(number));
                let (state, why) = match state(&view, &rule, version, standing, &at_peer, report.as_ref()) {
                    (VersionState::Pending, _) if expected.is_some_and(|id| id != Some(version.id)) => {
                        let is_applied = version.is_delete_marker() && at_peer.as_ref().is_ok_and(Vec::is_empty);
                        let state = if is_applied { VersionState::Replicated } else { VersionState::NotInScope };
                        (state, "the target holds only current objects".to_owned())
                    }
                    found => found,
                };
                let (rule, peer) = (view.rule.name.clone(), view.peer.name().to_string());
                places[number].push(Place { rule, peer, state: state.into(), why });
            }
        }
        let mut all = versions.iter().zip(places).map(|(version, places)| version_places(version, places));
        let mut versions: Vec<_> = all.by_ref().take(VERSIONS_MAX).collect();
        let is_open = |place: &Place| !matches!(place.state(), VersionState::Replicated | VersionState::NotInScope);
        versions.extend(all.filter(|version| version.places.iter().any(is_open)).take(VERSIONS_MAX));
        let problems = self.status.rules.borrow().problems.clone().into_iter();
        let of_rules = problems.filter(|p| p.document.starts_with("ReplicationRule/"));
        let not_in_force = of_rules.map(|p| format!("{}: {}: {}", p.document, p.cause.word(), p.message)).collect();
        let (site, bucket, key) = (self.site_id.clone(), bucket.into(), key.into());
        Ok(Explained { site, bucket, key, versions, not_in_force })
    }

    /// Lists the versions that this site has permanently deleted, with the peers that keep them because their rule does not
    /// replicate the delete. The state is unknown if the peer is unreachable, or did not get the version from this site.
    ///
    /// # Errors
    /// [`AdminError`]: no such bucket here, or the local store does not answer.
    pub async fn kept_at_peers(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<Explained, AdminError> {
        let mut deleted = match self.status.store.stretch(bucket, key, None, 1).await {
            Ok(stretch) => stretch.versions,
            Err(e @ Error::NoSuchBucket(_)) => return Err(AdminError::NotFound(e.to_string())),
            Err(e) => return Err(AdminError::Unavailable(e.to_string())),
        };
        deleted.retain(|version| {
            version.key == key
                && id.is_none_or(|id| id == version.id)
                && version.purged().is_some_and(|it| it.origin.as_str() == self.site_id && !it.removes_marker())
        });
        let mut versions = Vec::from_iter(deleted.iter().map(|version| version_places(version, Vec::new())));
        let set = self.status.links.applied();
        for (name, view) in plan::links(&set, &self.status.site) {
            if deleted.is_empty() || view.rule.bucket != bucket || view.rule.is_import() {
                continue;
            }
            let rule = Projection::of(&view.settings());
            let is_sent = |version: &Version| version.purged().is_some_and(|purge| rule.sends_purge(purge));
            if deleted.iter().all(is_sent) || !key.starts_with(&rule.prefix) {
                continue;
            }
            // With this projection, the peer also reports its own deletes.
            let at_peer = self.at_peer(&name, &view, &Projection { version_deletes: true, ..rule }, key).await;
            for (version, shown) in deleted.iter().zip(&mut versions) {
                let is_own = shown.origin.as_ref() == Some(&self.site_id);
                let Some((state, why)) = state_of_deleted(version.id, is_own, &at_peer) else { continue };
                let (rule, peer) = (view.rule.name.clone(), view.peer.name().to_string());
                shown.places.push(Place { rule, peer, state: state.into(), why });
            }
        }
        versions.retain(|version| !version.places.is_empty());
        versions.sort_by_key(|version| std::cmp::Reverse(version.born_millis));
        versions.truncate(VERSIONS_MAX);
        let (site, bucket, key) = (self.site_id.clone(), bucket.into(), key.into());
        Ok(Explained { site, bucket, key, versions, not_in_force: Vec::new() })
    }

    /// What the peer of a link holds of an object, or why that is not known.
    async fn at_peer(
        &self,
        name: &LinkName,
        view: &LinkView,
        rule: &Projection,
        key: &str,
    ) -> anyhow::Result<PeerItems> {
        let (far_end, reason) = self.status.links.destination(name).context("no connection to the peer")?;
        let Some(far) = far_end else {
            bail!("the peer is unreachable: {}", reason.unwrap_or_else(|| "connecting".into()));
        };
        let connection = match far {
            FarEnd::Site(connection) => connection,
            FarEnd::Import(_) => bail!("the rule reads from this peer and sends nothing to it"),
            FarEnd::S3(end) => {
                let items = timeout(PEER_TIMEOUT, compare::items(&end, key)).await;
                let late = |_| anyhow!("the S3 target did not respond within {}s", PEER_TIMEOUT.as_secs());
                return Ok(items.map_err(late)?.map_err(|e| anyhow!(e))?.into_values().collect());
            }
        };
        let prefix = if key.starts_with(&rule.prefix) { key } else { return Ok(PeerItems::new()) };
        let projection = Projection { prefix: prefix.into(), ..rule.clone() };
        let items = timeout(PEER_TIMEOUT, items_of(&connection, &view.destination.bucket, &projection, key)).await;
        items.map_err(|_| anyhow!("the peer did not respond within {}s", PEER_TIMEOUT.as_secs()))?
    }
}

/// Requests the peer's items for one key, page by page.
async fn items_of(peer: &Connection, bucket: &str, projection: &Projection, key: &str) -> anyhow::Result<PeerItems> {
    let mut all = PeerItems::new();
    loop {
        // Only this key: it is the first one with itself as the prefix.
        let range = KeyRange { after: None, upto: Some(key.into()) };
        let behind = all.last().map(|item| (item.key.clone(), item.version_id));
        let question = Question {
            bucket: bucket.into(),
            projection: projection.clone(),
            ask: RangeQuestion::Items { range, behind },
            unknown: Default::default(),
        };
        let (items, is_last) = match peer.ask(question).await.map_err(|e| anyhow!("{e}"))?.0 {
            Answer::Items { items, is_last } => (items, is_last),
            Answer::Refused(why) | Answer::Unavailable(why) => bail!("the peer could not answer the request: {why}"),
            _ => bail!("the peer sent an unexpected response"),
        };
        all.extend(items.into_iter().filter(|item| item.key == key));
        if is_last {
            return Ok(all);
        }
    }
}

/// State and reason of a version whose delete is not replicated, or `None` if the peer does not have it.
fn state_of_deleted(
    id: VersionId,
    is_own: bool,
    at_peer: &anyhow::Result<PeerItems>,
) -> Option<(VersionState, String)> {
    let items = match at_peer {
        Ok(items) => items,
        Err(reason) => return Some((VersionState::Unknown, reason.to_string())),
    };
    match items.binary_search_by_key(&id, |item| item.version_id) {
        Ok(index) if items[index].is_deleted() => None,
        Ok(_) => Some((VersionState::NotInScope, "the peer keeps the version".into())),
        Err(_) if is_own => None,
        Err(_) => Some((VersionState::Unknown, "the peer has not deleted the version, if it has it".into())),
    }
}

/// State and reason of one version on one link.
fn state(
    view: &LinkView,
    rule: &Projection,
    version: &Version,
    standing: Option<&VersionStatus>,
    at_peer: &anyhow::Result<PeerItems>,
    report: Option<&LinkReport>,
) -> (VersionState, String) {
    // The current rule decides, because the link may run in another process or still have the previous rule.
    if let Some(why) = why_not(&view.settings(), version) {
        return (VersionState::NotInScope, why.into());
    }
    let is_compared = |item: &Item| item.hash.is_some();
    let is_sent = rule.item(version).as_ref().is_some_and(is_compared);
    let ours = Projection { since: None, ..rule.clone() }.item(version).filter(is_compared);
    let is_too_old = ours.is_some() && !is_sent;
    let is_there = |theirs: &Item| match &ours {
        Some(ours) => ours.is_within(theirs),
        None if version.purged().is_some() => theirs.is_deleted(),
        None => theirs.hash.is_none() && matches!(theirs.core(), Core::State(_)),
    };
    let peer_item = match at_peer {
        Ok(items) => {
            if ours.as_ref().is_some_and(|ours| ours.is_deleted_in(items))
                && !planted::has(Planted::DeletedAtPeerIsThere)
            {
                let state = if is_sent { VersionState::DeletedAtPeer } else { VersionState::NotInScope };
                return (state, "the version was permanently deleted at the peer, and is not sent again".into());
            }
            if let Some(id) = ours.as_ref().and_then(|ours| ours.twin_in(items)) {
                let why =
                    format!("stored as version {id}, because both sites wrote the key before versioning was enabled");
                return (VersionState::Replicated, why);
            }
            items.binary_search_by_key(&version.id, |item| item.version_id).ok().map(|index| &items[index])
        }
        Err(_) => None,
    };
    match peer_item {
        Some(theirs) if is_there(theirs) => return (VersionState::Replicated, String::new()),
        _ if is_too_old && report.is_some_and(LinkReport::is_of_remade_bucket) => {
            let command = format!("isthmus rule verify {} --repair --existing", view.rule.name);
            let why = "the bucket was recreated, and this version was written before that was detected";
            return (VersionState::Suspended, format!("{why}; to replicate it, run {command}"));
        }
        _ if is_too_old => {
            let why = "the version is older than the rule, and the rule does not replicate existing objects";
            return (VersionState::NotInScope, why.into());
        }
        _ if !is_sent => {
            return (VersionState::NotInScope, "the rule does not replicate the version in its current state".into());
        }
        _ => {}
    }
    if let Some(c) = report.and_then(|l| l.conditions.iter().find(|c| c.holds)) {
        return (VersionState::Blocked, format!("{}: {}", c.reason, c.message));
    }
    let older = if peer_item.is_some() { "the peer has an older state of this version; " } else { "" };
    let (state, why) = state_on_link(view, standing, at_peer.is_ok(), report);
    match at_peer {
        Ok(_) => (state, format!("{older}{why}")),
        Err(reason) if why.is_empty() => (state, reason.to_string()),
        Err(reason) => (state, format!("{why}; {reason}")),
    }
}

/// State and reason of a version that the rule sends and the peer lacks, as far as its link knows.
fn state_on_link(
    view: &LinkView,
    standing: Option<&VersionStatus>,
    is_peer_known: bool,
    report: Option<&LinkReport>,
) -> (VersionState, String) {
    match (standing, report.and_then(|l| l.suspended.as_ref())) {
        (Some(VersionStatus::Row(row)), _) if row.state == RowState::Parked => (
            VersionState::Parked,
            format!(
                "rejected {} times: {}; fix the cause and run isthmus rule retry {}",
                row.attempts, row.last_error, view.rule.name
            ),
        ),
        (_, Some(suspended)) => (VersionState::Suspended, suspended.cause()),
        (Some(VersionStatus::Row(row)), _) if row.reason == Reason::ClockAhead => (
            VersionState::ClockAhead,
            "the version's timestamp is ahead of the peer's clock; it is retried when that clock catches up".into(),
        ),
        (Some(VersionStatus::Row(row)), _) => (
            VersionState::Failed,
            format!("failed {} times and will be retried automatically: {}", row.attempts, row.last_error),
        ),
        (Some(VersionStatus::Flying), _) => (VersionState::InFlight, "transfer in progress".into()),
        (Some(VersionStatus::Queued { .. }), _) => (VersionState::Pending, "queued for transfer".into()),
        (None, _) => (VersionState::Unknown, "this process does not own the link; ask the replicator that does".into()),
        (_, _) if is_peer_known => (VersionState::Pending, "not yet read from the change feed".into()),
        (_, _) => (VersionState::Unknown, String::new()),
    }
}

fn version_places(version: &Version, places: Vec<Place>) -> VersionPlaces {
    let birth = version.birth.as_ref();
    VersionPlaces {
        version_id: version.id.to_string(),
        origin: birth.map(|b| b.order.origin.as_str().to_string()),
        born_millis: birth.map(|b| b.order.hlc.millis()),
        is_delete_marker: birth.is_some_and(|b| b.kind == VersionKind::DeleteMarker),
        is_purged: version.purged().is_some(),
        places,
    }
}
