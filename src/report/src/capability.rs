//! The features that depend on the kind of a site's store. A store declares them, and its peers learn them when they connect.
use super::PeerReport;

storage_core::word_enum! {
    /// Something that not every store can do. The words are sent to peers and saved in the journal.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Capability {
        SiteReplication = "site replication",
        Accounts = "shared accounts",
        TeamBuckets = "team buckets",
        Failover = "failover roles",
        Recovery = "recovery windows",
        /// The store itself refuses writes at a standby, even without its replicator.
        Fencing = "fencing",
        /// It shares a deciding site for conditional writes without a rule that names one. Release 0.4.0 does not.
        Deciding = "automatic deciding sites",
    }
    pub fn word;
    pub const ALL;
}

impl Capability {
    /// Returns the declaration of a store with these capabilities.
    pub fn declare(capabilities: &[Capability]) -> String {
        Vec::from_iter(capabilities.iter().map(|it| it.word())).join(",")
    }

    /// Returns the capabilities that a declaration leaves out. Unknown words are ignored.
    pub fn missing_from(declaration: &str) -> Vec<Capability> {
        Self::ALL.into_iter().filter(|it| declaration.split(',').all(|word| word != it.word())).collect()
    }

    /// Whether a peer's store is known not to have this capability.
    pub fn is_missing_at(self, peer: &PeerReport) -> bool {
        peer.lacks.iter().any(|word| word == self.word())
    }

    /// Says that the store of `site` lacks this capability, and what to do instead.
    pub fn refusal(self, site: &str) -> String {
        let instead = match self {
            Self::SiteReplication | Self::Failover => "upgrade it",
            Self::Deciding => "send conditional writes to only one site",
            Self::Recovery => "set the window at a bundled peer",
            Self::TeamBuckets => "replicate each bucket with `isthmus replicate BUCKET`",
            Self::Accounts => "manage its users with the store's own tools",
            Self::Fencing => "run there: isthmus failover allow --fence LoadBalancer (or BucketPolicy)",
        };
        format!("{site} runs on an external store, which does not support {}; {instead}", self.word())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_declaration_is_read() {
        let golden = "site replication,shared accounts,team buckets,failover roles,recovery windows,fencing";
        let missing = Capability::missing_from(golden);
        assert!(Capability::ALL[..6].iter().all(|it| !missing.contains(it)), "{missing:?}");
    }
}
