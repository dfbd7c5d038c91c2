//! The store's side of BucketAccess resources: teams' keys and ServiceAccount bindings, also those of a class's peers.
//!
//! Each resource has one grant in the `registry`, which only its own site changes (`issue`) and sends to the peers
//! (`exchange`). A grant is stored as an ordinary user, whose policy each site derives itself (`entries`, `policy`).
//!
//! See `docs/design/team-keys.md`.
mod entries;
mod exchange;
mod issue;
mod policy;
mod registry;
mod request;
mod revocation;

pub use entries::{SOURCE, is_source};
pub(super) use entries::{revoke, scope_of};
pub use exchange::{Message, Receipt};
pub use policy::{bucket_policy, bucket_policy_name};
pub use request::{Applied, Class, Desired, Granted, Level, Login, Refusal, Request, Response, Wanted};
pub use revocation::{BucketKeys, Revocations};

use super::table::{Draft, Table};
use super::transaction::Checks;
use super::{ACCOUNTS_CAPACITY_BYTES, Accounts, Declaration, NewKey, Roster, Secret, blocking};
use parking_lot::Mutex;
use registry::{Context, GrantId, Registry};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_drive::entropy;
use storage_object::Error;

/// The size of the accounts from which no grant is added, which leaves the rest to the administrator.
const FULL_BYTES: usize = ACCOUNTS_CAPACITY_BYTES / 4 * 3;

#[derive(Default)]
pub(super) struct State {
    view: Mutex<Option<Arc<View>>>,
    /// The last receipt from each peer.
    receipts: Mutex<BTreeMap<String, Arc<Receipt>>>,
}

/// The grants at one revision of the accounts.
struct View {
    revision: u64,
    registry: Registry,
    roster: Arc<Roster>,
    /// Whether another user has taken or freed the access key of a grant.
    has_stale_keys: bool,
    /// This store's receipt for each peer that has asked.
    own_receipts: Mutex<BTreeMap<String, Arc<Receipt>>>,
}

impl View {
    fn of(accounts: &Accounts) -> Arc<View> {
        let known = accounts.grants.view.lock().clone();
        let parts = accounts.parts.lock();
        let revision = parts.revision;
        if let Some(view) = known.filter(|view| view.revision == revision) {
            return view;
        }
        let declared = parts.declared.clone();
        let mut draft = Draft::of(parts.active.table.clone());
        let roster = accounts.now();
        drop(parts);
        let registry = entries::read(&draft.table);
        entries::write(&mut draft, &declared, &registry, &registry);
        let has_stale_keys = !draft.changed.is_empty();
        let view = Arc::new(View { revision, registry, roster, has_stale_keys, own_receipts: Mutex::default() });
        *accounts.grants.view.lock() = Some(view.clone());
        view
    }

    fn receipt_for(&self, peer: &str) -> Arc<Receipt> {
        let create = || Arc::new(Receipt::of(&self.registry, peer, &self.roster));
        self.own_receipts.lock().entry(peer.to_owned()).or_insert_with(create).clone()
    }
}

/// Answers a replicator's request. The accounts must be loaded.
pub(super) async fn answer(accounts: &Accounts, request: Request) -> Result<Response, Error> {
    let receipts = &accounts.grants.receipts;
    match request {
        Request::Apply(desired) => apply(accounts, &desired).await.map(Response::Applied),
        Request::Revoke(revocations) => {
            update(accounts, None, &|registry, _| revocation::apply(registry, &revocations)).await.map(Response::Keys)
        }
        Request::Next { peer } => {
            let receipt = receipts.lock().get(&peer).cloned().unwrap_or_default();
            Ok(Response::Message(receipt.next_message(&View::of(accounts).registry, &peer)))
        }
        Request::Answer { peer, message } => {
            if !message.is_empty() {
                let take = |registry: &mut Registry, context: &Context<'_>| {
                    if message.follows(&View::of(accounts).receipt_for(&peer)) {
                        message.apply(registry, &peer, context);
                    }
                };
                update(accounts, Some(&peer), &take).await?;
            }
            let receipt = View::of(accounts).receipt_for(&peer);
            Ok(if message.follows(&receipt) { Response::Done } else { Response::Receipt(Receipt::clone(&receipt)) })
        }
        Request::Take { peer, receipt } => {
            update(accounts, Some(&peer), &|registry, _| receipt.apply(registry, &peer)).await?;
            receipts.lock().insert(peer, Arc::new(receipt));
            Ok(Response::Done)
        }
    }
}

