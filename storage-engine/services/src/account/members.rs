//! The store's side of sharing accounts among member sites, any of which may change them. The replicators carry its messages.
//!
//! Each store pulls the `ledger` of each source with a long poll (`exchange`), and merges it in a transaction (`reconcile`). What
//! it has merged is part of its own ledger, and so is relayed. `progress` yields the status of each member.
pub(super) mod exchange;
mod progress;

use super::Accounts;
use super::entry::Id;
use super::ledger::Ledger;
use super::managed::Secret;
use super::reconcile::membership::{Membership, retire_session_secrets};
use super::source::MEMBER_SOURCE;
use super::table::Table;
use super::transaction::Checks;
use exchange::Inbox;
pub use exchange::{Poll, Update};
use parking_lot::Mutex;
pub use progress::MemberStatus;
use progress::{PROBLEMS_MAX, Progress};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_drive::entropy;
use storage_object::Error;

/// How long a poll waits for a change.
const WAIT: Duration = Duration::from_secs(5);
/// What the audit log names as the cause of a change of the members.
const RESOURCE: &str = "a SiteReplication resource";

/// A replicator's request to its store. Members are named by their site IDs.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Names the members whose changes this site accepts, and those that may have its accounts. It also publishes
    /// changes of the configuration file, so it must be repeated.
    Configure { sources: BTreeSet<String>, targets: BTreeSet<String> },
    /// Returns the poll to send to a member. `round` counts the polls since the last complete update or error.
    Begin { member: String, round: u32, waits: bool },
    /// Returns the update that answers a member's poll.
    Give { member: String, poll: Poll },
    /// Applies a member's update.
    Take { member: String, update: Update },
    /// Returns the status of a member, for the directions that both sites allow.
    Status { member: String, sends: bool, receives: bool },
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Response {
    Done,
    /// The update needs another poll.
    Incomplete,
    Poll(Poll),
    Update(Update),
    Status(MemberStatus),
}

pub(super) struct State {
    /// Names this run of the store in the ledger.
    pub actor: String,
    inboxes: tokio::sync::Mutex<BTreeMap<String, Inbox>>,
    progress: Mutex<BTreeMap<String, Progress>>,
    /// The bulk revision at the last reconciliation with the configuration file.
    reconciled_at: Mutex<Option<u64>>,
}

impl Default for State {
    fn default() -> State {
        let actor = hex::encode(entropy::secret::<8>());
        State { actor, inboxes: Default::default(), progress: Mutex::default(), reconciled_at: Mutex::default() }
    }
}

impl State {
    /// Records a commit. If it has changed the ledger, every member is now behind.
    pub fn committed(&self, before: &Ledger, after: &Ledger, now_millis: u64) {
        if before.digests != after.digests {
            self.progress.lock().values_mut().for_each(|progress| progress.changed(now_millis));
        }
    }
}

impl Accounts {
    /// Whether this store accepts the account changes of another site.
    pub fn has_members(&self) -> bool {
        Membership::of(&self.table()).is_some_and(|membership| !membership.sources.is_empty())
    }
}

pub(super) async fn answer(accounts: &Accounts, request: Request) -> Result<Response, Error> {
    let state = &accounts.members;
    let table = accounts.table();
    let membership = Membership::of(&table).unwrap_or_default();
    match request {
        Request::Configure { sources, targets } => {
            configure(accounts, &membership, &sources, &targets).await.map(|()| Response::Done)
        }
        Request::Begin { member, round, waits } => {
            check(&membership.sources, &member)?;
            let has_received = state.progress.lock().get(&member).is_some_and(|it| it.received_millis.is_some());
            let mut inboxes = state.inboxes.lock().await;
            let table = accounts.table();
            let mut poll = inboxes.entry(member).or_default().poll(&table.ledger, &state.actor, round);
            poll.waits = waits && has_received && !poll.is_collecting;
            poll.problems = problems(&table);
            Ok(Response::Poll(poll))
        }
        Request::Give { member, poll } => {
            check(&membership.targets, &member)?;
            give(accounts, &member, &poll).await.map(Response::Update)
        }
        Request::Take { member, update } => {
            check(&membership.sources, &member)?;
            take(accounts, member, update).await
        }
        Request::Status { member, sends, receives } => {
            let now_millis = accounts.objects.now_millis();
            let status =
                state.progress.lock().entry(member).or_default().status(receives, sends, &problems(&table), now_millis);
            Ok(Response::Status(status))
        }
    }
}

