//! Records when this store merged a change into a version. Tags, locks and purges have no ballot, and their stamps may come
//! from another site, so the change feed could not order them otherwise.
//!
//! The clock reading is a prefix of [`Record::traceparent`]: `@` and 16 hexadecimal digits. The drives and nodes of earlier
//! releases store that field with the change, and their replicators ignore a trace that they cannot parse.
use super::{MOVED, Record};
use crate::version::Hlc;

const SIGN: char = '@';
const DIGITS: usize = 16;

/// Whether only the store itself may write this value.
pub fn is_reserved(traceparent: &str) -> bool {
    traceparent == MOVED || traceparent.starts_with(SIGN)
}

/// Splits a stored value into its reading, which is zero if it has none, and the request's traceparent.
pub fn split(stored: Option<&str>) -> (Hlc, Option<&str>) {
    let parsed = stored.and_then(|stored| {
        let (digits, rest) = stored.strip_prefix(SIGN)?.split_at_checked(DIGITS)?;
        Some((Hlc::from_bits(u64::from_str_radix(digits, 16).ok()?), Some(rest).filter(|rest| !rest.is_empty())))
    });
    parsed.unwrap_or((Hlc::ZERO, stored))
}

/// Returns the value to store, with the later of `reading` and the one that it has. A move between pools gets none.
pub fn add(reading: Hlc, stored: Option<&str>) -> Option<String> {
    let (earlier, traceparent) = split(stored);
    if reading <= earlier || stored == Some(MOVED) {
        return stored.map(str::to_owned);
    }
    Some(format!("{SIGN}{:016x}{}", reading.bits(), traceparent.unwrap_or_default()))
}

/// Returns the clock reading at which this store last wrote or changed the record.
pub fn of(record: &Record) -> Hlc {
    split(record.traceparent.as_deref()).0.max(record.ballot)
}
