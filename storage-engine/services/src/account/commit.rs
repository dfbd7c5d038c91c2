//! Loads the managed accounts, and commits changes to them.
use super::entry::{Id, Kind};
use super::recreated::Moment;
use super::stored::Stored;
use super::table::Draft;
use super::{Accounts, Declaration, Parts, Roster, Transaction, blocking, describe};
use std::sync::Arc;
use storage_core::worker;
use storage_drive::entropy;
use storage_object::Error;
use storage_object::system::document::RACES_MAX;

impl Accounts {
    /// Loads the accounts created at run time from the drives, unless they are already loaded. Also records added and removed
    /// configured users, so that reused user names are detected.
    ///
    /// # Errors
    /// Too few drives answered, or the stored accounts are corrupt. Managed users are denied until a call succeeds.
    pub async fn read_made(&self) -> Result<(), Error> {
        self.load().await?;
        let is_recorded = self.parts.lock().active.changed.is_empty();
        if !is_recorded && let Err(error) = self.commit(self.place(), |_| Ok::<(), Error>(())).await {
            worker::fail("Cannot record the names of the configured users; retrying.", error);
        }
        Ok(())
    }

    /// Loads the accounts created at run time, and writes nothing.
    pub async fn load(&self) -> Result<(), Error> {
        let _turn = self.changing.lock().await;
        let is_known = {
            let parts = self.parts.lock();
            parts.made.is_some() && parts.unconfirmed.is_none()
        };
        if is_known { Ok(()) } else { self.refresh().await }
    }

    /// Activates the accounts on the drives, if they have changed. The caller holds `changing`.
    async fn refresh(&self) -> Result<(), Error> {
        let known = self.parts.lock().made.clone();
        let stored = Stored::read(&self.objects, known.as_deref()).await?;
        let unconfirmed = self.parts.lock().unconfirmed.take();
        let Some(stored) = stored else { return Ok(()) };
        if let Some(Stored { table: before, .. }) = known.as_deref() {
            let source = unconfirmed.unwrap_or_else(|| "an earlier request".into());
            self.members.committed(&before.ledger, &stored.table.ledger, self.objects.now_millis());
            let ids = &before.ids() | &stored.table.ids();
            self.objects.audit.audit_changes(&source, describe::changes(before, &stored.table, &ids));
        }
        let mut parts = self.parts.lock();
        parts.made = Some(Arc::new(stored));
        self.rebuild(&mut parts)?;
        drop(parts);
        self.report_problems();
        Ok(())
    }

    /// Runs `steps`, and stores all of its changes in one write. It runs again after a concurrent change.
    ///
    /// # Errors
    /// The error of `steps`, which discards its changes, and those of [`Accounts::carry_out`].
    pub async fn transact<T, E: From<Error>>(
        &self,
        steps: impl Fn(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        self.commit("a command", steps).await
    }

    /// Like [`Accounts::transact`]. The audit log names `source` if the change is not part of a request.
    pub(super) async fn commit<T, E: From<Error>>(
        &self,
        source: &str,
        steps: impl Fn(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let _turn = self.changing.lock().await;
        for _ in 0..RACES_MAX {
            self.refresh().await?;
            let mut transaction = self.begin_transaction();
            let done = steps(&mut transaction)?;
            if Box::pin(self.store(source, transaction)).await? {
                return Ok(done);
            }
        }
        Err(Error::Unavailable("the accounts are being modified concurrently; retry the request".into()).into())
    }

    /// Validates, writes and activates a transaction. Returns false if a concurrent change came first.
    async fn store(&self, source: &str, mut transaction: Transaction<'_>) -> Result<bool, Error> {
        let roster = blocking::run(transaction.shared_changes(), || transaction.finish())?;
        let Transaction { mut draft, declared, is_bulk, .. } = transaction;
        let before = self.parts.lock().made.clone().unwrap_or_default();
        draft.changed.retain(|id| before.table.get(id) != draft.table.get(id));
        let mut stored = before.clone();
        if !draft.changed.is_empty() || !draft.changed_slots.is_empty() {
            if draft.table.common().is_none_or(|common| common.id.is_none()) {
                draft.edit([Id::COMMON].into(), |common| common.id = Some(entropy::id().to_string()));
            }
            // If the write fails or this future is dropped, the next load finds out whether it took effect.
            self.parts.lock().unconfirmed = Some(source.to_owned());
            let Some(written) = before.write(&self.objects, &draft).await? else { return Ok(false) };
            stored = Arc::new(written);
        } else if self.parts.lock().active.changed.is_empty() {
            return Ok(true);
        }
        self.members.committed(&before.table.ledger, &draft.table.ledger, self.objects.now_millis());
        self.objects.audit.audit_changes(source, describe::changes(&before.table, &draft.table, &draft.changed));
        let mut parts = self.parts.lock();
        parts.made = Some(stored);
        parts.unconfirmed = None;
        if parts.declared == declared {
            for id in draft.changed.iter().filter(|id| id.kind == Kind::Policy) {
                super::policy_warnings::log_one(&roster.users, &id.name);
            }
            parts.active = Draft::of(draft.table);
            self.publish_roster(&mut parts, roster, is_bulk);
        } else {
            self.rebuild(&mut parts)?;
        }
        drop(parts);
        self.report_problems();
        Ok(true)
    }

    fn rebuild(&self, parts: &mut Parts) -> Result<(), Error> {
        self.activate(parts, parts.declared.clone(), parts.declared_at)
    }

    /// Builds a new roster. A configuration takes effect at once, with the history that is stored shortly afterwards.
    pub(super) fn activate(&self, parts: &mut Parts, declared: Declaration, since: Moment) -> Result<(), Error> {
        let configured = Roster::of_configuration(&declared).map_err(|problems| Error::Invalid(problems.join("; ")))?;
        let mut active = Draft::of(parts.made.clone().unwrap_or_default().table.clone());
        active.edit(active.table.ids(), |all| all.record_configuration(&declared, since));
        let mut roster = configured.updated(&active.table, active.table.ids());
        let before = self.now();
        // Cached bucket policies are read again whenever this pointer changes.
        if before.recreated == roster.recreated {
            roster.recreated = before.recreated.clone();
        }
        super::policy_warnings::log(&before.users, &roster.users);
        parts.active = active;
        parts.declared = declared;
        parts.declared_at = since;
        self.publish_roster(parts, roster, true);
        Ok(())
    }

    fn publish_roster(&self, parts: &mut Parts, roster: Roster, is_bulk: bool) {
        parts.revision += 1;
        if is_bulk {
            parts.bulk_revision = parts.revision;
        }
        *self.now.write() = Arc::new(roster);
        self.changed.send_replace(());
    }

    /// Deletes unused pages once after each compaction. `cleaned` is the snapshot for which that was last done.
    pub(super) async fn clean_up(&self, cleaned: &mut Option<String>) {
        let stored = self.parts.lock().made.clone().unwrap_or_default();
        if stored.snapshot() != cleaned.as_deref() {
            match stored.delete_unused_pages(&self.objects).await {
                Ok(()) => *cleaned = stored.snapshot().map(String::from),
                Err(error) => worker::fail("Cannot delete outdated account pages; retrying.", error),
            }
        }
    }
}
