//! Tracks whether the copies of shared accounts are current, here and at the peers. Pure.
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// The age at which a copy counts as out of date. It spans several polls, and the restart of a site.
const AGE_MAX: Duration = Duration::from_secs(30);
/// How much of a peer's message is shown.
const MESSAGE_CHARS_MAX: usize = 400;

#[derive(Default)]
pub(super) struct Freshness {
    /// The last successful refresh from each peer, and the error since then.
    taken: BTreeMap<String, Contact>,
    /// The last poll of each peer, and the problem with its copy.
    given: BTreeMap<String, Contact>,
}

struct Contact {
    at: Instant,
    problem: Option<String>,
}

impl Freshness {
    pub fn expect(&mut self, takes: &[String], gives: &[String], now: Instant) {
        for (contacts, peers) in [(&mut self.taken, takes), (&mut self.given, gives)] {
            contacts.retain(|peer, _| peers.contains(peer));
            for peer in peers {
                contacts.entry(peer.clone()).or_insert(Contact { at: now, problem: None });
            }
        }
    }

    pub fn refreshed(&mut self, peer: &str, error: Option<String>, now: Instant) {
        if let Some(contact) = self.taken.get_mut(peer) {
            *contact = Contact { at: if error.is_none() { now } else { contact.at }, problem: error };
        }
    }

    pub fn polled(&mut self, peer: &str, problem: Option<String>, now: Instant) {
        let problem = problem.map(|text| text.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect());
        self.given.insert(peer.to_owned(), Contact { at: now, problem });
    }

    /// Returns why the local copy of a peer's accounts is out of date, if it is.
    pub fn staleness_here(&self, peer: &str, now: Instant) -> Option<String> {
        let contact = self.taken.get(peer).filter(|contact| now - contact.at > AGE_MAX)?;
        let why = contact.problem.as_deref().unwrap_or("the refresh has not finished");
        Some(format!(
            "the accounts of peer {peer} are out of date, so keys that were revoked there may still work: {why}"
        ))
    }

    pub fn problems(&self, now: Instant) -> Vec<String> {
        let there = self.given.iter().filter_map(|(peer, contact)| {
            if now - contact.at > AGE_MAX {
                return Some(format!(
                    "peer {peer} is not fetching this site's accounts, so revoked keys may still work there; \
                     check that it is up and has `takeUsers: Enabled`, or remove `giveUsers`"
                ));
            }
            Some(format!(
                "the copy of this site's accounts at peer {peer} has a problem: {}",
                contact.problem.as_ref()?
            ))
        });
        self.taken.keys().filter_map(|peer| self.staleness_here(peer, now)).chain(there).collect()
    }
}
