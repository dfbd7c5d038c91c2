//! Keeps the progress of a link's verification in the journal, so that a long pass resumes after a restart or a takeover.
use super::Pass;
use isthmus_journal::{Error, Journal, LinkId};
use serde::{Deserialize, Serialize};

/// The subject under which the journal has a link's progress.
pub(crate) fn subject(link: &LinkId) -> String {
    format!("verification/{}/{}/{}", link.rule, link.bucket, link.peer)
}

/// Times are in Unix milliseconds.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// Describes what the rule selects. Progress under another selection does not count.
    selection: String,
    saved_at: u64,
    /// The pass that is under way, or else the last one.
    pub pass: Pass,
    pub finished_at: Option<u64>,
    pub verified_at: Option<u64>,
}

impl Progress {
    pub async fn load(journal: &dyn Journal, link: &LinkId, selection: String) -> Result<Self, Error> {
        let subject = subject(link);
        let saved = journal.verb_states().await?.into_iter().find(|(name, _)| *name == subject);
        let saved = saved.and_then(|(_, json)| serde_json::from_str::<Progress>(&json).ok());
        Ok(saved.filter(|saved| saved.selection == selection).unwrap_or(Progress { selection, ..Progress::default() }))
    }

    /// Saves a pass at intervals of `every` milliseconds, and then also at its end. Shorter passes write nothing.
    pub async fn save(&mut self, journal: &dyn Journal, link: &LinkId, now: u64, every: u64) -> Result<(), Error> {
        let has_ended = !self.pass.is_open && self.saved_at > self.pass.began_at;
        if !has_ended && now.abs_diff(self.saved_at.max(self.pass.began_at)) < every {
            return Ok(());
        }
        self.saved_at = now;
        let json = serde_json::to_string(self).expect("the value serializes to JSON");
        journal.set_verb_state(&subject(link), Some(&json)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_golden_progress_is_read() {
        let golden = r#"{"selection":"all","saved_at":9,"finished_at":3,"verified_at":2,
            "pass":{"began_at":5,"is_open":true,"after":"key","versions":70,"deleted_there":1,"is_proven":true,
            "tombstones":{"count":6,"oldest_at":4,"unacked":1},"compares_current":true}}"#;
        let journal = test_journal::MemoryJournal::default();
        journal.set_verb_state("verification/rule/bucket/peer", Some(golden)).await.unwrap();
        let link = LinkId { rule: "rule".into(), bucket: "bucket".into(), peer: "peer".into() };
        let read = Progress::load(&journal, &link, "all".into()).await.unwrap();
        assert_eq!((read.finished_at, read.verified_at), (Some(3), Some(2)));
        assert_eq!(
            (read.pass.after.as_deref(), read.pass.versions, read.pass.tombstones.oldest_at),
            (Some("key"), 70, Some(4))
        );
    }
}
