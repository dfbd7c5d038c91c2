//! Long background passes: when each last finished, and a cursor from which it resumes after a restart or a takeover.
use super::SystemObjects;
use super::document::DocumentContent;
use crate::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use std::time::Duration;
pub use storage_protocol::passes::{PassKind, PassStatus, Passes};
use tokio::time::Instant;

/// The operation of the private API that lists the store's passes.
pub const OPERATION: &str = "Passes";
/// The prefix of the system objects that hold the cursors.
pub(super) const PREFIX: &str = "pass/";
/// How often a pass saves its cursor, which bounds the work that a restart repeats.
const SAVE_EVERY: Duration = Duration::from_mins(1);

/// A pass of the store whose cursor is kept in a system object. It is listed until it is dropped.
pub(crate) struct Pass<C> {
    pub(crate) cursor: C,
    system: Arc<SystemObjects>,
    key: String,
    kind: PassKind,
    allowed_millis: u64,
    status: Arc<PassStatus>,
    /// The cursor, as JSON, and the finishing time that the drives have.
    saved: (String, Option<u64>),
    saved_at: Instant,
}

impl<C: Default + Serialize + DeserializeOwned> Pass<C> {
    /// Loads a pass, which is overdue if it does not finish within `allowed`. An unreadable cursor becomes the default.
    pub(crate) async fn open(
        system: &Arc<SystemObjects>,
        kind: PassKind,
        scope: &str,
        allowed: Duration,
    ) -> Result<Self, Error> {
        let key = format!("{PREFIX}{kind:?}/{scope}").to_lowercase();
        let stored = system.document(&key).await?;
        let mut fields = stored.map(|stored| stored.content.fields).unwrap_or_default();
        let json = fields.remove("cursor").unwrap_or_default();
        let time = |name: &str| fields.get(name)?.parse::<u64>().ok();
        let allowed_millis = allowed.as_millis() as u64;
        let due_at = time("due").unwrap_or(u64::MAX).min(system.sets.clock.now_millis() + allowed_millis);
        let status = system.passes.show(kind, scope, time("finished"), due_at);
        let cursor = serde_json::from_str(&json).unwrap_or_default();
        let saved = (json, status.finished_at);
        Ok(Pass { cursor, system: system.clone(), key, kind, allowed_millis, status, saved, saved_at: Instant::now() })
    }

    pub(crate) fn finished_millis(&self) -> Option<u64> {
        self.status.finished_at
    }

    /// Saves the cursor, unless that was done within [`SAVE_EVERY`].
    pub(crate) async fn save(&mut self) -> Result<(), Error> {
        if self.saved_at.elapsed() < SAVE_EVERY { Ok(()) } else { self.write().await }
    }

    /// Records that the pass has reached its end, and saves the cursor.
    pub(crate) async fn finish(&mut self) -> Result<(), Error> {
        let now = self.system.sets.clock.now_millis();
        self.status = self.system.passes.show(self.kind, &self.status.scope, Some(now), now + self.allowed_millis);
        self.write().await
    }

    /// Finishes a pass that often has nothing to do, but only if that is saved. The time shown then survives a restart.
    pub(crate) async fn finish_if_advanced(&mut self, cursor: C) -> Result<(), Error>
    where
        C: Ord,
    {
        if cursor > self.cursor {
            self.cursor = cursor;
        } else if self.is_near_saved_time(self.system.sets.clock.now_millis()) {
            return Ok(());
        }
        self.finish().await
    }

    /// Whether `millis` is close enough to the saved finishing time. An idle store should not write, so that time may
    /// lag by a quarter of the time allowed.
    fn is_near_saved_time(&self, millis: u64) -> bool {
        millis.abs_diff(self.saved.1.unwrap_or(0)) < self.allowed_millis / 4
    }

    async fn write(&mut self) -> Result<(), Error> {
        let json = serde_json::to_string(&self.cursor).map_err(|error| Error::Invalid(error.to_string()))?;
        let finished = self.finished_millis();
        if json == self.saved.0 && self.is_near_saved_time(finished.unwrap_or(0)) {
            return Ok(());
        }
        let mut content = DocumentContent::default();
        content.fields.insert("cursor".into(), json.clone());
        content.fields.insert("due".into(), self.status.due_at.to_string());
        content.fields.extend(finished.map(|at| ("finished".to_owned(), at.to_string())));
        self.saved_at = Instant::now();
        match self.system.put_document(&self.key, &content).await {
            Ok(_) => self.saved = (json, finished),
            // These passes free space, so they must go on in a full store.
            Err(Error::Full) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Set;

    #[tokio::test]
    async fn the_cursor_and_the_time_outlive_a_restart_and_leave_a_store_empty() {
        let set = Set::new();
        let day = Duration::from_hours(24);
        let system = set.start().system.clone();
        let mut pass = Pass::<u32>::open(&system, PassKind::Lifecycle, "", day).await.unwrap();
        assert_eq!((pass.cursor, pass.finished_millis()), (0, None));
        pass.cursor = 7;
        pass.finish().await.unwrap();
        let shown = system.passes.list();
        assert_eq!((&*shown[0].kind, shown[0].finished_at), ("lifecycle", Some(shown[0].due_at - 86_400_000)));

        let system = set.start().system.clone();
        let pass = Pass::<u32>::open(&system, PassKind::Lifecycle, "", day).await.unwrap();
        assert_eq!((pass.cursor, system.passes.list()), (7, shown));
        assert!(system.is_empty().await.unwrap());
    }
}
