//! The Object Lock configuration of a bucket, including the default retention for new versions.
//!
//! Once Object Lock is enabled, neither it nor versioning can be turned off, because a locked null version could
//! otherwise be overwritten. `version/guard.rs` decides what is allowed, and `request/operation/lock.rs` changes the retention and
//! legal hold of existing versions.
//!
//! Source: Amazon S3 User Guide, "Locking objects with Object Lock".
use crate::Error;
use std::collections::BTreeMap;
use storage_model::version::guard::{Retention, RetentionMode};

/// The longest default retention that S3 allows, in days.
pub(super) const DAYS_MAX: u32 = 36_500;
pub(super) const YEARS_MAX: u32 = 100;
/// Days in a year of default retention; a leap year never ends it too early.
const DAYS_A_YEAR: u64 = 366;
const MILLIS_A_DAY: u64 = 86_400_000;

/// The Object Lock configuration of a bucket that has it enabled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketLock {
    /// The retention for new versions that do not specify one.
    pub default_retention: Option<DefaultRetention>,
}

/// A bucket's default retention, counted from the creation of each version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DefaultRetention {
    pub mode: RetentionMode,
    pub period: Period,
}

/// A retention period in days or years. The unit is preserved, because S3 returns it as it was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Period {
    Days(u32),
    Years(u32),
}

/// The retention and legal hold that a write requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Protection {
    /// The requested retention, or `None` to use the bucket's default.
    pub retention: Option<Retention>,
    pub legal_hold: bool,
}

impl Period {
    /// Whether S3 allows this period: 1 to 36,500 days or 1 to 100 years.
    pub fn is_valid(self) -> bool {
        match self {
            Period::Days(days) => (1..=DAYS_MAX).contains(&days),
            Period::Years(years) => (1..=YEARS_MAX).contains(&years),
        }
    }
    pub(super) fn millis(self) -> u64 {
        let days = match self {
            Period::Days(days) => u64::from(days),
            Period::Years(years) => u64::from(years) * DAYS_A_YEAR,
        };
        days * MILLIS_A_DAY
    }
}

/// Checks that a retention ends in the future.
///
/// # Errors
/// [`Error::Invalid`] if it ends in the past.
pub(crate) fn check_is_future(retention: Option<Retention>, now_millis: u64) -> Result<(), Error> {
    match retention {
        Some(retention) if retention.until_millis <= now_millis => {
            Err(Error::Invalid("The retain until date must be in the future!".into()))
        }
        _ => Ok(()),
    }
}

/// Field of the bucket's document. Its value holds mode and period together, so that neither can be missing.
const LOCK: &str = "object_lock";
const OFF: &str = "none";

/// Encodes the Object Lock configuration as fields of the bucket's system object.
pub(super) fn put_fields(lock: Option<BucketLock>, fields: &mut BTreeMap<String, String>) {
    let Some(lock) = lock else { return };
    let text = lock.default_retention.map_or(OFF.to_owned(), |DefaultRetention { mode, period }| {
        let (count, unit) = match period {
            Period::Days(days) => (days, "days"),
            Period::Years(years) => (years, "years"),
        };
        format!("{} {count} {unit}", mode.name())
    });
    fields.insert(LOCK.to_owned(), text);
}

/// Decodes the Object Lock configuration from a bucket's system object. The error names the invalid field.
pub(super) fn from_fields(fields: &BTreeMap<String, String>) -> Result<Option<BucketLock>, &'static str> {
    let Some(text) = fields.get(LOCK) else { return Ok(None) };
    if text == OFF {
        return Ok(Some(BucketLock::default()));
    }
    let mut words = text.split(' ');
    let mut word = || words.next().ok_or(LOCK);
    let mode = RetentionMode::named(word()?).ok_or(LOCK)?;
    let count = word()?.parse().map_err(|_| LOCK)?;
    let period = match word()? {
        "days" => Period::Days(count),
        "years" => Period::Years(count),
        _ => return Err(LOCK),
    };
    Ok(Some(BucketLock { default_retention: Some(DefaultRetention { mode, period }) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_read_as_it_was_written() {
        let with = |mode, period| Some(BucketLock { default_retention: Some(DefaultRetention { mode, period }) });
        for lock in [
            None,
            Some(BucketLock::default()),
            with(RetentionMode::Governance, Period::Days(36_500)),
            with(RetentionMode::Compliance, Period::Years(7)),
        ] {
            let mut fields = BTreeMap::new();
            put_fields(lock, &mut fields);
            assert_eq!(from_fields(&fields), Ok(lock));
        }
        for broken in ["", "GOVERNANCE", "GOVERNANCE 1", "GOVERNANCE x days", "LAX 1 days", "GOVERNANCE 1 hours"] {
            assert_eq!(from_fields(&BTreeMap::from([(LOCK.to_owned(), broken.to_owned())])), Err(LOCK), "{broken}");
        }
    }

    #[test]
    fn periods_have_the_bounds_of_s3() {
        for (period, is_valid) in [
            (Period::Days(0), false),
            (Period::Days(1), true),
            (Period::Days(36_501), false),
            (Period::Years(100), true),
            (Period::Years(101), false),
        ] {
            assert_eq!(period.is_valid(), is_valid, "{period:?}");
        }
    }
}
