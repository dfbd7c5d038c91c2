//! Remembers the deletes that have left for the peer, because a link can read them again after the brake has engaged.
use std::collections::{BTreeSet, VecDeque};
use storage_model::version::{Hlc, Version, VersionId};

/// The most deletes that are remembered. It is several times a usual send window, and an older one is merely held again.
const DELETES_MAX: usize = 4_096;

/// A version in one state. The removal of a delete marker is another delete than the marker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Delete {
    key: String,
    id: VersionId,
    changed_at: Hlc,
    is_permanent: bool,
}

impl Delete {
    fn of(version: &Version) -> Delete {
        let is_permanent = version.purged().is_some();
        Delete { key: version.key.clone(), id: version.id, changed_at: version.max_hlc(), is_permanent }
    }
}

/// The latest deletes that the brake has let pass. Holding one of them would protect nothing.
#[derive(Debug, Default)]
pub(super) struct Passed {
    all: BTreeSet<Delete>,
    oldest_first: VecDeque<Delete>,
}

impl Passed {
    pub(super) fn add(&mut self, version: &Version) {
        let delete = Delete::of(version);
        if !self.all.insert(delete.clone()) {
            return;
        }

        self.oldest_first.push_back(delete);
        if self.oldest_first.len() > DELETES_MAX
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.all.remove(&oldest);
        }
    }

    pub(super) fn contains(&self, version: &Version) -> bool {
        self.all.contains(&Delete::of(version))
    }
}
