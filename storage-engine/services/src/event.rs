//! Event notifications: delivers object changes to notification targets, in S3's event format.
//!
//! The pure modules are `name` (event types), `rules` (a bucket's notification configuration), `allowed` (which buckets may use
//! a target), `changes` (the events of a version) and `message` (their JSON). `outcome` makes the last event of a key agree
//! with what clients read. `sender` follows the change feed of one bucket for one
//! target, `senders` starts and stops senders as configurations change, and `listen` streams events to a connected client. The
//! process that runs the store provides the connection to each target ([`EventReceiver`]).
//!
//! Source: Amazon S3 User Guide, "Event message structure" and "Event notification types and destinations".
mod allowed;
mod changes;
mod listen;
mod message;
mod minio;
mod name;
mod outcome;
mod registry;
mod rules;
mod sender;
mod senders;
#[cfg(test)]
mod tests;

pub use listen::{Audience, Wanted};
pub use message::EventMessage;
pub use minio::user_metadata;
pub use registry::EventRegistry;
pub use rules::{Destination, Notifications, RuleError, SendRule};
pub use sender::EventReceiver;
pub use senders::EventSenders;

/// The name prefix of the change feed consumers that deliver to notification targets.
const CONSUMERS: &str = "events/";

/// Returns the notification target that a change feed consumer delivers to, or `None` if the consumer has another purpose.
pub fn receiver_of_consumer(consumer: &str) -> Option<&str> {
    consumer.strip_prefix(CONSUMERS)
}

fn consumer_of(receiver: &str) -> String {
    format!("{CONSUMERS}{receiver}")
}
