//! Events: what buckets tell receivers outside of the changes of their objects, in S3's own form.
//!
//! `name`, `rules`, `news` and `message` are pure: which events there are, which of them a bucket sends to whom, what
//! happened to a version, and how it is told. `sender` reads the change feed of one bucket for one receiver, `senders` starts
//! and ends senders as buckets are configured, `listen` tells a client for as long as it asks. The process that runs the
//! store knows how to reach a receiver ([`EventReceiver`]).
//!
//! Source: Amazon S3 User Guide, "Event message structure" and "Event notification types and destinations".
mod book;
mod listen;
mod message;
mod name;
mod news;
mod rules;
mod sender;
mod senders;
#[cfg(test)]
mod tests;

pub use book::EventBook;
pub(crate) use listen::Audience;
pub use listen::Wanted;
pub use message::EventMessage;
pub use rules::{Destination, Notifications, RuleError, SendRule};
pub use sender::EventReceiver;
pub use senders::EventSenders;

/// Names of the consumers through which receivers follow a bucket begin with this.
const CONSUMERS: &str = "events/";

/// The receiver for which a consumer of a bucket is there; `None`: it is for something else.
pub fn receiver_of_consumer(consumer: &str) -> Option<&str> {
    consumer.strip_prefix(CONSUMERS)
}

fn consumer_of(receiver: &str) -> String {
    format!("{CONSUMERS}{receiver}")
}
