//! Finds the peers' copies of the local buckets, and what the resources allow with them.
use crate::outbound::compare::Comparer;
use crate::outbound::connections::Connections;
use crate::outbound::import::pull::CopyPulls;
use crate::outbound::links::{ActiveLink, Links};
use crate::sharing::members::{Members, bindings};
use crate::state::grants::Grants;
use crate::state::outages::Outages;
use crate::state::upgrade::Upgrade;
use anyhow::Context as _;
use isthmus_drill::is_canary;
use isthmus_peer::client::Connection;
use isthmus_rule::{FarDoc, PeerDoc, Resources};
use std::sync::Arc;
use tokio::sync::watch;

/// The services of the site that a pull uses.
pub(crate) struct Site {
    /// The name of the Site resource.
    pub name: String,
    pub id: String,
    pub rules: watch::Receiver<Resources>,
    pub links: Arc<Links>,
    pub members: Arc<Members>,
    pub connections: Arc<Connections>,
    pub grants: Arc<Grants>,
    pub outages: Arc<Outages>,
    pub comparer: Comparer,
    pub upgrade: Arc<Upgrade>,
    pub copies: Arc<CopyPulls>,
}

/// A peer's copy of a local bucket.
#[derive(Clone)]
pub(super) struct Source {
    pub peer: String,
    pub bucket: String,
    pub peer_bucket: String,
    pub prefix: String,
    /// Whether the peer's bucket counts as a copy only while site replication binds it to the local one. Without a
    /// binding, it may be an earlier bucket of the same name.
    pub needs_binding: bool,
}

impl Source {
    pub(super) fn of(link: &ActiveLink) -> Source {
        let (rule, peer_bucket) = (&link.view.rule, link.view.destination.bucket.clone());
        let (prefix, needs_binding) = (rule.filter.prefix.clone(), rule.is_derived());
        Source { peer: link.name.peer.clone(), bucket: rule.bucket.clone(), peer_bucket, prefix, needs_binding }
    }
}

/// The name under which the journal records the last fetch over a link.
pub(super) fn link_mark(link: &ActiveLink) -> String {
    format!("{}/{}", link.name.rule, link.name.peer)
}

impl Site {
    pub(super) fn connection(&self, peer: &str) -> anyhow::Result<Arc<Connection>> {
        self.connections.get(peer).and_then(|peer| peer.connection()).with_context(|| format!("{peer} is down"))
    }

    /// Returns a Peer with only its grant for the bucket, if it has one.
    pub(super) async fn peer_for(&self, peer: &str, bucket: &str) -> anyhow::Result<PeerDoc> {
        let doc = self.grants.peer_for(&self.rules, &*self.comparer.store, peer, bucket).await?;
        let mut doc = doc.with_context(|| format!("Peer {peer} no longer exists"))?;
        self.outages.widen(&mut doc, bucket);
        Ok(doc)
    }

    /// Lists the links to other sites, except those of drills.
    pub(super) fn site_links(&self) -> Vec<ActiveLink> {
        let mut links = self.links.active();
        links.retain(|link| matches!(link.view.peer, FarDoc::Site(_)) && !is_canary(&link.view.rule.bucket));
        links
    }

    /// Lists the shared buckets that members send here, each with its name in the journal. A written rule has its own entry.
    pub(super) fn bound_sources(&self) -> Vec<(String, Source)> {
        let of_members = self.members.select(|member, known| {
            let received = bindings(known.buckets.as_ref()?).filter(|(_, binding)| binding.receives);
            let derived = received.filter(|(bucket, _)| !known.derivation.overridden.contains(*bucket));
            Some(Vec::from_iter(derived.map(|(bucket, binding)| {
                let (peer, prefix) = (member.peer.clone(), String::new());
                let mark = format!("binding/{}/{}", binding.local_id, binding.peer_id);
                (
                    mark,
                    Source { peer, bucket: bucket.clone(), peer_bucket: bucket.clone(), prefix, needs_binding: true },
                )
            })))
        });
        of_members.concat()
    }
}
