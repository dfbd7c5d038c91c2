//! The store's health report: drives, under-replicated writes, certificates and clock. It is only used for monitoring.
use crate::drive::{DriveStatus, Healing};
use crate::metrics::kept::KeptBytes;
use crate::object::{BucketUsage, Objects};

/// A store at this moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreHealth {
    pub drives: Vec<DriveHealth>,
    /// How many drives must take a write before it is answered; 0: an earlier release does not say.
    pub write_quorum: u32,
    /// Records acked since the process began although some drive lacked them or their shard.
    pub below_target: u64,
    /// The certificates its listeners show.
    pub certificates: Vec<ShownCertificate>,
    /// Why it does not believe the clock of its machine; `None`: it does.
    pub clock_doubt: Option<String>,
    /// What is wrong with its master keys, a sentence each.
    pub key_troubles: Vec<String>,
    /// What a person must mend in its users, groups and policies; `None`: nothing.
    pub accounts_trouble: Option<String>,
    /// Which receivers refuse events, and why, a sentence each.
    pub event_troubles: Vec<String>,
    /// The same for tiers that fail.
    pub tier_troubles: Vec<String>,
    /// The same for inventories that cannot be written.
    pub inventory_troubles: Vec<String>,
    /// What each bucket has; empty: there is none, or it is not known.
    pub buckets: Vec<BucketUsage>,
    /// `None`: an earlier release does not say.
    pub dead: Option<DeadBytes>,
}

/// Bytes on all drives together that no version needs, roughly. What was deleted within the last minute is not among them yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeadBytes {
    /// They wait for the compaction of their segments.
    pub in_logs: u64,
    pub kept: KeptBytes,
}

/// A certificate that a store's process shows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShownCertificate {
    /// Which listener shows it, in words: `the S3 listener's`.
    pub whose: String,
    /// Unix milliseconds from which it is valid.
    pub from_millis: u64,
    /// Unix milliseconds until which it is valid.
    pub until_millis: u64,
}

/// One drive of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DriveHealth {
    /// Index in its set, 0-based.
    pub slot: u32,
    /// Why it takes no requests; `None`: it is online.
    pub offline: Option<String>,
    /// What is being done for it; `None`: it is whole, or offline for another reason.
    pub healing: Option<Healing>,
    pub free_bytes: u64,
    pub total_bytes: u64,
}

impl Objects {
    /// The state of this store, without certificates: only its listeners know those.
    pub async fn health(&self) -> StoreHealth {
        let buckets = self.usage().await.unwrap_or_default();
        StoreHealth { buckets, ..self.store_health() }
    }

    /// What is known of it without a question to its drives.
    pub fn store_health(&self) -> StoreHealth {
        let (mut drives, mut in_logs) = (Vec::with_capacity(self.drives().len()), 0);
        for drive in self.drives() {
            let (free_bytes, total_bytes) = drive.space();
            let slot = u32::try_from(drive.slot()).unwrap_or(u32::MAX);
            let DriveStatus { offline, healing, dead_log_bytes, .. } = drive.health();
            in_logs += dead_log_bytes;
            drives.push(DriveHealth { slot, offline, healing, free_bytes, total_bytes });
        }
        StoreHealth {
            drives,
            write_quorum: u32::try_from(self.0.quorum.write()).unwrap_or(u32::MAX),
            below_target: self.metrics().snapshot().commits_below_target,
            certificates: Vec::new(),
            clock_doubt: self.clock_doubt().map(|doubt| doubt.to_string()),
            key_troubles: self.keys().held().troubles.clone(),
            accounts_trouble: self.accounts_trouble(),
            event_troubles: self.event_troubles(),
            tier_troubles: self.0.tiers.troubles.sentences(),
            inventory_troubles: self.0.inventory_troubles.sentences(),
            buckets: Vec::new(),
            dead: Some(DeadBytes { in_logs, kept: self.metrics().kept.sum() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::object::fixture::{Set, body};
    use crate::object::{Error, NewObject, Versioning};

    #[tokio::test]
    async fn it_shows_whether_enough_drives_are_there_for_a_write() {
        let set = Set::new();
        let objects = set.start();
        objects.create_bucket("bucket", Versioning::Enabled).await.expect("four drives answer");
        for (offline, is_written) in [(0, true), (1, true), (2, false)] {
            set.drives[..offline].iter().for_each(|drive| drive.set_offline(true));
            let written = objects.put("bucket", "k", NewObject::default(), body("x")).await;
            assert!(written.is_ok() || matches!(written, Err(Error::Unavailable(_))), "{written:?}");
            let health = objects.store_health();
            let online = health.drives.iter().filter(|drive| drive.offline.is_none()).count();
            assert_eq!(
                (written.is_ok(), online >= health.write_quorum as usize),
                (is_written, is_written),
                "{health:?}"
            );
        }
    }
}
