//! Hidden methods that were released. The product uses the functions that they call.
use crate::endpoint::{ClientView, Extent};
use crate::ledger::ClientCounts;
use crate::machine::Machine;
use crate::report::{Report, conclude_with};

#[deprecated(note = "internal to isthmus")]
impl Report {
    pub fn conclude_with(
        &mut self,
        machine: &Machine,
        client: ClientCounts,
        extent: Extent,
        view: Option<ClientView>,
        now: u64,
    ) {
        conclude_with(self, machine, client, extent, view, now);
    }
}
