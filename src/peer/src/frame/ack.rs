//! Encodes and decodes the Ack frame, the receiver's response to one version.
use super::{AtMost, Error, roles};
use crate::Ack;
use isthmus_link::{Reason, Why};
use isthmus_report::cause::DestinationCause;
use storage_model::wire::Fields;

/// The maximum number of chunks listed in one Ack, which is also the maximum per version.
pub const PIECES_MAX: usize = 10_000;

/// Outcomes by number; never reuse one for another meaning.
mod outcome {
    pub const APPLIED: u8 = 1;
    pub const ALREADY_PRESENT: u8 = 2;
    pub const SUPERSEDED: u8 = 3;
    pub const NEEDS_BODY: u8 = 4;
    pub const REFUSED: u8 = 5;
    pub const RETRY: u8 = 6;
    pub const CLOCK_AHEAD: u8 = 7;
    pub const FENCED: u8 = 8;
    pub const NEEDS_PIECES: u8 = 9;
    pub const DECIDED: u8 = 10;
}

pub(super) fn to_fields(ack: &Ack) -> Fields {
    let mut f = Fields::default();
    let number = match ack {
        Ack::Applied => outcome::APPLIED,
        Ack::AlreadyPresent => outcome::ALREADY_PRESENT,
        Ack::Superseded => outcome::SUPERSEDED,
        Ack::NeedsBody => outcome::NEEDS_BODY,
        Ack::NeedsPieces { held } => {
            f.put(5, held);
            outcome::NEEDS_PIECES
        }
        Ack::Refused(why) => {
            put_why(&mut f, why);
            outcome::REFUSED
        }
        Ack::Retry { after_ms, why } => {
            put_why(&mut f, why);
            f.put(3, after_ms);
            outcome::RETRY
        }
        Ack::ClockAhead { after_ms } => {
            f.put(3, after_ms);
            outcome::CLOCK_AHEAD
        }
        Ack::Decided(decision) => {
            roles::put_json(&mut f, 7, decision);
            outcome::DECIDED
        }
        Ack::Fenced { highest } => {
            f.put(4, highest);
            outcome::FENCED
        }
    };
    f.put(1, &number);
    f
}

/// Field 6 is the reason code and field 8 the cause code.
pub(super) fn put_why(f: &mut Fields, why: &Why) {
    f.put(2, &why.message);
    if why.reason != Reason::Other {
        f.put(6, &why.reason.word());
    }
    if why.reason == Reason::Unavailable {
        f.put_some(8, &DestinationCause::of_message(&why.message).map(DestinationCause::word));
    }
}

pub(super) fn need_why(f: &mut Fields) -> Result<Why, Error> {
    let word: Option<String> = f.take(6)?;
    let message: String = f.need(2)?;
    if let Some(cause) = f.take::<String>(8)?.as_deref().and_then(DestinationCause::parse) {
        return Ok(cause.why(message));
    }
    Ok(Why { message, reason: word.map_or(Reason::Other, |word| Reason::of(&word)) })
}

pub(super) fn from_fields(mut f: Fields) -> Result<Ack, Error> {
    Ok(match f.need::<u8>(1)? {
        outcome::APPLIED => Ack::Applied,
        outcome::ALREADY_PRESENT => Ack::AlreadyPresent,
        outcome::SUPERSEDED => Ack::Superseded,
        outcome::NEEDS_BODY => Ack::NeedsBody,
        outcome::NEEDS_PIECES => {
            let AtMost(held) = f.need::<AtMost<PIECES_MAX, u32>>(5)?;
            Ack::NeedsPieces { held }
        }
        outcome::REFUSED => Ack::Refused(need_why(&mut f)?),
        outcome::RETRY => Ack::Retry { why: need_why(&mut f)?, after_ms: f.need(3)? },
        outcome::CLOCK_AHEAD => Ack::ClockAhead { after_ms: f.need(3)? },
        outcome::DECIDED => Ack::Decided(roles::need_json(&mut f, 7)?),
        outcome::FENCED => Ack::Fenced { highest: f.need(4)? },
        other => return Err(Error::Malformed(format!("unknown Ack outcome {other}"))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(message: &str) -> Fields {
        to_fields(&Ack::Retry { after_ms: 1, why: Why::new(Reason::Unavailable, message) })
    }

    fn received(fields: Fields) -> String {
        let Ok(Ack::Retry { why, .. }) = from_fields(fields) else { panic!("expected a retry") };
        why.message
    }

    #[test]
    fn a_cause_survives_other_wording_and_a_missing_code() {
        for (message, cause) in [
            (storage_protocol::Error::Full.to_string().as_str(), DestinationCause::Full),
            ("the peer cannot encrypt: no key", DestinationCause::CannotEncrypt),
        ] {
            assert_eq!(received(sent(message)), message);

            let mut reworded = sent(message);
            reworded.need::<String>(2).unwrap();
            reworded.put(2, &"other words");
            assert_eq!(DestinationCause::of_message(&received(reworded)), Some(cause));

            let mut older = sent(message);
            assert_eq!(older.need::<String>(8).unwrap(), cause.word());
            assert_eq!(DestinationCause::of_message(&received(older)), Some(cause));
        }
    }

    #[test]
    fn an_unknown_cause_code_is_ignored() {
        let mut newer = sent("busy");
        newer.put(8, &"overheated");
        assert_eq!(received(newer), "busy");
    }
}
