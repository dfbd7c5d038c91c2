//! Encodes a record's `merged_at`, the clock reading of its last merge, together with its `traceparent`.
//!
//! Drives and the messages between nodes have one text for both: `@` and the reading in 16 hexadecimal digits, followed by
//! the traceparent. A record without a reading has only its traceparent.
use super::MOVED;
use crate::version::Hlc;
use std::borrow::Cow;

const SIGN: char = '@';
const DIGITS: usize = 16;

/// Whether only the store itself may write this value.
pub fn is_reserved(traceparent: &str) -> bool {
    traceparent == MOVED || traceparent.starts_with(SIGN)
}

/// Splits an encoded text into its reading, which is zero if it has none, and the request's traceparent.
pub fn decode(encoded: Option<&str>) -> (Hlc, Option<String>) {
    let parsed = encoded.and_then(|encoded| {
        let (digits, rest) = encoded.strip_prefix(SIGN)?.split_at_checked(DIGITS)?;
        let reading = Hlc::from_bits(u64::from_str_radix(digits, 16).ok()?);
        Some((reading, (!rest.is_empty()).then_some(rest)))
    });
    let (reading, traceparent) = parsed.unwrap_or((Hlc::ZERO, encoded));
    (reading, traceparent.map(str::to_owned))
}

/// Joins a reading and a traceparent into one text. A move between pools has no reading.
pub fn encode(reading: Hlc, traceparent: Option<&str>) -> Option<Cow<'_, str>> {
    if reading == Hlc::ZERO || traceparent == Some(MOVED) {
        return traceparent.map(Cow::Borrowed);
    }
    Some(Cow::Owned(format!("{SIGN}{:016x}{}", reading.bits(), traceparent.unwrap_or_default())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reading_is_a_prefix_of_the_traceparent() {
        for (text, bits, traceparent) in [
            (None, 0, None),
            (Some("00-1"), 0, Some("00-1")),
            (Some("@00000000000000ff"), 255, None),
            (Some("@00000000000000ff00-1"), 255, Some("00-1")),
            (Some("@short"), 0, Some("@short")),
            (Some(MOVED), 0, Some(MOVED)),
        ] {
            let reading = Hlc::from_bits(bits);
            assert_eq!(decode(text), (reading, traceparent.map(str::to_owned)));
            assert_eq!(encode(reading, traceparent).as_deref(), text);
        }
        assert_eq!(encode(Hlc::from_bits(255), Some(MOVED)).as_deref(), Some(MOVED));
    }
}
