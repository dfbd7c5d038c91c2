//! Learns the S3 URLs and CAs of the sites to which this one replicates, so that clients can trust them all with one bundle.
//!
//! The journal keeps the answers, because a bundle must not lose a peer that is down. Other peers are never asked: a CA in the
//! bundle can impersonate this site to its clients.
use super::members::Members;
use crate::error::AdminError;
use futures::future::join_all;
use isthmus_journal::{self as journal, Journal};
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_report::endpoints::{ClientEndpoint, EndpointsReport, bundle};
use isthmus_rule::site_replication::members_and_class_peers;
use isthmus_rule::{Resources, SiteDoc};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use storage_core::worker::Worker;
use tokio::sync::watch;

/// The topic of the requests, and the subject of the answers in the journal.
const TOPIC: &str = "client-endpoints";
const INTERVAL: Duration = Duration::from_secs(5);
const PAUSE_WITHOUT_CA: Duration = Duration::from_mins(5);
const CALL_LIMIT: Duration = Duration::from_secs(3);
/// The largest answer that is kept. The CAs of all peers must fit into a team's Secret.
const ANSWER_BYTES_MAX: usize = 32 << 10;

pub struct Endpoints {
    pub(crate) site: String,
    pub(crate) rules: watch::Receiver<Resources>,
    pub(crate) members: Arc<Members>,
    pub(crate) channel: Arc<SiteChannel>,
    pub(crate) journal: Arc<dyn Journal>,
    /// On Kubernetes, the namespace of the store's Services.
    pub namespace: OnceLock<String>,
    /// Notified when a peer's endpoint has changed.
    pub changed: watch::Sender<()>,
}

impl Endpoints {
    /// Answers the peers from now on, and returns the work that follows their CAs while this site has one itself.
    pub fn serve(self: Arc<Self>) -> impl Future<Output = ()> + Send {
        let serving = self.clone();
        self.channel.serve(TOPIC, move |_: Caller, (): ()| {
            let serving = serving.clone();
            async move { serving.own().await.map_err(|error| CallError::Unavailable(error.to_string())) }
        });
        async move {
            let mut worker = None;
            loop {
                tokio::time::sleep(INTERVAL).await;
                if self.own().await.is_ok_and(|own| own.ca.is_none()) {
                    tokio::time::sleep(PAUSE_WITHOUT_CA).await;
                } else {
                    let worker = worker.get_or_insert_with(|| Worker::start(TOPIC));
                    worker.try_pass("Cannot save the CAs of the peers; will retry.", self.refresh()).await;
                }
            }
        }
    }

    pub(crate) async fn report(&self, site: String, is_local: bool) -> Result<EndpointsReport, AdminError> {
        let peers = if is_local { BTreeMap::new() } else { self.refresh().await? };
        Ok(EndpointsReport { site, own: self.own().await?, peers })
    }

    /// Returns what the peers last reported, by the names of their Peer resources.
    pub async fn of_peers(&self) -> Result<BTreeMap<String, ClientEndpoint>, journal::Error> {
        let saved = self.journal.verb_states().await?.into_iter().find(|(subject, _)| subject == TOPIC);
        Ok(saved.and_then(|(_, json)| serde_json::from_str(&json).ok()).unwrap_or_default())
    }

    async fn own(&self) -> Result<ClientEndpoint, isthmus_backend::Error> {
        if let Some(store) = self.members.store.external() {
            return Ok(ClientEndpoint { url: Some(store.rest().endpoint().url.clone()), ..Default::default() });
        }
        let Some(store) = self.members.provisioning.as_ref() else { return Ok(ClientEndpoint::default()) };
        let settings = store.endpoint_settings().await?.unwrap_or_default();
        let scheme = if settings.certificate_names.is_some() { "https" } else { "http" };
        let host = self.rules.borrow().sites.get(&self.site).map(store_host);
        let url = |service: &str, listen: Option<SocketAddr>| match (listen?, self.namespace.get()) {
            (listen, _) if listen.port() == 0 => None,
            (listen, _) if !listen.ip().is_unspecified() => Some(format!("{scheme}://{listen}")),
            (listen, Some(namespace)) => Some(format!("{scheme}://{service}.{namespace}.svc:{}", listen.port())),
            (listen, None) => Some(format!("{scheme}://{}:{}", host.as_ref()?, listen.port())),
        };
        Ok(ClientEndpoint {
            url: settings.public_url.or(url("isthmus-s3", settings.listen)),
            console_url: settings.console_url.or(url("isthmus-console", settings.console_listen)),
            ca: settings.ca_bundle,
        })
    }

    fn destinations(&self) -> BTreeSet<String> {
        let snapshot = self.rules.borrow();
        let members = members_and_class_peers(&snapshot, &self.site).into_iter();
        let members = members.filter(|it| it.sends || !it.classes.is_empty()).map(|it| it.peer);
        let links = snapshot.links_of(&self.site).map(|(_, to)| to.peer.clone());
        members.chain(links).filter(|peer| snapshot.peers.contains_key(peer)).collect()
    }

    /// Asks the destinations, saves their answers, and forgets all other peers.
    async fn refresh(&self) -> Result<BTreeMap<String, Option<ClientEndpoint>>, journal::Error> {
        let answers = join_all(self.destinations().into_iter().map(|peer| self.ask(peer))).await;
        let saved = self.of_peers().await?;
        let or_saved = answers.into_iter().map(|(peer, it)| (peer.clone(), it.or(saved.get(&peer).cloned())));
        let all = BTreeMap::from_iter(or_saved);
        let known = BTreeMap::from_iter(all.iter().filter_map(|(peer, it)| Some((peer.clone(), it.clone()?))));
        if known != saved {
            let json = serde_json::json!(known).to_string();
            self.journal.set_verb_state(TOPIC, Some(&json)).await?;
            self.changed.send_replace(());
        }
        Ok(all)
    }

    async fn ask(&self, peer: String) -> (String, Option<ClientEndpoint>) {
        let answer: Option<ClientEndpoint> = self.channel.call(&peer, TOPIC, &(), CALL_LIMIT).await.ok();
        let answer = answer.filter(|it| serde_json::json!(it).to_string().len() <= ANSWER_BYTES_MAX);
        // One damaged certificate would make clients refuse the whole bundle.
        let is_usable = |ca: &str| isthmus_support::https::tls(Some(bundle([ca]).as_bytes())).is_ok();
        (peer, answer.filter(|it| it.ca.as_deref().is_none_or(is_usable)))
    }
}

/// Returns the host of the store's private API or, if that is this machine, the one that peers connect to.
pub(crate) fn store_host(site: &SiteDoc) -> String {
    let is_local = ["127.0.0.1", "::1", "localhost"].contains(&site.api_server_name.as_str());
    let address = if is_local { &site.advertised_endpoint } else { &site.api_endpoint };
    address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host).to_owned()
}
