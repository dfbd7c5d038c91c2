//! Checks the history of one key's conditional writes against a register with compare-and-swap.
//!
//! The versions that all sites hold at the end show which writes took effect, and in which order. So the check needs no
//! search, and it also fails if the sites converge on another order than the one that the clients observed.
use super::history::{Latest, Moment, Outcome, Write};
use storage_model::version::Order;

/// A version of the key at the end of a run.
#[derive(Clone, Debug)]
pub struct Stored {
    pub order: Order,
    /// The object's ETag, and the [`Write::began`] in its metadata. A delete marker has neither.
    pub object: Option<(String, Moment)>,
}

fn etag(state: Option<&Stored>) -> Option<&str> {
    Some(&state?.object.as_ref()?.0)
}

/// Finds the write that created `version`, if its condition holds on `previous`. Of several deletes with an unknown outcome it
/// picks the earliest, which can take effect whenever a later one can.
fn writer<'a>(writes: &[&'a Write], previous: Option<&Stored>, version: &Stored) -> Option<&'a Write> {
    let acknowledged = writes.iter().find(|write| write.won() == Some(&version.order));
    let holds = |write: &&&Write| write.condition.holds(etag(previous));
    let mut unknown = writes.iter().filter(|write| write.outcome == Outcome::Unknown).filter(holds);
    let is_its_write = |write: &&&Write| version.object.as_ref().map_or(write.is_delete, |it| it.1 == write.began);
    acknowledged.or_else(|| unknown.find(is_its_write)).filter(holds).copied()
}

/// Checks that no acknowledged write is lost.
fn check_none_lost(writes: &[&Write], versions: &[Stored]) -> Result<(), String> {
    let is_lost = |write: &&&Write| write.won().is_some_and(|order| versions.iter().all(|it| it.order != *order));
    match writes.iter().find(is_lost) {
        Some(lost) => Err(format!("an acknowledged write is lost: {lost:?}")),
        None => Ok(()),
    }
}

fn not_linearizable(writes: &[&Write], previous: Option<&Stored>, version: &Stored) -> String {
    let is_its_write = |write: &&&Write| {
        write.won() == Some(&version.order) || version.object.as_ref().is_some_and(|it| it.1 == write.began)
    };
    let write = writes.iter().find(is_its_write);
    format!("not linearizable: no write may create {version:?} after {previous:?}; it is from {write:?}")
}

/// Checks that the writes are linearizable, and that each loser could read a version that it lost to. `writes` is in the order
/// of the requests, and `versions` is oldest first.
pub fn check(writes: &[&Write], versions: &[Stored]) -> Result<(), String> {
    check_none_lost(writes, versions)?;
    let state = |count: usize| versions[..count].last();
    let mut winners: Vec<&Write> = Vec::new();
    for (at, version) in versions.iter().enumerate() {
        let write = writer(writes, state(at), version).ok_or_else(|| not_linearizable(writes, state(at), version))?;
        if winners.iter().any(|other| other.began == write.began) {
            return Err(format!("not linearizable: one write took effect twice: {write:?}"));
        }
        winners.push(write);
    }
    let is_refused = |write: &&Write| matches!(write.outcome, Outcome::Refused { .. });
    let mut losers: Vec<&Write> = writes.iter().copied().filter(is_refused).collect();
    for applied in 0..=versions.len() {
        // A write may come next if it began before every remaining one ended.
        let first_to_end = |losers: &[&Write]| {
            losers.iter().chain(&winners[applied..]).min_by_key(|write| write.ended()).map(|write| (*write).clone())
        };
        // A refusal changes nothing, so placing it as early as possible rules out no linearization.
        while let Some(first) = first_to_end(&losers) {
            let fits = |write: &&Write| write.began < first.ended() && !write.condition.holds(etag(state(applied)));
            let Some(at) = losers.iter().position(fits) else { break };
            check_read(losers.remove(at), versions, applied)?;
        }
        let Some(first) = first_to_end(&losers) else { break };
        if winners.get(applied).is_none_or(|next| next.began > first.ended()) {
            return Err(format!("not linearizable: {first:?} does not fit the key's version {:?}", state(applied)));
        }
    }
    Ok(())
}

