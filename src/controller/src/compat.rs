//! Hidden methods that were released. The product uses the functions that they call.
use crate::lease::{Election, announcing};

#[deprecated(note = "internal to isthmus")]
impl Election {
    pub fn announcing(self, journal: &'static str) -> Election {
        announcing(self, journal)
    }
}
