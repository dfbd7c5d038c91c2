//! Chooses a link's starting position: its checkpoint in the journal or, if there is none, the position saved in the
//! store. The position is made durable before the first read, so a restart neither repeats nor skips changes.
use super::{consumer_name, old_brake, recreated};
use crate::outbound::namesakes::{CheckedLink, NamesakeCheck};
use crate::outbound::refill::Refill;
use crate::outbound::resources::SiteResources;
use crate::state::handovers;
use isthmus_backend::source::Source;
use isthmus_backend::{self as store, Cursor, Interest};
use isthmus_journal::{self as journal, LinkId};
use isthmus_link::{Checkpoint, DeleteHold, ExistingPass, ROWS_MAX, Reach, Record, Row, Since};
use isthmus_report::ReasonCode;
use isthmus_rule::FarDoc;
use isthmus_rule::plan::LinkView;
use std::time::Duration;

/// A new link sends a bucket with less than this in the order of its change feed, which delays live changes only briefly.
const BACKFILL_BYTES_MIN: u64 = 1 << 20;
const BACKFILL_VERSIONS_MIN: u64 = 1_000;
/// A bucket that cannot be counted within this time is large.
const COUNT_MAX: Duration = Duration::from_secs(2);

/// Why a link could not start. Starting is retried until it succeeds or the rule changes.
#[derive(Debug, thiserror::Error)]
pub(super) enum Blocked {
    #[error(
        "bucket {0} does not exist at this site; create it with versioning enabled, and with Object Lock if its peers have that"
    )]
    MissingBucket(String),
    #[error("bucket {0} does not exist at this site; create it, with versioning if its source has versions")]
    MissingImportBucket(String),
    #[error("bucket {0} is not versioned; enable versioning to replicate it")]
    Unversioned(String),
    #[error("the suspensions have not been read from the store and the journal yet; see isthmus status --workers")]
    SuspensionsUnknown,
    #[error("cannot suspend the link after a mass delete: {0:#}")]
    NotSuspended(anyhow::Error),
    #[error("store: {0}")]
    Store(#[from] store::Error),
    #[error(transparent)]
    Journal(#[from] journal::Error),
}

impl Blocked {
    /// Returns the condition's cause if an operator must fix the rule or its bucket, or `None` if the problem is temporary.
    pub(super) fn cause(&self) -> Option<ReasonCode> {
        match self {
            Blocked::MissingBucket(_) | Blocked::MissingImportBucket(_) => Some(ReasonCode::BucketNotFound),
            Blocked::Unversioned(_) => Some(ReasonCode::VersioningDisabled),
            Blocked::SuspensionsUnknown | Blocked::NotSuspended(_) | Blocked::Store(_) | Blocked::Journal(_) => None,
        }
    }
}

/// The position from which a link starts or resumes.
pub(super) struct Loaded {
    /// The checkpoint to start from, or `None` for the beginning of the change feed.
    pub checkpoint: Option<Checkpoint>,
    pub rows: Vec<Row>,
    /// Whether the journal had no record of the link.
    pub is_new: bool,
    /// Whether the store has a copy of the link's brake from an earlier release.
    pub has_old_brake: bool,
}

/// Loads a link's position and failed versions from the journal. From then on, the store retains the changes that the link
/// needs.
pub(super) async fn load(
    shared: &SiteResources,
    view: &LinkView,
    id: &LinkId,
    epoch: u64,
    bucket: &str,
    refill: &Refill,
    namesakes: Option<&NamesakeCheck>,
) -> Result<Loaded, Blocked> {
    let (mut checkpoint, rows) = shared.journal.load(id, ROWS_MAX).await?;
    if let Some(namesakes) = namesakes
        && checkpoint.is_none()
    {
        let link = CheckedLink { id, bucket, peer_bucket: &view.destination.bucket, has_run: false };
        Box::pin(namesakes.note_start(link)).await.map_err(store::Error::unavailable)?;
    }
    let floor = shared.store.register(bucket, &consumer_name(id), true).await?;

    // The far end of the rule may have changed while no process ran it. The store must not keep changes for the
    // former one.
    let had_other_destination = |other: &LinkId| {
        let is_same_peer = other.peer.strip_prefix(view.peer.name()).is_some_and(|rest| rest.starts_with('@'));
        other.bucket == id.bucket && is_same_peer && other.peer != id.peer
    };
    let known = shared.journal.links(Some(&id.rule)).await?;
    for (former, _) in known.iter().filter(|(other, _)| had_other_destination(other)) {
        shared.store.deregister(bucket, &consumer_name(former)).await?;
    }

    let former_buckets = recreated::former(&known, id);
    let is_new = checkpoint.is_none();
    let in_store = old_brake::load(&*shared.store, id).await?;
    // A new link ignores the deletes that predate it, but one that has lost its journal must count those that it has not sent.
    let assumed_hold = (is_new && floor.is_some()).then(DeleteHold::default);

    if is_new {
        let has_former = !former_buckets.is_empty();
        checkpoint = match checkpoint_after_data_loss(shared, &known, &former_buckets, bucket, refill).await? {
            Some(checkpoint) => Some(checkpoint),
            None if has_former && view.rule.replicate.existing_objects => {
                Some(recreated::begin(shared, view, id, bucket, floor).await?)
            }
            None => position_without_checkpoint(shared, view, id, bucket, floor).await?,
        };
        if let Some(checkpoint) = checkpoint.clone() {
            shared.journal.record(id, epoch, &Record { checkpoint, ..Record::default() }).await?;
        }
    }

    recreated::retire(shared, bucket, former_buckets).await;

    let in_journal = checkpoint.as_ref().and_then(|checkpoint| checkpoint.delete_hold);
    if let Some(hold) = old_brake::latest(in_journal, in_store).or(assumed_hold) {
        checkpoint.get_or_insert_default().delete_hold = Some(hold);
    }
    Ok(Loaded { checkpoint, rows, is_new, has_old_brake: in_store.is_some() })
}

/// Adds the backlogs that a link takes over from other rules to its position.
pub(super) async fn take_over(
    shared: &SiteResources,
    view: &LinkView,
    id: &LinkId,
    epoch: u64,
    mut loaded: Loaded,
) -> Result<Loaded, Blocked> {
    let mut pending = handovers::pending(&*shared.journal).await?;
    pending.retain(|_, handover| handover.is_for(view));
    for (subject, handover) in pending {
        // Another local bucket may have had the same destination.
        if handover.bucket == id.bucket {
            let checkpoint = loaded.checkpoint.get_or_insert_default();
            handover.backlog.add_to(checkpoint, &view.settings());
            shared.journal.record(id, epoch, &Record { checkpoint: checkpoint.clone(), ..Record::default() }).await?;
            commit(shared, id, &view.rule.bucket, checkpoint).await?;
        }
        shared.journal.set_verb_state(&subject, None).await?;
    }
    Ok(loaded)
}

/// Makes the store retain what a link at this checkpoint has yet to send.
async fn commit(
    shared: &SiteResources,
    id: &LinkId,
    bucket: &str,
    checkpoint: &Checkpoint,
) -> Result<(), store::Error> {
    let positions = match checkpoint.cursor {
        Some(_) => checkpoint.positions_to_commit(),
        None => shared.store.head(bucket).await?.rewound().map(|start| (start.clone(), start)),
    };
    let Some((cursor, floor)) = positions else { return Ok(()) };
    match shared.store.commit(bucket, &consumer_name(id), &cursor, &floor).await {
        // The link's first read finds that too, and starts a comparison.
        Err(store::Error::Expired) => Ok(()),
        committed => committed,
    }
}

/// Loads the position of an import. Without a checkpoint it reads the whole catalog, and skips what the local bucket has.
pub(super) async fn load_import(
    shared: &SiteResources,
    source: &dyn Source,
    id: &LinkId,
    bucket: &str,
) -> Result<Loaded, Blocked> {
    let (checkpoint, rows) = shared.journal.load(id, ROWS_MAX).await?;
    source.register(bucket, &consumer_name(id), false).await?;
    // An import has one link, so the rule's others belong to an earlier bucket, source or direction.
    let known = shared.journal.links(Some(&id.rule)).await?.into_iter().map(|(other, _)| other);
    recreated::retire(shared, bucket, known.filter(|other| other != id).collect()).await;
    Ok(Loaded { is_new: checkpoint.is_none(), checkpoint, rows, has_old_brake: false })
}

/// Returns the starting checkpoint of a link whose former bucket was lost with its store: the beginning of the new change feed,
/// with the same older versions in scope. Returns `None` if a user deleted the bucket, or there is no former one.
async fn checkpoint_after_data_loss(
    shared: &SiteResources,
    known: &[(LinkId, Checkpoint)],
    former: &[LinkId],
    bucket: &str,
    refill: &Refill,
) -> Result<Option<Checkpoint>, Blocked> {
    let checkpoints = known.iter().filter(|(id, _)| former.contains(id)).map(|(_, checkpoint)| checkpoint);
    let Some(former) = checkpoints.min_by_key(|checkpoint| checkpoint.cursor.is_none()) else { return Ok(None) };
    let head = shared.store.head(bucket).await?;
    let is_lost = match &former.cursor {
        // The feed of a store goes on when a bucket is deleted. The cursors of some stores do not tell.
        Some(cursor) => !head.has_passed(cursor) && head.has_passed(&head),
        None => refill.check_now(Some(bucket)).await && refill.open_loss().is_some(),
    };
    if !is_lost {
        return Ok(None);
    }

    let reach = former.reach.clone().map(|reach| Reach { existing: None, ..reach });
    Ok(Some(Checkpoint { reach, ..Checkpoint::default() }))
}

/// Whether live changes should overtake the existing objects of a new link. Commit order and external targets need the feed's order.
async fn needs_backfill(shared: &SiteResources, view: &LinkView, bucket: &str) -> Result<bool, store::Error> {
    if view.is_ordered() || matches!(view.peer, FarDoc::S3(_)) {
        return Ok(false);
    }
    let interest = Interest::under(&view.rule.filter.prefix);
    match tokio::time::timeout(COUNT_MAX, shared.store.backlog(bucket, None, &interest)).await {
        Err(_) | Ok(Err(store::Error::Unavailable(_))) => Ok(true),
        Ok(counted) => counted.map(|all| all.bytes >= BACKFILL_BYTES_MIN || all.versions >= BACKFILL_VERSIONS_MIN),
    }
}

/// Returns the starting position of a link that the journal does not know. `None` means the beginning of the feed.
///
/// If the store knows the link, the journal was lost, and only the floor that the store keeps is certain. Changes
/// behind the floor are read again. What lies before it is compared with the peer, since the rule may have been a
/// different one. A new link begins at the end of the feed if its rule leaves existing objects where they are, or if it sends
/// them as a backfill.
async fn position_without_checkpoint(
    shared: &SiteResources,
    view: &LinkView,
    id: &LinkId,
    bucket: &str,
    floor: Option<Cursor>,
) -> Result<Option<Checkpoint>, Blocked> {
    let scope = view.settings().scope();
    let at = shared.clock.now_millis();
    let wants_existing = view.rule.replicate.existing_objects;

    let (cursor, reach, committed_through) = match floor {
        Some(floor) if wants_existing => {
            tracing::warn!(bucket, rule = %view.rule.name, peer = view.peer.name(), "The journal has no checkpoint for a link that ran before; comparing all keys with the peer.");
            let pass = ExistingPass { cursor: None, until: floor.clone(), except: None, compares: true };
            (floor, Reach { covered: Some(scope), since: None, existing: Some(pass) }, 0)
        }
        // It is no longer known from when on the rule copies. What the feed still holds for the peer is sent.
        Some(floor) => (floor, Reach { since: Some(Since { at, scope, remade: None }), ..Reach::default() }, 0),
        None if wants_existing => {
            if !needs_backfill(shared, view, bucket).await? {
                return Ok(None);
            }
            let head = shared.store.head(bucket).await?;
            let pass = ExistingPass { cursor: None, until: head.clone(), except: None, compares: false };
            (head, Reach { covered: Some(scope), since: None, existing: Some(pass) }, 0)
        }
        None => {
            let head = shared.store.head(bucket).await?;
            // If the journal is lost before the first change, the store still knows where the link began.
            shared.store.commit(bucket, &consumer_name(id), &head, &head).await?;
            let at = shared.clock.now_millis();
            (head, Reach { since: Some(Since { at, scope, remade: None }), ..Reach::default() }, at)
        }
    };

    // Until a backfill or comparison has ended, nothing before the cursor is known to be replicated.
    let floor = reach.existing.is_none().then(|| cursor.clone());
    Ok(Some(Checkpoint { cursor: Some(cursor), floor, committed_through, reach: Some(reach), delete_hold: None }))
}
