//! S3 event notifications: delivers object changes to notification targets in S3's event format.
//!
//! `name` lists the event types, `rules` selects the events and targets of a bucket, `news` derives events from a
//! version, and `message` formats them. These four do no I/O. `sender` reads the change feed of one bucket for one
//! target, `senders` starts and stops senders when a bucket's configuration changes, and `listen` streams events to a
//! connected client. The process that embeds the store provides the connection to each target ([`EventReceiver`]).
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
pub use listen::Wanted;
pub use message::EventMessage;
pub use rules::{Destination, Notifications, RuleError, SendRule};
pub use sender::EventReceiver;
pub use senders::EventSenders;

/// Names of the consumers through which receivers follow a bucket begin with this.
const CONSUMERS: &str = "events/";

/// Returns the notification target that a change feed consumer serves, or `None` if the consumer has another purpose.
pub fn receiver_of_consumer(consumer: &str) -> Option<&str> {
    consumer.strip_prefix(CONSUMERS)
}

fn consumer_of(receiver: &str) -> String {
    format!("{CONSUMERS}{receiver}")
}
