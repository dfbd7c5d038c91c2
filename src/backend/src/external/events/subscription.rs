//! Finds out whether a bucket sends its events to the queue or the webhook, and subscribes the buckets that the site creates.
//!
//! A queue that can be read says nothing about any one bucket. Until a bucket is known to be subscribed, it counts as having no
//! events, so it is only as current as its last scan.
use super::followers::{Follower, Subscription};
use super::route::{self, Destination, Route};
use super::{EventSettings, Events};
use crate::external::arn;
use crate::external::remote::Remote;
use crate::s3::Error;
use crate::s3::rest::{Request, Rest};
use crate::s3::xml::Element;
use bytes::Bytes;
use hyper::Method;
use isthmus_report::ReasonCode;
use std::time::Duration;
use storage_object::bucket::name::DRILL_PREFIX;
use tokio::time::{Instant, sleep, sleep_until};

/// How long AWS may take to apply a change of a bucket's notifications, according to its manual.
const TAKES_EFFECT_AFTER: Duration = Duration::from_mins(5);
/// The interval between two reads of a bucket's notification configuration. `RECHECK_EVERY` applies while an operator may be
/// repairing it.
pub(in crate::external) const CHECK_EVERY: Duration = Duration::from_mins(15);
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// The time between scans of a bucket whose new subscription has not shown an event yet.
const SCAN_EVERY: Duration = Duration::from_secs(15);

/// Keeps the follower's subscription up to date, and never returns.
pub(super) async fn watch(rest: &Rest, events: &Events, destination: &Destination, follower: &Follower) {
    // Replicators make all writes to the bucket of a drill.
    if follower.bucket.starts_with(DRILL_PREFIX) {
        return std::future::pending().await;
    }
    let mut last = None;
    let mut changed_at = None;
    loop {
        let route = match read(rest, &follower.bucket).await {
            Ok(configuration) => route::of(&configuration, destination, |prefix| follower.hints.is_within(prefix)),
            Err(Error::Denied(_) | Error::Refused(_) | Error::NotFound) => Route::Unknown,
            // The scans report an outage or a missing bucket.
            Err(error) => {
                if error.is_unfit_for(ReasonCode::TargetBucketNotFound) {
                    changed_at = Some(Instant::now());
                }
                sleep(RECHECK_EVERY * events.slowdown()).await;
                continue;
            }
        };

        let previous = last.replace(route);
        if previous.is_some_and(|previous| previous != route) {
            changed_at = Some(Instant::now());
        }
        let is_recent = |at: Option<Instant>| at.is_some_and(|at| at.elapsed() < TAKES_EFFECT_AFTER);
        let was_just_subscribed = is_recent(events.subscribed_at.lock().get(&follower.bucket).copied());
        let is_new = was_just_subscribed || is_recent(changed_at);
        Reading { route, previous, was_just_subscribed, is_new }.apply(follower, destination);

        let pause = match route {
            Route::Absent => RECHECK_EVERY * events.slowdown(),
            _ if is_new => TAKES_EFFECT_AFTER,
            _ => CHECK_EVERY,
        };
        if is_new {
            scan_until_proven(follower, pause, SCAN_EVERY * events.slowdown()).await;
        } else {
            sleep(pause).await;
        }
    }
}

/// What one read of a bucket's notifications has shown.
struct Reading {
    route: Route,
    previous: Option<Route>,
    /// Whether this process has recently subscribed the bucket.
    was_just_subscribed: bool,
    /// Whether the configuration may not be in effect yet.
    is_new: bool,
}

