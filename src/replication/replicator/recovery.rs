//! Gets back from the peers what no link sends: the versions that this site wrote, the deletes whose markers are gone, and on
//! request everything that an archive has.
//!
//! `resync` decides what is due after a data loss and for each new binding, and `requests` runs the operators' commands. Both use
//! `fetch`. `answer` serves the peers.
mod answer;
mod fetch;
mod requests;
mod resync;
mod site;

pub(super) use answer::serve;
pub(super) use fetch::Fetcher;
pub(super) use requests::{Purpose, Request, Requests};
pub(super) use resync::Resync;
pub(super) use site::Site;
