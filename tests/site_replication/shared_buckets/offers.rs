//! The offers that links carry between stores with written rules: expiry rules, and what a bucket keeps.
use super::expiry::{DAY_MILLIS, left_after, noncurrent, put, rules};
use super::keeping::days;
use super::stores::{BUCKET, Store};
use storage_core::lifecycle::Lifecycle;
use storage_core::restrictions::{Offer, Prefixes, Route, Terms};
use storage_core::shared_buckets::{Flows, NamedWindow, Overrides, Request, Response, UNLIMITED_DAYS, Windows};
use storage_object::{DocumentKind, Versioning, execute_recovery_window, recovery_window};

/// A store with the rule and the grant that it has for its only peer.
struct End {
    store: Store,
    terms: Terms,
}

impl End {
    async fn new(name: &'static str, peer: &str, sends: bool, receives: bool) -> End {
        let terms = Terms {
            route: Route { peer: peer.into(), bucket: BUCKET.into() },
            site: peer.into(),
            sends,
            receives,
            prefixes: Prefixes::of((sends && receives).then_some("")),
            has_deletes: true,
            origins: [peer.to_owned()].into(),
            ..Terms::default()
        };
        let end = End { store: Store::simulated(name).await, terms };
        end.configure(None).await;
        end.store.create().await;
        end
    }

    async fn configure(&self, own_days: Option<u32>) {
        let mut flows = Flows::default();
        let of_peer = flows.peers.entry(self.terms.site.clone()).or_default();
        of_peer.sent.extend(self.terms.sends.then(|| BUCKET.to_owned()));
        of_peer.received.extend(self.terms.receives.then(|| BUCKET.to_owned()));

        let window = own_days.map(|days| NamedWindow { days: Some(days), resource: "ReplicationRule own".into() });
        let own = window.map(|window| (BUCKET.to_owned(), Overrides { recovery: Some(window), kept_by: None }));
        let windows = Windows { general: Vec::new(), named: own.into_iter().collect() };
        self.store.ask(Request::ConfigureDefaults { peers: Default::default(), windows, flows }).await;
    }

    async fn offer(&self, unless: Option<u64>) -> Option<(u64, Offer)> {
        match self.store.ask(Request::Offer { bucket: BUCKET.into(), terms: self.terms.clone(), unless }).await {
            Response::Offer { revision, offer, .. } => Some((revision, offer)),
            _ => None,
        }
    }

    /// Merges the other's offer, and lets the store apply it to its windows.
    async fn hear(&self, other: &End) {
        let (_, offer) = other.offer(None).await.expect("an offer");
        self.store.ask(Request::MergeOffer { bucket: BUCKET.into(), terms: self.terms.clone(), offer }).await;
        self.store.ask(Request::Status { after: None, wait_millis: 0 }).await;
    }

    async fn expiry_rules(&self) -> Vec<String> {
        let forecast = self.store.objects.lifecycles.forecast(BUCKET, None, None).await.unwrap();
        forecast.rules.into_iter().map(|rule| rule.id).filter(|id| id.contains("from")).collect()
    }
}

#[tokio::test]
async fn the_expiry_of_a_peer_stays_in_its_prefix_and_destroys_nothing_at_once() {
    let (fra, mut ams) = (End::new("fra", "ams", true, true).await, End::new("ams", "fra", true, true).await);
    ams.terms.prefixes = Prefixes::of(["shared/"]);
    ams.store.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
    for key in ["own", "own", "shared/old", "shared/old"] {
        put(&ams.store, key).await;
    }
    for end in [&fra, &ams] {
        end.store.advance(100 * DAY_MILLIS);
    }

    let (revision, _) = fra.offer(None).await.unwrap();
    assert!(fra.offer(Some(revision)).await.is_none());
    fra.store.set(DocumentKind::Lifecycle, Some(rules(&[("", &noncurrent(1))]))).await;
    assert!(fra.offer(Some(revision)).await.is_some());
    ams.hear(&fra).await;
    assert_eq!(ams.store.get(DocumentKind::Lifecycle).await, "");
    assert_eq!(left_after(&ams.store, 1).await, ["own", "own", "shared/old"]);

    let usage = Box::pin(execute_recovery_window(&ams.store.objects, recovery_window::Request::Usage)).await.unwrap();
    let recovery_window::Response::Usage(kept) = usage else { panic!("expected the usage") };
    assert_eq!(kept[0].versions, 1);
}

#[tokio::test]
async fn the_expiry_of_a_peer_ends_with_its_rule_or_with_its_grant() {
    let (fra, mut ams) = (End::new("fra", "ams", true, true).await, End::new("ams", "fra", true, true).await);
    let lifecycle = rules(&[("", &noncurrent(1))]);
    for (text, count) in [(Some(lifecycle.clone()), 1), (None, 0), (Some(lifecycle), 1)] {
        fra.store.set(DocumentKind::Lifecycle, text).await;
        ams.hear(&fra).await;
        assert_eq!(ams.expiry_rules().await.len(), count);

        let preview = ams.store.objects.lifecycles.forecast(BUCKET, Some(Lifecycle::default()), None).await.unwrap();
        let of_peer = preview.rules.iter().filter(|rule| rule.id.contains("from"));
        assert_eq!(of_peer.count(), count, "proposed rules do not replace those of a peer");
    }

    ams.terms.receives = false;
    ams.configure(None).await;
    assert!(ams.expiry_rules().await.is_empty());
}

#[tokio::test]
async fn an_archive_gives_back_what_its_source_kept_and_nothing_of_its_own() {
    let (fra, ams) = (End::new("fra", "ams", true, false).await, End::new("ams", "fra", false, true).await);
    ams.store.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
    ams.configure(Some(900)).await;
    ams.hear(&fra).await;
    fra.hear(&ams).await;
    assert_eq!(days(&fra.store).await, (Some(30), Some(30)));

    fra.store.objects.bucket_admin.set_versioning(BUCKET, Versioning::Enabled).await.unwrap();
    fra.store.set(DocumentKind::Lifecycle, Some(rules(&[("", &noncurrent(1))]))).await;
    fra.configure(Some(365)).await;
    ams.configure(None).await;
    ams.hear(&fra).await;
    assert_eq!(days(&ams.store).await, (Some(UNLIMITED_DAYS), None));
    assert!(ams.expiry_rules().await.is_empty());

    let rebuilt = End::new("fra", "ams", true, false).await;
    ams.hear(&rebuilt).await;
    rebuilt.hear(&ams).await;
    assert_eq!(days(&rebuilt.store).await, (Some(365), None));
}
