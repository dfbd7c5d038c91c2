//! Exports accounts, and applies those of a peer, a file, a migration or resources.
//!
//! If an update is refused, it still applies to the accounts that its source already has here. A conflict or a full store
//! therefore never keeps a revoked key alive.
use super::entry::{Entry, Id, Kind, to_json};
use super::follow::source_of_peer;
use super::history::NameHistory;
use super::source::{OWNED_BUCKETS, OwnedBuckets, Source};
use super::table::Table;
use super::transaction::Checks;
use super::{AccountRequest, Accounts, ManagedAccounts, Transaction};
use serde_json::json;
use storage_object::Error;

/// How much an account may grow when the store is full: enough for an expiry time or a few more names.
const GROWTH_BYTES_MAX: usize = 256;

impl Accounts {
    pub(super) async fn export(&self) -> Result<ManagedAccounts, Error> {
        let (declared, table) = self.snapshot();
        let mut export = table.whole().shared(&declared);
        let owned = if export.users.is_empty() {
            OwnedBuckets::new()
        } else {
            self.owned_buckets(|user| export.users.contains_key(user)).await?
        };
        if !owned.is_empty() {
            export.unknown.insert(OWNED_BUCKETS.into(), json!(owned));
        }
        Ok(export)
    }

    pub(super) async fn owned_buckets(&self, selects: impl Fn(&str) -> bool) -> Result<OwnedBuckets, Error> {
        let recreated = self.now().recreated.clone();
        let mut owned = OwnedBuckets::new();
        for bucket in self.objects.buckets.list().await? {
            if let Some(owner) = recreated.owner(&bucket).filter(|owner| selects(owner)) {
                owned.entry(owner).or_default().insert(bucket.name);
            }
        }
        Ok(owned)
    }

    /// Runs a request that replaces the accounts of the source `from` with `theirs`.
    pub(super) async fn import(
        &self,
        request: &AccountRequest,
        from: &str,
        theirs: &ManagedAccounts,
    ) -> Result<(), Error> {
        let namesakes = self.namesakes_of_owners(from, theirs).await?;
        let whole = self.commit(from, |steps| {
            steps.apply(request.clone())?;
            namesakes.iter().for_each(|name| steps.start_history(name, from));
            Ok(())
        });
        let why = match whole.await {
            Err(Error::Invalid(why)) => why,
            result => return result,
        };
        let kept = if let AccountRequest::Replace { kept: Some(kept), .. } = request { &kept[..] } else { &[] };
        let has_accounts =
            self.commit(from, |steps| Ok::<_, Error>(steps.update_existing(from, theirs, kept, &why))).await?;
        let note = if has_accounts { "; nothing was added, but earlier accounts were updated or removed" } else { "" };
        Err(Error::Invalid(why + note))
    }

    /// Returns the new users whose name is recorded as the owner of a bucket here that they do not own at their source.
    async fn namesakes_of_owners(&self, from: &str, theirs: &ManagedAccounts) -> Result<Vec<String>, Error> {
        let (_, table) = self.snapshot();
        let roster = self.now();
        let is_new = |name: &str| {
            [Kind::User, Kind::History].iter().all(|kind| table.get(&Id::new(*kind, name)).is_none())
                && roster.users.by_name(name).is_none()
        };
        if Source::of(Some(from)) == Source::Local || !theirs.users.keys().any(|name| is_new(name)) {
            return Ok(Vec::new());
        }
        let there = theirs.unknown.get(OWNED_BUCKETS).and_then(|owned| serde_json::from_value(owned.clone()).ok());
        let there: OwnedBuckets = there.unwrap_or_default();
        let mut here = self.owned_buckets(|name| theirs.users.contains_key(name) && is_new(name)).await?;
        here.retain(|name, buckets| !there.get(name).is_some_and(|own| buckets.is_subset(own)));
        Ok(here.into_keys().collect())
    }
}

impl Transaction<'_> {
    /// Marks the name of a user from the source `from` as reused now, so that existing references to it mean an earlier user.
    fn start_history(&mut self, name: &str, from: &str) {
        if self.draft.table.source(&Id::new(Kind::User, name)) == Some(from) {
            self.draft.set(Id::new(Kind::History, name), Some(Entry::History(NameHistory::recreated_at(self.now))));
        }
    }

    /// Updates or removes the accounts that `from` has here, and adds none. A user who needs a new policy is denied access.
    /// Returns whether there were any.
    fn update_existing(&mut self, from: &str, theirs: &ManagedAccounts, kept_users: &[String], why: &str) -> bool {
        self.is_bulk = true;
        self.checks = Checks::None;
        let mut theirs = theirs.clone();
        let Transaction { draft, declared, now, .. } = self;
        let ids = draft.table.ids();
        let had_accounts = ids.iter().any(|id| draft.table.source(id) == Some(from));
        draft.edit(ids, |all| {
            let before = all.clone();
            if let Some(peer) = from.strip_prefix(&source_of_peer("")) {
                all.record_peer(declared, peer, theirs.id.clone()).left_out =
                    vec![format!("new accounts of {from} are refused: {why}")];
            }
            if Source::of(Some(from)) == Source::OtherSite {
                all.localize(declared, from, &mut theirs);
            }
            theirs.set_source(from);
            *all = updated(&Table::of(std::mem::take(all)), from, &Table::of(theirs), kept_users).whole();
            all.record_changes(&before, *now);
        });
        had_accounts
    }
}

fn updated(held: &Table, from: &str, theirs: &Table, kept_users: &[String]) -> Table {
    let kept = kept_users.iter().flat_map(|name| held.keys_of(Kind::Key, name).chain([Id::new(Kind::User, name)]));
    let kept = held.with_dependencies(kept);
    let mut table = held.clone();
    for (id, old) in held.iter().filter(|(id, _)| held.source(id) == Some(from)) {
        let new = theirs.get(id).or(kept.contains(id).then_some(old));
        if new == Some(old) {
            continue;
        }
        table.set(id.clone(), new.cloned());
        if table.size_bytes > super::ACCOUNTS_CAPACITY_BYTES
            && to_json(&new).len() > to_json(old).len() + GROWTH_BYTES_MAX
        {
            // The old definition may allow more than the new one, so neither stays.
            table.set(id.clone(), None);
        }
    }
    table
}
