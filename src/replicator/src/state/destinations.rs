//! Sends the local store the replication destinations of each bucket. The store shows them in `GetBucketReplication`,
//! and reports a version as pending for a destination until the link reports progress (`run/progress.rs`).
//!
//! Every replicator sends the complete list, whichever links it owns. A rule therefore appears before its link starts,
//! and a rule deleted while no replicator was running disappears at the next start.
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use isthmus_backend::s3::Identity;
use isthmus_backend::{self as store, Store};
use isthmus_drill::is_canary;
use isthmus_link::Scope;
use isthmus_rule::plan::{self, LinkView};
use isthmus_rule::requested::Requested;
use isthmus_rule::{FarDoc, Resources};
use sha2::{Digest, Sha256};
use std::time::Duration;
use storage_core::feed::delivery::{Destination, Destinations, Guarantees, OtherWriter, Selection, Synchronous};
use storage_core::worker::{self, Worker};
use tokio::sync::watch;
use tokio::time::timeout;

/// How often an unchanged destination list or progress report is sent to the store again. The store may have been upgraded or
/// restored since, or another replicator may have sent an older one. The store writes nothing if its copy is up to date.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// The pause before a report is sent again that the store could not take.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Changes the replication destinations of a site's buckets from those of `old` to those of `new`. Canary buckets of drills
/// are omitted.
pub(crate) fn update(all: &mut Destinations, old: &Resources, new: &Resources, site: &str) {
    let [before, after] = plan::affected(old, new, site);
    for view in before.values() {
        all.remove(&view.rule.bucket);
    }
    for view in after.values().filter(|view| !is_canary(&view.rule.bucket) && !view.rule.is_import()) {
        let (list, added) = (all.entry(view.rule.bucket.clone()).or_default(), destination(view));
        list.reserve_exact(1);
        list.insert(list.partition_point(|other| other.name <= added.name), added);
    }
}

/// Replaces the placeholders, which make the store refuse the writes of the rules whose options are `unmet`. No link serves a
/// placeholder, so a store of an earlier release takes it for a peer that is down.
pub(crate) fn set_placeholders(all: &mut Destinations, unmet: &[Requested]) {
    all.retain(|_, list| {
        list.retain(|destination| !destination.is_placeholder());
        !list.is_empty()
    });
    for requested in unmet {
        all.entry(requested.bucket.clone()).or_default().push(Destination {
            name: requested.rule.clone(),
            bucket: requested.bucket.clone(),
            selection: Selection { filter: requested.filter.clone(), excluded: Vec::new() },
            is_suspended: true,
            sends_delete_markers: true,
            guarantees: Some(Guarantees {
                rule: requested.rule.clone(),
                sends_version_deletes: true,
                sends_tags: true,
                sends_object_lock: true,
                synchronous: requested.synchronous.map(|settings| Synchronous { timeout_millis: 0, ..settings }),
                deciding_site: requested.is_conditional.then(String::new),
                ..Guarantees::default()
            }),
            ..Destination::default()
        });
    }
}

fn destination(view: &LinkView) -> Destination {
    let (rule, settings) = (&view.rule, view.settings());
    let scope = settings.scope();
    // An object that another isthmus copied here through S3 is never sent to an external target.
    let is_external = matches!(view.peer, FarDoc::S3(_));
    Destination {
        id: id_of(view),
        name: format!("{}/{}", rule.name, view.peer.name()),
        bucket: view.destination.bucket.clone(),
        selection: scope.selection(),
        excluded_metadata: Identity::MARKS.iter().filter(|_| is_external).map(|name| (*name).to_owned()).collect(),
        priority: rule.priority,
        is_suspended: settings.suspend,
        sends_delete_markers: rule.replicate.delete_markers,
        sends_existing: rule.replicate.existing_objects,
        guarantees: rule.has_guarantees().then(|| Guarantees {
            rule: rule.name.clone(),
            site: view.peer.site_id(),
            relays: rule.forward_all,
            sends_version_deletes: settings.sends_deletes(),
            sends_tags: rule.replicate.tags,
            sends_object_lock: rule.replicate.object_lock,
            synchronous: rule.synchronous,
            deciding_site: rule.deciding_site.clone(),
        }),
        writer: view.has_automatic_role().then(|| OtherWriter {
            rule: rule.name.clone(),
            site: view.peer.site_id(),
            gets_every_write: rule.sends_every_write(),
        }),
    }
}

/// Returns the ID under which the store knows a link's destination.
pub(crate) fn id_of(view: &LinkView) -> String {
    id(&view.rule.uid, &view.far_end(), &view.settings().scope())
}

/// Returns the ID under which the store tracks a link's progress. It is a hash of the rule's UID, the destination and
/// `scope`, the set of changes that the link replicates. A wider scope gets a new ID, so it does not inherit the earlier
/// progress.
pub(crate) fn id(rule_uid: &str, destination: &str, scope: &Scope) -> String {
    let text = serde_json::to_string(&(rule_uid, destination, scope)).expect("the value serializes to JSON");
    STANDARD_NO_PAD.encode(&Sha256::digest(text)[..16])
}

/// Sends one list of replication destinations to the store, and returns the pause before it is sent again.
async fn send(store: &dyn Store, list: Option<Destinations>) -> Duration {
    let Some(list) = list else {
        worker::postpone("until the rules are known");
        return REFRESH_INTERVAL;
    };
    match store.set_destinations(list).await {
        Ok(()) => REFRESH_INTERVAL,
        // A store that keeps no replication status refuses the request.
        Err(e @ store::Error::Invalid(_)) => {
            worker::postpone(e);
            REFRESH_INTERVAL
        }
        Err(e) => {
            worker::fail("The store did not accept the list of replicated buckets; will retry.", e);
            RETRY_INTERVAL
        }
    }
}

/// Sends each new list of replication destinations to the store, until this future is dropped. `lists` holds `None` while the
/// rules are not known yet.
pub(crate) async fn publish(store: &dyn Store, mut lists: watch::Receiver<Option<Destinations>>) {
    if store.external().is_some() {
        return;
    }
    let worker = Worker::start("destinations");
    loop {
        let list = lists.borrow_and_update().clone();
        let pause = worker.pass(send(store, list)).await;
        if let Ok(Err(_)) = timeout(pause, lists.changed()).await {
            return;
        }
    }
}