impl Reading {
    fn apply(&self, follower: &Follower, destination: &Destination) {
        match self.route {
            // AWS may still show a new bucket without its notification.
            Route::Absent if self.was_just_subscribed => follower.await_event(),
            Route::Absent => follower.set_subscription(Subscription::Missing(destination.remedy())),
            Route::Partial => follower.set_subscription(Subscription::Partial),
            // The earlier events came by a route that is gone, so they say nothing about the entries that remain.
            Route::Unknown if self.previous == Some(Route::Direct) => {
                follower.set_subscription(Subscription::Withdrawn)
            }
            Route::Unknown => follower.await_event(),
            Route::Direct if self.is_new => follower.await_event(),
            // The scan that follows the start of the feed covers the time before.
            Route::Direct if self.previous.is_none() => follower.set_subscription(Subscription::Working),
            Route::Direct => follower.confirm_subscription(),
        }
    }
}

/// Waits, and meanwhile has a bucket scanned until its first event. Otherwise nothing would find the writes from before its
/// subscription takes effect, and an idle new bucket would exceed its lag objective.
async fn scan_until_proven(follower: &Follower, pause: Duration, every: Duration) {
    let end = Instant::now() + pause;
    while Instant::now() < end {
        sleep_until(end.min(Instant::now() + every)).await;
        if follower.is_in_doubt() {
            follower.hints.rescan();
        }
    }
}

async fn read(rest: &Rest, bucket: &str) -> Result<Element, Error> {
    Element::parse_any(&send(rest, || rest.object(Method::GET, bucket, "").query("notification", "")).await?)
}

/// Sends a request, and repeats it while the store throttles.
async fn send(rest: &Rest, request: impl Fn() -> Request) -> Result<Bytes, Error> {
    let remote = Remote { rest: rest.clone(), bucket: String::new(), server: Default::default() };
    Ok(Box::pin(remote.fetch(request)).await?.1)
}

impl Events {
    /// Subscribes a bucket that was just created, and so has no notifications, to the queue if there is one. A failure does not
    /// make the bucket unusable, and is reported once the bucket is followed.
    pub(in crate::external) async fn subscribe_new(&self, bucket: &str) {
        let source = self.source.borrow().clone();
        let Some((rest, EventSettings::Sqs { queue_url })) = source else { return };
        if bucket.starts_with(DRILL_PREFIX) {
            return;
        }

        let body = route::configuration_for(&arn::of_queue(&queue_url, &rest.endpoint().region));
        let request = || {
            let request = rest.object(Method::PUT, bucket, "").query("notification", "");
            request.header("content-type", "application/xml").bytes(body.clone().into())
        };
        match send(&rest, request).await {
            Ok(_) => {
                let mut recent = self.subscribed_at.lock();
                recent.retain(|_, at| at.elapsed() < TAKES_EFFECT_AFTER);
                recent.insert(bucket.into(), Instant::now());
            }
            Err(error) => tracing::warn!(
                bucket,
                %error,
                "Cannot subscribe a new bucket to the queue; allow s3:PutBucketNotification, and check the queue's policy."
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::followers::Followers;
    use super::super::record::HintKind;
    use super::super::{Hint, Hints};
    use super::*;
    use std::sync::Arc;

    struct Ignored;

    impl Hints for Ignored {
        fn hint(&self, _: Hint) {}
        fn rescan(&self) {}
    }

    #[test]
    fn a_bucket_that_loses_its_queue_and_keeps_another_notification_must_prove_its_events_again() {
        let followers = Followers::default();
        let registration = followers.register("photos", Arc::new(Ignored));
        let (follower, queue) = (&registration.follower, Destination::Queue { arn: String::new() });
        let read = |previous, route| {
            Reading { route, previous, was_just_subscribed: false, is_new: false }.apply(follower, &queue);
        };
        let event = || Hint { key: "cat.jpg".into(), store_id: None, kind: HintKind::Created };

        read(None, Route::Direct);
        assert!(!follower.is_in_doubt());
        read(Some(Route::Direct), Route::Unknown);
        follower.deliver(event());
        assert!(follower.is_in_doubt(), "the event may have been sent before the change");

        read(Some(Route::Unknown), Route::Unknown);
        assert!(follower.is_in_doubt());
        follower.deliver(event());
        read(Some(Route::Unknown), Route::Unknown);
        assert!(!follower.is_in_doubt());
    }
}
