//! Reads and changes this site's side of a bucket's replication: the bucket, the inbound grant and the rule. The local
//! command (`replicate.rs`) and the handlers for peer requests (`offer.rs`) both use it, after they have decided that
//! the change is allowed.
use super::Replication;
use super::consent::{Consent, Consents};
use super::finish::{creation_change, versioning_change};
use super::side::{self, Side};
use super::terms::ReplicationTerms;
use crate::setup::LocalSite;
use crate::setup::error::Error;
use crate::setup::resources::documents::{Mode, RuleChange};
use isthmus_backend::ProvisionRequest;
use isthmus_drill::is_canary;
use isthmus_replicator::error::is_unknown_request;
use isthmus_rule::site_replication::{is_generated, members_and_class_peers};
use isthmus_rule::{GRANTS_MAX, Grant, PeerDoc, RULES_MAX};
use storage_core::shared_buckets::past::{Past, Relation};
use storage_core::shared_buckets::sample::Sample;
use storage_core::shared_buckets::{BucketState, Request, Response};
use storage_object::bucket::name;
use storage_s3::provision::settings::{BucketChange, BucketSettings};

/// This site's side of the replication of one bucket with one peer.
pub(in crate::setup) struct Half<'a> {
    pub local: &'a LocalSite,
    pub peer: PeerDoc,
    pub bucket: &'a str,
}

impl<'a> Replication<'a> {
    /// Returns this site's side of the replication of `bucket` with `peer`.
    ///
    /// # Errors
    /// The peer does not exist, or the bucket name is invalid.
    pub(in crate::setup) fn half(self, peer: &str, bucket: &'a str) -> Result<Half<'a>, Error> {
        let peer = self.local.peer(peer)?;
        name::check(bucket).map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Half { local: self.local, peer, bucket })
    }

    pub(in crate::setup) fn consents(self) -> &'a Consents {
        &self.local.consents
    }
}

