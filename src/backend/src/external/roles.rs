//! Saves the failover groups of a site on an external store in its journal.
use super::{leader, problem::journal_failed};
use crate::Error;
use async_trait::async_trait;
use isthmus_journal::Journal;
use std::sync::Arc;
use storage_core::clock::Clock;
use storage_model::version::Origin;
use storage_object::site_roles::{Fields, RoleStorage};

const PREFIX: &str = "failover-group/";

#[derive(Clone)]
pub(super) struct InJournal {
    pub journal: Arc<dyn Journal>,
    pub origin: Origin,
    pub clock: Arc<dyn Clock>,
    /// The catalog and the holder of the leader's lease, if the journal is shared.
    pub lease: (i64, String),
}

#[async_trait]
impl RoleStorage for InJournal {
    async fn load(&self) -> Result<Vec<(String, Fields)>, Error> {
        let states = self.journal.verb_states().await.map_err(journal_failed)?;
        let groups = states.iter().filter_map(|(subject, json)| Some((subject.strip_prefix(PREFIX)?, json)));
        // The caller reports a group without fields as corrupt.
        Ok(groups
            .map(|(name, json)| (name.to_owned(), serde_json::from_str::<Fields>(json).unwrap_or_default()))
            .collect())
    }

    async fn save(&self, name: &str, fields: Option<Fields>) -> Result<(), Error> {
        let json = fields.map(|fields| serde_json::json!(fields).to_string());
        let lease = (self.lease.0, leader::TERM, self.lease.1.as_str());
        let is_saved = self.journal.set_leased_state(lease, &format!("{PREFIX}{name}"), json.as_deref()).await;
        is_saved.map_err(journal_failed)?.then_some(()).ok_or_else(leader::no_leader)
    }

    fn site(&self) -> &str {
        self.origin.as_str()
    }

    fn now_millis(&self) -> u64 {
        self.clock.now_millis()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::clock::SystemClock;
    use storage_object::site_roles::{Group, Local};

    #[tokio::test]
    async fn the_golden_group_is_read() {
        let golden = r#"{"group":"{\"site\":\"fra\",\"term\":{\"number\":3,\"active\":\"ams\"}}",
            "local":"{\"confirms_start\":true,\"owing\":[\"ams\"],\"accepted_loss\":2,\"skipped\":[4,[\"logs\"]]}"}"#;
        let journal = Arc::new(test_journal::MemoryJournal::default());
        journal.set_verb_state("failover-group/all", Some(golden)).await.unwrap();
        let storage =
            InJournal { journal, origin: Origin::new("fra"), clock: Arc::new(SystemClock), lease: Default::default() };
        let (name, fields) = storage.load().await.unwrap().remove(0);
        let group: Group = serde_json::from_str(&fields["group"]).unwrap();
        assert_eq!((name.as_str(), group.term.number, group.term.active.as_deref()), ("all", 3, Some("ams")));
        let local: Local = serde_json::from_str(&fields["local"]).unwrap();
        assert_eq!((local.confirms_start, local.accepted_loss, local.skipped.0), (true, Some(2), 4));
        assert!(local.owing.contains("ams") && local.skipped.1.contains("logs"));
    }
}
