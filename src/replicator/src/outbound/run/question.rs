//! Admin requests to a running link, such as retrying or listing failed versions. Only the link's event loop can access
//! its state, so it answers them between steps.
use isthmus_link::{Event, Machine, ROWS_MAX, RetryRequest, Row, VersionStatus};
use storage_model::version::Version;
use tokio::sync::oneshot::Sender;

/// An admin request to a link, with its response channel. The channel is dropped if the link stops first.
#[derive(Debug)]
pub enum LinkQuestion {
    /// Retries failed versions immediately and responds with their number.
    Retry(RetryRequest, Sender<usize>),
    /// Lists up to the given number of failed versions, parked ones first.
    Rows(usize, Sender<Vec<Row>>),
    /// Lists up to the given number of parked versions, newest first.
    Parked(usize, Sender<Vec<Row>>),
    /// Requests the replication state of each given version, in the same order.
    Standing(Vec<Version>, Sender<Vec<VersionStatus>>),
}

impl LinkQuestion {
    /// Responds from the link's current state, and returns the event that the link must process next.
    pub(crate) fn respond(self, link: &Machine) -> Event {
        // Sending fails if whoever asked has gone, which does not matter.
        match self {
            LinkQuestion::Retry(which, reply) => {
                let _ = reply.send(link.rows(ROWS_MAX).iter().filter(|row| which.matches(row)).count());
                return Event::Retry(which);
            }
            LinkQuestion::Rows(limit, reply) => drop(reply.send(link.rows(limit))),
            LinkQuestion::Parked(limit, reply) => drop(reply.send(link.parked(limit))),
            LinkQuestion::Standing(versions, reply) => {
                drop(reply.send(versions.iter().map(|version| link.standing(version)).collect()));
            }
        }
        Event::Tick
    }
}
