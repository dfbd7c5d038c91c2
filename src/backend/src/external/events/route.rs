//! Reads from a bucket's notification configuration whether its events reach the replicator. Pure.
use crate::s3::xml::Element;
use quick_xml::escape::escape;

/// The events to which a new bucket is subscribed.
const EVENTS: [&str; 4] =
    ["s3:ObjectCreated:*", "s3:ObjectRemoved:*", "s3:ObjectTagging:*", "s3:LifecycleExpiration:*"];
/// The events without which a client's write or delete would go unnoticed.
const NEEDED: [&str; 6] = [
    "s3:ObjectCreated:Put",
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:CompleteMultipartUpload",
    "s3:ObjectRemoved:Delete",
    "s3:ObjectRemoved:DeleteMarkerCreated",
];

/// Where the replicator gets events.
pub(super) enum Destination {
    Queue {
        arn: String,
    },
    /// The replicator's webhook, to which a topic that the user has created should push.
    Webhook,
}

impl Destination {
    /// Says what to do about a bucket that sends nothing here.
    pub fn remedy(&self) -> String {
        match self {
            Destination::Queue { arn } => format!(
                "the bucket is not subscribed to the queue {arn}; add that to its notifications, with the events {}",
                EVENTS.join(", ")
            ),
            Destination::Webhook => "the bucket has no notification; create one, or set changes.webhook.url".into(),
        }
    }
}

/// What a configuration says about the events of a bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route {
    /// Every write and delete is sent to the queue.
    Direct,
    /// The queue gets only some keys or some kinds of event.
    Partial,
    /// Only an event can show whether the route works, because a topic, a function or EventBridge may forward events.
    Unknown,
    Absent,
}

/// Classifies a bucket's notification configuration. `is_within` says whether all keys that matter have a prefix.
pub(super) fn of(configuration: &Element, destination: &Destination, is_within: impl Fn(&str) -> bool) -> Route {
    let is_own =
        |entry: &&Element| matches!(destination, Destination::Queue { arn } if is_same_queue(entry.text("Queue"), arn));
    let own = Vec::from_iter(configuration.all("QueueConfiguration").filter(is_own));

    let passes_all = |rule: &Element| {
        let value = rule.text("Value");
        value.is_empty() || rule.text("Name").eq_ignore_ascii_case("prefix") && is_within(value)
    };
    let is_unfiltered =
        |entry: &Element| entry.find("Filter/S3Key").is_none_or(|it| it.all("FilterRule").all(passes_all));
    let sent = Vec::from_iter(own.iter().filter(|entry| is_unfiltered(entry)).flat_map(|entry| entry.texts("Event")));
    let is_sent = |event: &&str| {
        sent.iter().any(|it| it.as_str() == *event || it.strip_suffix('*').is_some_and(|kind| event.starts_with(kind)))
    };

    if NEEDED.iter().all(is_sent) {
        Route::Direct
    } else if !own.is_empty() {
        Route::Partial
    } else if configuration.children.iter().any(|entry| entry.name != "QueueConfiguration") {
        Route::Unknown
    } else {
        Route::Absent
    }
}

/// Whether two ARNs name the same account and queue. The region is the bucket's in any case.
fn is_same_queue(first: &str, second: &str) -> bool {
    first.trim().rsplit(':').take(2).eq(second.rsplit(':').take(2))
}

/// Returns the configuration that sends all events to a queue.
pub(super) fn configuration_for(arn: &str) -> String {
    let events = String::from_iter(EVENTS.map(|event| format!("<Event>{event}</Event>")));
    format!(
        "<NotificationConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><QueueConfiguration><Id>isthmus</Id>\
         <Queue>{}</Queue>{events}</QueueConfiguration></NotificationConfiguration>",
        escape(arn)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARN: &str = "arn:aws:sqs:eu-west-1:123456789012:isthmus";

    /// Judges a configuration for a rule that selects `logs/2024/`.
    fn route(document: &str) -> Route {
        let configuration = Element::parse_any(document.as_bytes()).unwrap();
        of(&configuration, &Destination::Queue { arn: ARN.into() }, |prefix| "logs/2024/".starts_with(prefix))
    }

    #[test]
    fn only_a_queue_that_gets_every_write_and_delete_of_the_selected_keys_is_a_direct_route() {
        let whole = configuration_for(ARN);
        let filtered = |name: &str, value: &str| {
            let rule = format!("<FilterRule><Name>{name}</Name><Value>{value}</Value></FilterRule>");
            route(&whole.replace("</Queue>", &format!("</Queue><Filter><S3Key>{rule}</S3Key></Filter>")))
        };
        assert_eq!(route(&whole), Route::Direct);
        assert_eq!(filtered("Prefix", "logs/"), Route::Direct);
        assert_eq!(filtered("Suffix", ""), Route::Direct);

        assert_eq!(filtered("Prefix", "images/"), Route::Partial);
        assert_eq!(filtered("Suffix", "logs/"), Route::Partial);
        assert_eq!(route(&whole.replace("ObjectRemoved:*", "ObjectRemoved:Delete")), Route::Partial);
    }

    #[test]
    fn another_queue_is_no_route_and_a_topic_or_eventbridge_may_be_one() {
        assert_eq!(route("<NotificationConfiguration/>"), Route::Absent);
        assert_eq!(route(&configuration_for(&ARN.replace("isthmus", "thumbnails"))), Route::Absent);
        for entry in ["TopicConfiguration", "EventBridgeConfiguration"] {
            assert_eq!(
                route(&format!("<NotificationConfiguration><{entry}/></NotificationConfiguration>")),
                Route::Unknown
            );
        }
    }
}
