//! Makes a site relay a bucket between peers that do not replicate it with each other.
//!
//! After `isthmus replicate` has changed a bucket's rules or grants, the site asks each destination whether it receives from
//! the bucket's other writers. If not, the destination widens its grant, and only then does the rule get `forward: All`.
use super::Replication;
use crate::setup::error::Error;
use crate::setup::message::is_site;
use crate::setup::resources::stored::RULE;
use crate::setup::{bytes, unexpected};
use isthmus_backend::audit::PendingEntry;
use isthmus_report::Kind;
use isthmus_rule::site_replication::{is_generated, members};
use isthmus_rule::{Grant, PeerDoc, Resources};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_object::audit::AuditEntry;

/// The most entries in a grant's `origins`.
const ORIGINS_MAX: usize = 64;
/// How long a destination has to answer. The peer whose command caused the request may be waiting too.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// An offer to relay. The response is `Some` with the changed files if the destination needs and accepts it.
#[derive(Serialize, Deserialize)]
pub(in crate::setup) struct Offer {
    relay_bucket: String,
    /// The other sites that write the bucket at the offering site.
    writers: BTreeSet<String>,
    /// The sites whose versions those writers may send.
    origins: BTreeSet<String>,
}

/// A rule whose destination may lack the versions of other sites.
struct Candidate {
    rule: String,
    is_relaying: bool,
    peer: PeerDoc,
    offer: Offer,
}

/// The result of [`Replication::complete_relays`].
#[derive(Default)]
pub(in crate::setup) struct Relays {
    pub files: Vec<String>,
    /// The peers to which this site relays the bucket.
    pub peers: Vec<String>,
    /// The versions that will not arrive, with the remedy.
    pub problems: Vec<String>,
}

fn origins_of(peer: &PeerDoc, grant: &Grant) -> BTreeSet<String> {
    if grant.origins.is_empty() { [peer.site_id.clone()].into() } else { grant.origins.iter().cloned().collect() }
}

fn candidates(snapshot: &Resources, site: &str, bucket: &str) -> Vec<Candidate> {
    let members = members(snapshot, site);
    let mut all = Vec::new();
    for (rule, to) in snapshot.links_of(site).filter(|(rule, _)| rule.bucket == bucket && !is_generated(&rule.name)) {
        let Some(peer) = snapshot.peers.get(&to.peer) else { continue };
        let mut offer = Offer { relay_bucket: to.bucket.clone(), writers: BTreeSet::new(), origins: BTreeSet::new() };
        for other in snapshot.peers.values().filter(|other| other.name != peer.name) {
            // A pattern does not say that the peer has this bucket.
            if let Some(grant) = other.grant(bucket).filter(|grant| !grant.is_pattern()) {
                offer.writers.insert(other.site_id.clone());
                // A member's grant allows any origin, but it brings only those of present and former members.
                match members.iter().find(|member| member.peer == other.name && member.buckets.contains(bucket)) {
                    Some(member) => {
                        offer.origins.extend(member.group.spec.removed_sites.iter().chain([&other.site_id]).cloned())
                    }
                    None => offer.origins.extend(origins_of(other, grant)),
                }
            }
        }
        offer.origins.remove(&peer.site_id);
        if !offer.writers.is_empty() {
            let peer = peer.without_grants();
            all.push(Candidate { rule: rule.name.clone(), is_relaying: rule.forward_all, peer, offer });
        }
    }
    all
}

