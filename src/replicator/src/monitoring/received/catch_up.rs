//! Decides whether a site that is behind leaves its clients to a peer. It does no I/O.
//!
//! A site does so only after a gap in replication, and only while a peer can take the clients. Lag alone is never a reason,
//! because load would then take all sites out of service together.
use serde::{Deserialize, Serialize};

/// A round of catching up that takes no longer than this leaves only ordinary lag.
const ROUND_MILLIS: u64 = 2_000;
/// A site that has clients gives them up only if it lacks changes of this age.
const STALE_MILLIS: u64 = 5_000;

/// The changes that are on their way from one site to another. Those that wait for an operator are left out.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Flow {
    /// The sender's clock, in Unix milliseconds.
    pub now: u64,
    /// Every earlier change has arrived; `None` if unknown.
    pub until: Option<u64>,
    /// The greatest known lag.
    pub lag_millis: u64,
    pub versions: Option<u64>,
    pub links: u64,
}

/// Whether a site can take the clients of its peers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Offer {
    Serves,
    /// The site could take the clients, but lacks this many versions.
    CatchesUp(Option<u64>),
    #[default]
    Refuses,
}

/// What a site may have missed of one peer's writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Gap {
    #[default]
    Open,
    /// The site waits for the changes before `target`. Those that are written meanwhile make the next round.
    Closing {
        target: u64,
        last_round_millis: u64,
    },
    Closed,
}

impl Gap {
    /// Takes in a peer's answer. The rounds end when they stop getting shorter, so a steady lag closes the gap too.
    pub fn after(self, flow: &Flow) -> Gap {
        match self {
            Gap::Open => Gap::Closing { target: flow.now, last_round_millis: u64::MAX },
            // The peer's clock was set back.
            Gap::Closing { target, .. } if flow.now < target => Gap::Open,
            Gap::Closing { target, last_round_millis } if flow.until >= Some(target) => {
                let took = flow.now - target;
                if took <= ROUND_MILLIS || took >= last_round_millis {
                    Gap::Closed
                } else {
                    Gap::Closing { target: flow.now, last_round_millis: took }
                }
            }
            gap => gap,
        }
    }

    /// Whether the peer still has changes that the site has missed, or `None` if the peer cannot tell.
    pub fn is_owed(self, flow: &Flow) -> Option<bool> {
        match flow.versions {
            _ if self == Gap::Closed => Some(false),
            Some(0) => flow.until.map(|_| false),
            versions => versions.map(|_| true),
        }
    }

    /// Whether the site lacks no more than ordinary lag explains. `before` stays true while a failing peer can tell nothing.
    pub fn is_complete(self, flow: &Flow, before: bool) -> bool {
        let is_stale = flow.versions > Some(0) && flow.lag_millis >= STALE_MILLIS;
        !is_stale && (before || self.is_owed(flow) == Some(false) && flow.until.is_some())
    }
}

/// A peer that answers and replicates to this site.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Source {
    pub is_behind: bool,
    pub offer: Offer,
    pub incoming: Flow,
    pub outgoing: Flow,
    /// Whether the peer gets at least half as many buckets as any other. An edge site with a few cannot take the clients.
    pub is_partner: bool,
}

/// Counts the versions that a site has to catch up on.
pub(super) fn lacking(sources: &[Source]) -> Option<u64> {
    let mut behind = sources.iter().filter(|source| source.is_behind);
    behind.try_fold(0u64, |sum, source| Some(sum.saturating_add(source.incoming.versions?)))
}

/// Whether a site without clients stays without them. Of several sites that all catch up, the one that lacks the least takes the
/// clients. With `is_patient`, it waits for the counts that are still unknown.
pub(super) fn keeps_waiting(sources: &[Source], is_patient: bool) -> bool {
    let here = lacking(sources);
    let is_better = |source: &Source| match source.offer {
        Offer::Serves => true,
        Offer::CatchesUp(there) if is_patient && here.and(there).is_none() => true,
        Offer::CatchesUp(there) => there.unwrap_or(u64::MAX) < here.unwrap_or(u64::MAX),
        Offer::Refuses => false,
    };
    sources.iter().any(|source| source.is_behind) && sources.iter().any(|it| it.is_partner && is_better(it))
}

/// Whether a site gives up its clients. The peer must have this site's writes, so the two never do so together.
pub(super) fn gives_up_clients(sources: &[Source]) -> bool {
    sources.iter().any(|Source { is_behind, offer, incoming, outgoing, is_partner }| {
        let has_ours = outgoing.links > 0 && outgoing.until.is_some() && outgoing.lag_millis <= ROUND_MILLIS;
        *is_behind && incoming.lag_millis >= STALE_MILLIS && *offer == Offer::Serves && *is_partner && has_ours
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow(now: u64, until: u64) -> Flow {
        Flow { now, until: Some(until), lag_millis: now - until, versions: Some(now - until), links: 1 }
    }

    fn behind(offer: Offer, incoming: Flow, outgoing: Flow) -> [Source; 1] {
        [Source { is_behind: true, offer, incoming, outgoing, is_partner: true }]
    }

    #[test]
    fn a_gap_closes_when_the_lag_is_small_or_has_stopped_shrinking() {
        let closes = |answers: &[(u64, u64)]| {
            answers.iter().fold(Gap::Open, |gap, (now, until)| gap.after(&flow(now * 1000, until * 1000)))
                == Gap::Closed
        };
        assert!(closes(&[(100, 99), (101, 100)]));
        assert!(!closes(&[(100, 0), (101, 1), (160, 100), (170, 160)]));
        assert!(closes(&[(100, 0), (160, 100), (170, 160), (180, 170)]));
    }

    #[test]
    fn two_sites_never_both_leave_their_clients_to_the_other() {
        let flows = [flow(0, 0), flow(3_000, 0), flow(9_000, 0), flow(60_000, 0), Flow::default()];
        for (a, b) in flows.into_iter().flat_map(|a| flows.map(|b| (a, b))) {
            let waits = |a, b: Flow| keeps_waiting(&behind(Offer::CatchesUp(b.versions), a, b), false);
            let yields = |a, b| gives_up_clients(&behind(Offer::Serves, a, b));
            assert!(!(waits(a, b) && waits(b, a)), "{a:?} {b:?}");
            assert!(!(yields(a, b) && yields(b, a)), "{a:?} {b:?}");
        }
    }

    #[test]
    fn only_a_peer_that_can_take_the_clients_gets_them() {
        let [peer] = behind(Offer::Serves, flow(60_000, 0), flow(0, 0));
        assert!(keeps_waiting(&[peer], false) && gives_up_clients(&[peer]));
        let standby = Source { offer: Offer::Refuses, ..peer };
        for other in [standby, Source { is_partner: false, ..peer }, Source { is_behind: false, ..peer }] {
            assert!(!keeps_waiting(&[other], true) && !gives_up_clients(&[other]), "{other:?}");
        }
    }
}
