//! Hidden methods that were released. The product uses the functions that they call.
use crate::{Replicator, having_had_peers};

#[deprecated(note = "internal to isthmus")]
impl Replicator {
    pub fn having_had_peers(self, had_peers: bool) -> Self {
        having_had_peers(self, had_peers)
    }
}