async fn apply(accounts: &Accounts, desired: &Desired) -> Result<Applied, Error> {
    let names: BTreeSet<&String> = desired.accesses.values().flatten().flat_map(|it| it.buckets.keys()).collect();
    let mut teams = BTreeMap::new();
    for name in names {
        match accounts.objects.buckets.team_of(name).await {
            Ok(Some(team)) => _ = teams.insert(name.clone(), team),
            Ok(None) | Err(Error::NoSuchBucket(_)) => {}
            Err(error) => return Err(error),
        }
    }
    let refusals =
        update(accounts, None, &|registry, context| issue::apply(registry, desired, &teams, context)).await?;
    let view = View::of(accounts);
    let peers = view.registry.settings.recipients.clone();
    let mut receipts = accounts.grants.receipts.lock();
    receipts.retain(|peer, _| peers.contains(peer));
    let mut applied = Applied { accesses: BTreeMap::new(), peers, revision: view.revision };
    for (resource, grant) in view.registry.of_site(None) {
        let key = grant.current_key().filter(|key| key.signs(&view.roster)).map(|key| NewKey {
            user: GrantId::new(None, resource).user(),
            access_key: key.access_key.clone(),
            secret_key: key.secret_key.clone(),
        });
        let pending = |peer: &String| {
            Some((peer.clone(), exchange::why_pending(receipts.get(peer).map(Arc::as_ref), resource, grant)?.into()))
        };
        let class = view.registry.settings.classes.get(&grant.class);
        let granted = Granted {
            buckets: grant.buckets.iter().map(|(name, it)| (name.clone(), it.level)).collect(),
            refusal: (key.is_none() && grant.current_key().is_some()).then_some(Refusal::KeyInUse),
            key,
            pending_peers: class.into_iter().flat_map(|class| &class.peers).filter_map(pending).collect(),
        };
        applied.accesses.insert(resource.clone(), granted);
    }
    for (resource, refusal) in refusals {
        applied.accesses.entry(resource).or_default().refusal = Some(refusal);
    }
    Ok(applied)
}

/// Changes the registry in one transaction. A trial on a copy comes first, so that a repeated request touches no drive.
async fn update<T>(
    accounts: &Accounts,
    peer: Option<&str>,
    change: &(dyn Fn(&mut Registry, &Context<'_>) -> T + Sync),
) -> Result<T, Error> {
    let run = |before: &Registry, declared: &Declaration, table: &Table| {
        let context = Context {
            now_millis: accounts.objects.now_millis(),
            is_full: table.size_bytes > FULL_BYTES,
            has_issuer: declared.web_identities.iter().any(|it| it.name == policy::LOCAL_ISSUER),
            is_taken: &|access_key| entries::is_taken(table, declared, access_key),
            random_key: &|| (entropy::access_key(registry::KEY_PREFIX), Secret(entropy::secret_key())),
        };
        let mut after = before.clone();
        let result = change(&mut after, &context);
        after.prune(context.now_millis);
        (after, result)
    };
    {
        let view = View::of(accounts);
        let (declared, table) = accounts.snapshot();
        let (after, result) = run(&view.registry, &declared, &table);
        if after == view.registry && !view.has_stale_keys {
            return Ok(result);
        }
    }
    let source = entries::source(peer);
    let commit = accounts.commit(&source, |steps| {
        // Nothing may hold back a revocation.
        steps.checks = Checks::None;
        let view = View::of(accounts);
        let (after, result) = run(&view.registry, &steps.declared, &steps.draft.table);
        blocking::run(after.grants.len(), || entries::write(&mut steps.draft, &steps.declared, &view.registry, &after));
        Ok::<T, Error>(result)
    });
    commit.await
}