impl Replication<'_> {
    /// Relays a bucket wherever that is needed and allowed. The caller must not hold `turn`.
    pub(in crate::setup) async fn complete_relays(self, bucket: &str) -> Relays {
        let candidates = candidates(&self.local.rules.borrow(), &self.local.site, bucket);
        let mut relays = Relays::default();
        for candidate in &candidates {
            let Candidate { rule, is_relaying, peer, offer } = candidate;
            match self.relay(candidate, &mut relays.files).await {
                Ok(is_needed) => relays.peers.extend(is_needed.then(|| peer.name.clone())),
                // The link reports whether a peer that cannot be asked accepts what is relayed already.
                Err(Error::Unreachable(_) | Error::Unsupported(_)) if *is_relaying => {}
                Err(error) => relays.problems.push(format!(
                    "objects written at {} may not reach {peer}: {error}. Replicate {bucket} between those sites, or set \
                     origins: [\"*\"] in the inbound entry at {peer} and then forward: All in rule {rule}",
                    Vec::from_iter(offer.writers.iter().cloned()).join(" and "),
                    peer = peer.name
                )),
            }
        }
        relays
    }

    /// Returns whether the destination needs the relay.
    async fn relay(self, candidate: &Candidate, files: &mut Vec<String>) -> Result<bool, Error> {
        let Candidate { rule, is_relaying, .. } = candidate;
        let accepted = self.offer_relay(candidate).await?;
        if accepted.is_some() && !is_relaying {
            let _turn = self.local.turn.lock().await;
            self.check_editable(RULE, rule).await?;
            let written = self.local.documents.patch_spec(RULE, rule, &json!({"forward": "All"})).await;
            files.push(written.map_err(Error::resources)?);
            self.local.wait_until_active(|now| now.rules.get(rule).is_some_and(|rule| rule.forward_all)).await?;
        }
        Ok(accepted.is_some())
    }

    /// Asks a destination to admit the versions of the bucket's other writers. Returns `None` if it does not need them.
    async fn offer_relay(self, Candidate { peer, offer, .. }: &Candidate) -> Result<Option<Vec<String>>, Error> {
        let exchange = self.local.exchange(peer, bytes(offer));
        let answer = tokio::time::timeout(ANSWER_MAX, exchange).await;
        let answer = answer.map_err(|_| Error::Unreachable(format!("{} did not answer", peer.name)))??;
        serde_json::from_slice(&answer).map_err(|_| unexpected(&answer, &peer.name))
    }

    /// Has the sites among a rule's destinations widen their grants before it relays. The caller must not hold `turn`.
    pub(in crate::setup) async fn prepare_relay(self, name: &str) -> Result<(), Error> {
        let Some(bucket) = self.local.rules.borrow().rules.get(name).map(|rule| rule.bucket.clone()) else {
            return Ok(());
        };
        let candidates = candidates(&self.local.rules.borrow(), &self.local.site, &bucket);
        for candidate in candidates.iter().filter(|it| it.rule == name && !it.is_relaying) {
            let peer = &candidate.peer.name;
            let why = match self.offer_relay(candidate).await {
                Ok(Some(_)) => continue,
                Ok(None) => format!(
                    "{peer} already gets the versions of the other sites from them; if another destination needs those, \
                     give it a rule of its own"
                ),
                Err(error) => format!(
                    "{peer} has not accepted the versions of other sites: {error}. Set origins: [\"*\"] in the inbound \
                     entry at {peer}, and repeat the command"
                ),
            };
            return Err(Error::Conflict(why));
        }
        Ok(())
    }

    /// Checks that isthmus manages a resource, and that it concerns only one peer.
    async fn check_editable(self, kind: &'static str, name: &str) -> Result<(), Error> {
        let stored = self.local.documents.resources_of(kind).await.map_err(Error::unavailable)?;
        let resource = stored.find(kind, name).ok_or_else(|| Error::NotFound(format!("{kind} {name} not found")))?;
        match &resource.managed_by {
            Some(manager) => Err(Error::Conflict(format!("{kind} {name} is managed by {manager}"))),
            None if resource.spec["destinations"][1].is_object() => {
                Err(Error::Conflict(format!("rule {name} also sends to other peers")))
            }
            None => Ok(()),
        }
    }

    pub(in crate::setup) async fn answer_relay_offer(
        self,
        peer: &str,
        offer: &Offer,
    ) -> Result<Option<Vec<String>>, Error> {
        let files = self.accept_relay(peer, offer).await?;
        // The next site of a chain must accept the new origins too.
        if files.as_ref().is_some_and(|files| !files.is_empty()) && self.is_relaying(&offer.relay_bucket) {
            self.complete_relays(&offer.relay_bucket).await;
        }
        Ok(files)
    }

    fn is_relaying(self, bucket: &str) -> bool {
        candidates(&self.local.rules.borrow(), &self.local.site, bucket).iter().all(|candidate| candidate.is_relaying)
    }

    async fn accept_relay(self, name: &str, offer: &Offer) -> Result<Option<Vec<String>>, Error> {
        let _turn = self.local.turn.lock().await;
        let bucket = &offer.relay_bucket;
        let half = self.half(name, bucket)?;
        half.check_active()?;
        let peer = &half.peer;
        let own = self.local.own()?.site_id;
        let grant =
            peer.grant(bucket).ok_or_else(|| Error::Denied(format!("{name} may not write to bucket {bucket}")))?;
        let (is_direct, is_sent) = {
            let snapshot = self.local.rules.borrow();
            let writes =
                |site: &String| snapshot.peers.values().any(|it| it.site_id == *site && it.grant(bucket).is_some());
            let is_sent = snapshot
                .links_of(&self.local.site)
                .any(|(rule, to)| rule.bucket == *bucket && to.peer == name && rule.filter == Default::default());
            (offer.writers.iter().all(writes), is_sent)
        };
        let mut origins = origins_of(peer, grant);
        if origins.contains("*") || origins.is_superset(&offer.origins) {
            return Ok((!is_direct).then(Vec::new));
        }
        if is_direct {
            return Ok(None);
        }
        origins.extend(offer.origins.iter().cloned());
        // A peer may read the versions whose origins it may bring. It gets this site's own only if they are sent to it anyway.
        let names_others = origins.len() <= ORIGINS_MAX && origins.iter().all(|site| is_site(site) && *site != own);
        if !peer.offers || grant.is_pattern() || !(is_sent || names_others) {
            return Err(Error::Denied(format!("{name} may not widen its grant for bucket {bucket} at {own}")));
        }
        self.check_editable(Kind::Peer.word(), name).await?;
        let origins = if is_sent { vec!["*".to_owned()] } else { Vec::from_iter(origins) };
        let entry = AuditEntry::new(&format!("peer {name}"), "AcceptRelay", self.local.clock.now_millis());
        let mut line = PendingEntry::begin(self.local.store.clone(), entry, &format!("bucket={bucket}"));
        let file = self.local.documents.put_origins(name, bucket, &origins).await.map_err(Error::resources)?;
        line.changes.push(file.clone());
        line.finish(200, "");
        self.local
            .wait_until_active(|now| {
                now.peers.get(name).and_then(|it| it.grant(bucket)).is_some_and(|it| it.origins == origins)
            })
            .await?;
        Ok(Some(vec![file]))
    }
}