fn check(members: &BTreeSet<String>, member: &str) -> Result<(), Error> {
    let unknown = || Error::unavailable(format!("the store has not been told to share accounts with {member}"));
    members.contains(member).then_some(()).ok_or_else(unknown)
}

fn problems(table: &Table) -> Vec<String> {
    let all = &table.ledger.problems;
    let more =
        (all.size() > PROBLEMS_MAX).then(|| format!("{} more accounts have conflicts", all.size() - PROBLEMS_MAX));
    all.values().take(PROBLEMS_MAX).cloned().chain(more).collect()
}

async fn configure(
    accounts: &Accounts,
    before: &Membership,
    sources: &BTreeSet<String>,
    targets: &BTreeSet<String>,
) -> Result<(), Error> {
    let state = &accounts.members;
    let revision = Some(accounts.parts.lock().bulk_revision);
    let is_current = (sources.is_empty() && targets.is_empty()) || *state.reconciled_at.lock() == revision;
    if is_current && before.sources == *sources && before.targets == *targets {
        return Ok(());
    }
    let commit = accounts.commit(RESOURCE, |steps| {
        steps.checks = Checks::None;
        let secret = Secret(entropy::secret_key());
        steps.draft.edit([Id::COMMON].into(), |common| _ = common.session_secret.get_or_insert(secret));
        Membership::set(&mut steps.draft, sources, targets);
        Ok::<(), Error>(())
    });
    commit.await?;
    *state.reconciled_at.lock() = revision;
    state.progress.lock().retain(|site, _| sources.contains(site) || targets.contains(site));
    state.inboxes.lock().await.retain(|site, _| sources.contains(site));
    Ok(())
}

async fn give(accounts: &Accounts, member: &str, poll: &Poll) -> Result<Update, Error> {
    let own_tag = accounts.now().shared_mints.own_tag.clone();
    if let Some(tag) = own_tag.filter(|tag| poll.retired.contains(tag)) {
        let retire = accounts.commit(RESOURCE, |steps| {
            retire_session_secrets(&mut steps.draft, &[tag.clone()].into());
            Ok::<(), Error>(())
        });
        retire.await?;
    }
    let mut changes = accounts.changes();
    let update = {
        // A commit between the comparison and its note would count as confirmed.
        let _turn = accounts.changing.lock().await;
        let update = update_for(accounts, member, poll)?;
        let mut progress = accounts.members.progress.lock();
        progress.entry(member.to_owned()).or_default().polled(poll, !update.is_empty(), accounts.objects.now_millis());
        update
    };
    if !update.is_empty() || !poll.waits {
        return Ok(update);
    }
    _ = tokio::time::timeout(WAIT, changes.changed()).await;
    update_for(accounts, member, poll)
}

/// Checks the membership in the same state that it answers from, so a site that has left gets no new session secret.
fn update_for(accounts: &Accounts, member: &str, poll: &Poll) -> Result<Update, Error> {
    let now_millis = accounts.objects.now_millis();
    let table = accounts.table();
    check(&Membership::of(&table).unwrap_or_default().targets, member)?;
    Ok(poll.answer(&table.ledger, now_millis))
}

async fn take(accounts: &Accounts, member: String, update: Update) -> Result<Response, Error> {
    let state = &accounts.members;
    let mut inboxes = state.inboxes.lock().await;
    let inbox = inboxes.entry(member.clone()).or_default();
    if !inbox.collect(update, &state.actor).map_err(|error| Error::Invalid(error.to_string()))? {
        return Ok(Response::Incomplete);
    }
    let (records, refused) = inbox.records(&accounts.table().ledger);
    if !records.is_empty() {
        let source = format!("{MEMBER_SOURCE}{member}");
        let merge = accounts.commit(&source, |steps| {
            steps.checks = Checks::None;
            steps.shared.records.clone_from(&records);
            check(&Membership::of(&steps.draft.table).unwrap_or_default().sources, &member)
        });
        merge.await?;
    }
    inbox.confirm(&refused);
    if !refused.is_empty() {
        return Err(Error::Invalid(format!(
            "some accounts of {member} are invalid or exceed this store's limits, and were skipped; upgrade this site"
        )));
    }
    state.progress.lock().entry(member).or_default().received_millis = Some(accounts.objects.now_millis());
    Ok(Response::Done)
}
