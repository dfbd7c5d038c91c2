//! The features of a peer that depend on its store, which it announces in its Hello frame.
use crate::frame::{DELTAS, PIECES, SEGMENTS, STORE};
use crate::ordered::PUBLISHES;
use isthmus_report::capability::Capability;

/// What a peer can do beyond the protocol that every supported release speaks. A site on an external store has less of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Abilities {
    pub takes_pieces: bool,
    pub takes_segments: bool,
    pub takes_deltas: bool,
    pub publishes: bool,
    /// What the peer's store has declared that it cannot do.
    pub store_lacks: Vec<Capability>,
}

impl Abilities {
    /// Parses the feature names from a peer's Hello frame. Unknown names are ignored.
    pub fn of(features: &[String]) -> Self {
        let has = |name: &str| features.iter().any(|feature| feature == name);
        let declaration = features.iter().find_map(|feature| feature.strip_prefix(STORE));
        Abilities {
            takes_pieces: has(PIECES),
            takes_segments: has(SEGMENTS),
            takes_deltas: has(DELTAS),
            publishes: has(PUBLISHES),
            store_lacks: declaration.map(Capability::missing_from).unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_declares_its_capabilities_lacks_any() {
        let lacks = |feature: &str| Abilities::of(&[feature.to_owned()]).store_lacks;
        assert!(lacks(PIECES).is_empty());
        assert_eq!(lacks("store="), Capability::ALL);
        assert_eq!(
            lacks("store=site replication,time travel,fencing,recovery windows,shared accounts,team buckets"),
            [Capability::Failover, Capability::Deciding]
        );
    }
}