/// Checks that a loser read one of the versions that can have refused it, of which the oldest is number `applied`.
fn check_read(loser: &Write, versions: &[Stored], applied: usize) -> Result<(), String> {
    let Outcome::Refused { then_read: Some(read), .. } = loser.outcome else { return Ok(()) };
    let number = |read: Latest| versions.iter().position(|it| Some(it.order.version_id) == read).map_or(0, |at| at + 1);
    if number(read) < applied {
        return Err(format!("a loser cannot read the winning version {:?}: {loser:?}", versions[applied - 1]));
    }
    Ok(())
}

/// Checks what a forced takeover still guarantees: the acknowledged writes are linearizable. The old site may have created
/// versions that it never acknowledged, and may have refused writes because of them. A later write may
/// ignore such a version, but such a version may not replace an acknowledged one that its condition did not see.
pub fn check_acknowledged(writes: &[&Write], versions: &[Stored]) -> Result<(), String> {
    check_none_lost(writes, versions)?;
    // The values that the register can have, depending on which unacknowledged versions count.
    let mut states: Vec<Option<&Stored>> = vec![None];
    let mut latest_start = 0;
    for version in versions {
        let winner = writes.iter().find(|write| write.won() == Some(&version.order));
        let follows = states.iter().any(|state| writer(writes, *state, version).is_some());
        if !follows || winner.is_some_and(|winner| winner.ended() < latest_start) {
            return Err(not_linearizable(writes, states[0], version));
        }
        let Some(winner) = winner else {
            states.push(Some(version));
            continue;
        };
        latest_start = latest_start.max(winner.began);
        states = vec![Some(version)];
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::history::Condition;
    use super::*;
    use storage_model::version::{Hlc, Origin, VersionId};

    /// The object that the write with this `began` creates. Its ETag is the same number.
    fn object(began: u8) -> Stored {
        let (hlc, version_id) = (Hlc::from_millis(began.into()), VersionId::from_bytes([began; 16]));
        let order = Order { hlc, origin: Origin::new("ams"), version_id };
        Stored { order, object: Some((began.to_string(), began.into())) }
    }

    fn put(began: u8, replaces: Option<u8>, outcome: Outcome) -> Write {
        let condition = replaces.map_or(Condition::Absent, |etag| Condition::Matches(etag.to_string()));
        Write { began: began.into(), site: "ams", key: "lock", is_delete: false, condition, outcome }
    }

    fn winner(began: u8, at: Moment, replaces: Option<u8>) -> Write {
        put(began, replaces, Outcome::Won { at, order: object(began).order })
    }

    fn loser(began: u8, at: Moment, replaces: Option<u8>) -> Write {
        put(began, replaces, Outcome::Refused { at, then_read: None })
    }

    #[test]
    fn two_winners_with_one_condition_fail_both_checks() {
        let (writes, versions) = ([&winner(1, 3, None), &winner(2, 4, None)], [object(1), object(2)]);
        assert!(check(&writes, &versions).is_err());
        assert!(check_acknowledged(&writes, &versions).is_err());
    }

    #[test]
    fn a_refusal_needs_a_conflicting_version_during_the_request() {
        assert_eq!(check(&[&loser(1, 3, None), &winner(2, 4, None)], &[object(2)]), Ok(()));
        assert!(check(&[&loser(1, 2, None), &winner(3, 4, None)], &[object(3)]).is_err());
        assert!(check(&[&winner(1, 2, None), &loser(3, 4, Some(1))], &[object(1)]).is_err());
    }

    #[test]
    fn an_unknown_write_may_take_effect_but_a_refused_one_may_not() {
        let unknown = put(1, None, Outcome::Unknown);
        assert_eq!(check(&[&unknown], &[]), Ok(()));
        assert_eq!(check(&[&unknown, &winner(2, 3, Some(1))], &[object(1), object(2)]), Ok(()));
        assert!(check(&[&loser(1, 2, None)], &[object(1)]).is_err());
    }

    #[test]
    fn only_a_takeover_may_override_an_unacknowledged_version() {
        let (writes, versions) = ([&put(1, None, Outcome::Unknown), &winner(2, 3, None)], [object(1), object(2)]);
        assert!(check(&writes, &versions).is_err());
        assert_eq!(check_acknowledged(&writes, &versions), Ok(()));
    }
}