impl Half<'_> {
    /// Reads this site's state for the bucket: its settings, the peer's write permission, the rules that send it, and
    /// any `isthmus replicate` command that is waiting for the peer.
    pub async fn read(&self) -> Result<Side, Error> {
        let Half { local, bucket: name, .. } = *self;
        let read_millis = local.clock.now_millis();
        let bucket = local.settings(name).await?;
        let peer = local.peer(&self.peer.name)?;
        let site = local.own()?;
        let is_excluded = peer.grant(name).is_some_and(Grant::is_pattern)
            && local.audit_bucket().await?.may_be(&*local.store, name).await?;
        let grant = side::grant(&peer, name).filter(|_| !is_excluded);
        let applies = |consent: &Consent| {
            consent.peer == peer.name && bucket.as_ref().is_some_and(|bucket| bucket.id == consent.bucket_id)
        };
        let consent =
            local.replication().consents().pending(read_millis)?.into_iter().find(applies).map(|consent| consent.terms);
        let links = (local.report)().links;
        let has_lock = bucket.as_ref().is_some_and(|bucket| bucket.object_lock);
        let rules = side::rules(&local.rules.borrow(), (&site.name, &peer.name), (name, has_lock), &links);
        let is_suspended = site.suspend || peer.suspend;
        Ok(Side { bucket, grant, rules, consent, is_suspended, read_millis, sample: None })
    }

    /// Checks that replication with the peer is not suspended.
    ///
    /// # Errors
    /// The Site or the Peer is suspended.
    pub fn check_active(&self) -> Result<(), Error> {
        let site = self.local.own()?;
        let suspended = match (site.suspend, self.peer.suspend) {
            (true, _) => format!("Site {}", site.name),
            (_, true) => format!("Peer {}", self.peer.name),
            _ => return Ok(()),
        };
        Err(Error::Conflict(format!(
            "{suspended} is suspended at {}; remove `suspend: true` from it first",
            site.site_id
        )))
    }

    /// Checks that site replication does not keep the bucket apart from the peer's. A rule would mix the objects of unrelated
    /// buckets, or bring a deleted bucket back.
    ///
    /// # Errors
    /// The bucket is in conflict with the peer.
    pub async fn check_no_conflict(&self) -> Result<(), Error> {
        let local = self.local;
        let bucket = self.bucket;
        let peer = &self.peer.name;
        let is_member =
            members_and_class_peers(&local.rules.borrow(), &local.site).iter().any(|member| member.peer == *peer);
        let Some(store) = local.provisioning.as_ref().filter(|_| is_member) else { return Ok(()) };
        let answer = store.share_buckets(Request::Status { after: None, wait_millis: 0 }).await?;
        let Some(Response::Status(status)) = answer else { return Ok(()) };
        match status.peers.get(peer).and_then(|it| it.buckets.get(bucket)) {
            Some(found) if found.state == BucketState::Conflict => {
                Err(Error::Conflict(format!("bucket {bucket} is in conflict with {peer}: {}", found.detail)))
            }
            _ => Ok(()),
        }
    }

    /// Returns what the bucket holds, or `None` if it may be merged with the peer's or the store cannot tell.
    pub async fn sample(&self) -> Result<Option<Sample>, Error> {
        Ok(self.past().await?.filter(|past| past.relation != Some(Relation::Related)).map(|past| past.sample))
    }

    /// Returns the bucket's past, or `None` if the bucket is missing, or the store is external or of release 0.4.0.
    async fn past(&self) -> Result<Option<Past>, Error> {
        let Some(store) = self.local.provisioning.as_ref() else { return Ok(None) };
        let request = Request::Past { bucket: self.bucket.into(), peer: self.peer.name.clone(), prefix: String::new() };
        match store.share_buckets(request).await {
            Ok(Some(Response::Past(past))) => Ok(Some(past)),
            Ok(_) => Ok(None),
            Err(error) if is_unknown_request(&error, "past") => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Checks that two-way rules would not mix the objects of unrelated buckets.
    ///
    /// # Errors
    /// Both buckets hold objects, and they have no common past.
    pub async fn check_related(&self, here: &Side, there: &Side) -> Result<(), Error> {
        let Some(theirs) = &there.sample else { return Ok(()) };
        let already_replicates = here.sends() || there.sends();
        if already_replicates {
            return Ok(());
        }

        let Some(own) = self.past().await? else { return Ok(()) };
        if !own.is_unrelated_to(&Past::of(theirs.clone())) {
            return Ok(());
        }

        // `isthmus bucket resolve` accepts only a peer about which the store has been asked.
        let (bucket, peer) = (self.bucket, &self.peer.name);
        if let Some(store) = self.local.provisioning.as_ref() {
            let relation = Relation::Undecided;
            store.share_buckets(Request::Relate { bucket: bucket.into(), peer: peer.clone(), relation }).await?;
        }
        Err(Error::Conflict(format!(
            "bucket {bucket} is in conflict with {peer}: both sites hold objects in it, and the two buckets have no common \
             past. A merge cannot be undone. To merge them, run `isthmus bucket resolve {bucket} --merge-with {peer}`, and \
             then repeat this command."
        )))
    }

    /// Checks that the bucket is not reserved for internal use.
    ///
    /// # Errors
    /// The bucket is one that the store, a drill or a migration writes to.
    pub async fn check_not_reserved(&self) -> Result<(), Error> {
        let bucket = self.bucket;
        let site = self.local.own()?.site_id;
        let mut migrated = (self.local.report)().migrations.into_iter().flat_map(|migration| migration.buckets);
        if migrated.any(|it| it.bucket == bucket && !it.phase.is_final()) {
            return Err(Error::Conflict(format!(
                "bucket {bucket} is being migrated at {site}; replicate it after `isthmus migrate cutover`"
            )));
        }
        let purpose = match is_canary(bucket) {
            true => Some("failover drills".into()),
            false => {
                self.local.provision(ProvisionRequest::List).await?.and_then(|mut all| all.reserved.remove(bucket))
            }
        };
        purpose.filter(|it: &String| it != storage_s3::provision::LOCAL_CLASS_PURPOSE).map_or(Ok(()), |purpose: String| {
            Err(Error::Conflict(format!(
                "bucket {bucket} is reserved for {purpose} at {site}, and `isthmus replicate` does not share such buckets"
            )))
        })
    }

    /// Records a consent that lets the peer finish setting up replication with these options within `valid_millis`.
    pub fn record_consent(&self, here: &Side, terms: &ReplicationTerms, valid_millis: u64) -> Result<(), Error> {
        let Some(settings) = &here.bucket else { return Ok(()) };
        let now = self.local.clock.now_millis();
        let consent = Consent {
            peer: self.peer.name.clone(),
            bucket: self.bucket.into(),
            bucket_id: settings.id.clone(),
            terms: terms.clone(),
            until_millis: now + valid_millis,
        };
        self.local.replication().consents().record(consent, now)
    }

    pub fn remove_consent(&self) -> Result<(), Error> {
        self.local.replication().consents().remove(&self.peer.name, Some(self.bucket), self.local.clock.now_millis())
    }

    /// Checks that the bucket, the peer's write permission and the rule can be changed as `terms` requires. Nothing is changed.
    pub async fn check(&self, here: &Side, terms: &ReplicationTerms, source: &BucketSettings) -> Result<(), Error> {
        self.change_bucket(here, source, Mode::DryRun).await?;
        if !here.fulfils(terms) {
            self.local.documents.check().await.map_err(Error::Resources)?;
        }
        self.change_grant(here, terms, Mode::DryRun).await?;
        self.change_rules(here, terms, Mode::DryRun).await.map(drop)
    }

    /// Creates the local bucket to match `source` or enables its versioning, and applies the bucket settings included
    /// in `source`. Returns the list of changes.
    pub async fn change_bucket(&self, here: &Side, source: &BucketSettings, mode: Mode) -> Result<Vec<String>, Error> {
        let bucket = self.bucket;
        let mut changed = match &here.bucket {
            None => vec![creation_change(bucket)],
            Some(own) if !own.versioned => vec![versioning_change(bucket)],
            Some(_) => Vec::new(),
        };
        changed.extend(source.texts.keys().map(|setting| format!("{} of bucket {bucket}", setting.name())));
        if changed.is_empty() {
            return Ok(changed);
        }
        let existing_id = here.bucket.as_ref().map(|own| own.id.clone());
        let is_dry_run = mode == Mode::DryRun;
        let change = BucketChange { bucket: bucket.into(), existing_id, source: source.clone(), is_dry_run };
        let site = self.local.own()?.site_id;
        match self.local.provision(ProvisionRequest::Change(Box::new(change))).await? {
            Some(_) => Ok(changed),
            None => Err(Error::Unsupported(format!(
                "the store of {site} cannot set up {}; do that with an S3 client",
                changed.join(", ")
            ))),
        }
    }

    /// Gives the peer permission to write to the bucket if `terms` requires it. Waits until the change is active, and
    /// returns the names of the files or objects written.
    pub async fn change_grant(&self, here: &Side, terms: &ReplicationTerms, mode: Mode) -> Result<Vec<String>, Error> {
        if !needs_grant(here, terms) {
            return Ok(Vec::new());
        }
        let Half { local, peer, bucket } = self;
        self.check_new_grant()?;
        let written = local.documents.put_grant(&peer.name, bucket, mode).await;
        let written = written.map_err(Error::Resources)?;
        if mode == Mode::Apply {
            let has_grant = |peer: &PeerDoc| peer.grant(bucket).is_some_and(|grant| !grant.is_pattern());
            local.wait_until_active(|now| now.peers.get(&peer.name).is_some_and(has_grant)).await?;
        }
        Ok(vec![written])
    }

    /// Checks that the Peer has an entry with the bucket's name, or that one can be added.
    pub fn check_new_grant(&self) -> Result<(), Error> {
        let peer = &self.peer.name;
        let bucket = self.bucket;
        match self.peer.grant(bucket) {
            Some(grant) if !grant.is_pattern() => Ok(()),
            Some(grant)
                if !grant.prefix.is_empty() || !grant.origins.is_empty() || !grant.deletes || grant.documents =>
            {
                Err(Error::Conflict(format!(
                    "a new inbound entry for bucket {bucket} would override the options of the entry {:?} in Peer {peer}; add one by hand",
                    grant.bucket
                )))
            }
            _ if self.peer.inbound.len() >= GRANTS_MAX => Err(Error::Conflict(format!(
                "Peer {peer} has reached the limit of {GRANTS_MAX} inbound entries; replace some with a pattern such as \"team-*\""
            ))),
            _ => Ok(()),
        }
    }

    /// Adds the replication rule or changes its mode if `terms` requires it, and waits until it is active. Returns the names of
    /// the files or objects written.
    pub async fn change_rules(&self, here: &Side, terms: &ReplicationTerms, mode: Mode) -> Result<Vec<String>, Error> {
        let wanted = self.wanted_rule(here, terms);
        let mut written = Vec::new();
        if terms.send && here.rules.is_empty() {
            if self.local.rules.borrow().rules.len() >= RULES_MAX {
                return Err(Error::Conflict(format!("the limit of {RULES_MAX} rules is reached; remove a rule first")));
            }
            written.push(self.put_rule(&wanted, mode).await?);
        }
        for rule in &here.rules {
            let change = extended(rule, wanted);
            if change.active_active != rule.active_active {
                // The mode does not change what is sent. If it cannot be edited, the read-back tells the user.
                written.extend(self.put_rule(&change, mode).await.ok());
            }
        }
        Ok(written)
    }

    /// Returns the rule that `terms` asks for at a site that has none.
    pub fn wanted_rule(&self, here: &Side, terms: &ReplicationTerms) -> RuleChange<'_> {
        let site = &self.local.site;
        let active_active = terms.receive || here.grant.is_some();
        RuleChange { existing: None, site, bucket: self.bucket, peer: &self.peer.name, active_active }
    }

    /// Checks that a change is not to a rule that a SiteReplication generates.
    pub fn check_written(&self, change: &RuleChange<'_>) -> Result<(), Error> {
        if !change.existing.is_some_and(is_generated) {
            return Ok(());
        }
        let bucket = self.bucket;
        let peer = &self.peer.name;
        Err(Error::Conflict(format!(
            "a BucketClass or a SiteReplication sends bucket {bucket} to {peer}; change its options, or write a ReplicationRule by hand"
        )))
    }

    async fn put_rule(&self, change: &RuleChange<'_>, mode: Mode) -> Result<String, Error> {
        self.check_written(change)?;
        let (name, written) = self.local.documents.put_rule(change, mode).await.map_err(Error::Resources)?;
        if mode == Mode::Apply {
            let is_wanted = |rule: &isthmus_rule::Rule| rule.active_active == change.active_active;
            self.local.wait_until_active(|now| now.rules.get(&name).is_some_and(is_wanted)).await?;
        }
        Ok(written)
    }
}

/// Whether `terms` requires a new grant.
pub(in crate::setup) fn needs_grant(here: &Side, terms: &ReplicationTerms) -> bool {
    terms.receive && here.grant.is_none()
}

/// Returns an existing rule in the mode that both it and `wanted` need.
pub(in crate::setup) fn extended<'a>(rule: &'a side::RuleState, wanted: RuleChange<'a>) -> RuleChange<'a> {
    let active_active = wanted.active_active || rule.active_active;
    RuleChange { existing: Some(&rule.name), active_active, ..wanted }
}
