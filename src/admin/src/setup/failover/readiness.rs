//! Checks failover readiness: finds the buckets, bucket settings, users, groups, policies and keys that a peer is
//! missing to take over from this site.
//!
//! Accounts are compared by salted digests. The peer receives a digest for each name, and reports only which ones differ.
use super::ReadinessCheck;
use super::restrictions::{self, Standing};
use crate::setup::error::Error;
use crate::setup::message::{Answer, Question};
use crate::setup::replication::side::{self, Remote};
use crate::setup::replication::verdict::{Difference, differences};
use isthmus_backend::{ProvisionAnswer, ProvisionRequest};
use isthmus_drill::is_canary;
use isthmus_report::capability::Capability;
use isthmus_rule::PeerDoc;
use isthmus_rule::index::Index;
use isthmus_rule::site_replication::{Member, members};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_core::restrictions::Kind;
use storage_object::DocumentKind;
use storage_s3::provision::settings::{BucketSettings, Fingerprint, FingerprintKind};

/// The maximum number of fingerprints in one request, which keeps it within the message size limit.
const FINGERPRINTS_MAX: usize = 1500;
/// The timeout for the peer's responses during a readiness check.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The result of a failover readiness check: everything that a peer is missing to take over from this site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Readiness {
    pub gaps: Vec<Gap>,
    /// The local buckets that no rule sends to the peer, except those that the peer may write to.
    pub unreplicated_buckets: Vec<String>,
    /// Descriptions of the rule restrictions that leave part of a bucket unreplicated.
    pub partial_rules: Vec<String>,
    /// The items that could not be compared, each with the reason.
    pub unknown: Vec<String>,
}

/// The name of the gap between two policies whose `Deny` statements apply at both sites, and whose other statements differ.
pub const ALLOW_STATEMENTS: &str = "Allow statements";

/// A bucket, setting, user or key of this site that is missing or different at the peer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap {
    /// The kind of item: bucket, bucket setting, restriction, user, group, policy, access key, encryption key, region,
    /// S3 domain, certificate name, CA file, identity provider or store setting.
    pub kind: String,
    pub name: String,
    /// The bucket that the setting belongs to, if the item is a bucket setting or a restriction.
    pub bucket: Option<String>,
    pub state: Difference,
}

word_enum! {
    /// The values of [`Gap::kind`].
    pub enum GapKind {
        Bucket = "bucket",
        BucketSetting = "bucket setting",
        Restriction = "restriction",
        User = "user",
        Group = "group",
        Policy = "policy",
        AccessKey = "access key",
        EncryptionKey = "encryption key",
        Region = "region",
        Domain = "S3 domain",
        CertificateName = "certificate name",
        Authority = "CA file",
        IdentityProvider = "identity provider",
        StoreSetting = "store setting",
    }
}

impl ReadinessCheck<'_> {
    /// Checks whether a peer has the buckets, settings, users and keys that it needs to take over from this site.
    pub(in crate::setup) async fn readiness(self, peer: &str) -> Result<Readiness, Error> {
        let rules = self.local.rules.borrow().clone();
        let links = rules.links_of(&self.local.site).filter(|(rule, to)| to.peer == peer && !is_canary(&rule.bucket));
        let sent: BTreeSet<(String, String)> =
            links.map(|(rule, to)| (rule.bucket.clone(), to.bucket.clone())).collect();
        let mut found = Readiness::default();
        let Some(list) = self.local.provision(ProvisionRequest::List).await? else {
            found.unknown.push("the local store does not list its buckets".into());
            return Ok(found);
        };
        let index = Index::of(&rules);
        for bucket in list.buckets.iter().filter(|name| !list.reserved.contains_key(*name) && !is_canary(name)) {
            let sending = side::rules(&index.subset(&rules, bucket), (&self.local.site, peer), (bucket, false), &[]);
            let is_received = rules.peers.get(peer).is_some_and(|doc| index.grant(doc, bucket).is_some());
            if sending.is_empty() && !is_received {
                found.unreplicated_buckets.push(bucket.clone());
            }
            found.partial_rules.extend(sending.into_iter().flat_map(|rule| rule.limits));
        }
        let is_up = (self.local.report)().peers.iter().any(|it| it.peer == peer && it.is_up);
        match rules.peers.get(peer) {
            None => found.unknown.push(format!("{peer} is not an isthmus site")),
            Some(doc) if sent.is_empty() && !doc.give_users && self.member_named(peer).is_none_or(|it| !it.sends) => {
                found.unknown.push(format!("no rule replicates to {peer}"))
            }
            Some(_) if !is_up => found.unknown.push(format!("{peer} is unreachable")),
            Some(doc) => {
                if tokio::time::timeout(TIMEOUT, self.find_gaps(doc, &index, sent, &mut found)).await.is_err() {
                    found.unknown.push(format!("{peer} did not answer within {}s", TIMEOUT.as_secs()));
                }
            }
        }
        Ok(found)
    }

    async fn find_gaps(self, peer: &PeerDoc, index: &Index, sent: BTreeSet<(String, String)>, found: &mut Readiness) {
        let mut reported = BTreeSet::new();
        let mut add = |result: Result<Vec<Gap>, Error>| match result.map_err(|error| error.to_string()) {
            Ok(gaps) => found.gaps.extend(gaps),
            Err(why) => found.unknown.extend(reported.insert(why.clone()).then_some(why)),
        };
        let sent = Vec::from_iter(sent);
        for pairs in sent.chunks(super::batch::BUCKETS_MAX) {
            let (here, there): (Vec<String>, Vec<String>) = pairs.iter().cloned().unzip();
            match tokio::try_join!(self.all_settings(here), self.remote_settings(peer, there)) {
                Ok((own, theirs)) => {
                    for ((pair, own), theirs) in pairs.iter().zip(own).zip(theirs) {
                        let is_two_way = index.grant(peer, &pair.0).is_some() && may_send_back(&theirs);
                        let standings =
                            if is_two_way { compare_restrictions(own.as_ref(), &theirs) } else { Vec::new() };
                        let gaps = Self::pair_gaps(&peer.name, pair, own, theirs);
                        add(gaps.map(|gaps| with_restrictions(gaps, &pair.0, &standings)));
                        if standings.iter().any(|(_, standing)| *standing == Standing::Unknown) {
                            let why = "a store of an earlier release neither shares nor lists its restrictions";
                            add(Err(Error::Unsupported(format!("bucket {} differs, and {why}", pair.0))));
                        }
                    }
                }
                Err(error) => add(Err(error)),
            }
        }
        if let Err(why) = self.local.require(Capability::Accounts, |name| *name == peer.name) {
            return add(Err(why));
        }
        let (endpoint, accounts) = tokio::join!(self.endpoint_gaps(peer), self.account_gaps(peer));
        add(endpoint);
        add(accounts);
    }

    /// Compares a local bucket with its destination at the peer `name`.
    fn pair_gaps(
        name: &str,
        (bucket, there): &(String, String),
        own: Option<BucketSettings>,
        theirs: Remote,
    ) -> Result<Vec<Gap>, Error> {
        let Some(own) = own else { return Ok(Vec::new()) };
        match theirs {
            Remote::Shared(side) if side.bucket.as_ref().is_some_and(|theirs| theirs.owner.is_none()) => {
                Err(Error::Unsupported(format!("the store of {name} is external")))
            }
            // An external store describes only versioning and Object Lock here, so its other settings would seem absent.
            Remote::Shared(side) if own.owner.is_none() && own.digests.is_empty() => {
                let mut gaps = bucket_gaps(bucket, &own, side.bucket.as_ref());
                gaps.retain(|gap| gap.state != Difference::OnlyAtPeer);
                let why = "the settings of this site's external store are not compared";
                if gaps.is_empty() { Err(Error::Unsupported(why.into())) } else { Ok(gaps) }
            }
            Remote::Shared(side) => Ok(bucket_gaps(bucket, &own, side.bucket.as_ref())),
            Remote::Unshared => Err(Error::Denied(format!("{name} has no grant for bucket {there}"))),
            Remote::Older => Err(Error::unexpected_response(name)),
            Remote::Unreachable(why) => Err(Error::Unreachable(isthmus_support::words::printable(&why))),
        }
    }

    async fn account_gaps(self, peer: &PeerDoc) -> Result<Vec<Gap>, Error> {
        let salt = storage_drive::entropy::id().to_string();
        let mut own = self.fingerprints(&salt).await?;
        own.retain(|fingerprint| fingerprint.digest.is_some());
        let mut gaps = Vec::new();
        for asked in own.chunks(FINGERPRINTS_MAX) {
            let question = Question::Compare { salt: salt.clone(), fingerprints: asked.to_vec() };
            let Answer::Compared(states) = self.local.ask(peer, &question).await? else {
                return Err(Error::unexpected_response(&peer.name));
            };
            gaps.extend(states.into_iter().filter_map(|(index, state)| {
                let Fingerprint { kind, name, .. } = asked.get(index)?;
                Some(Gap { kind: kind_of(*kind).into(), name: name.clone(), bucket: None, state })
            }));
        }
        Ok(gaps)
    }

    async fn fingerprints(self, salt: &str) -> Result<Vec<Fingerprint>, Error> {
        let answer = self.local.provision(ProvisionRequest::Fingerprints { salt: salt.into() }).await?;
        let site = self.local.own()?.site_id;
        let answer: ProvisionAnswer =
            answer.ok_or_else(|| Error::Unsupported(format!("the store of {site} cannot compare its accounts")))?;
        Ok(answer.fingerprints)
    }

    /// Answers a peer's request to compare accounts, reporting which of its digests differ here.
    pub(in crate::setup) async fn compare(
        self,
        peer: &str,
        salt: &str,
        asked: &[Fingerprint],
    ) -> Result<Answer, Error> {
        self.may_compare(peer)?;
        self.local.users().wait_to_compare().await;
        compare(asked, &self.fingerprints(salt).await?).map(Answer::Compared)
    }

    fn member_named(self, peer: &str) -> Option<Member> {
        members(&self.local.rules.borrow(), &self.local.site).into_iter().find(|member| member.peer == peer)
    }

    /// Refuses a comparison unless the peer may replicate to this site, or this site copies its users.
    pub(in crate::setup) fn may_compare(self, peer: &str) -> Result<(), Error> {
        let doc = self.local.peer(peer)?;
        let site = self.local.own()?;
        let may_send = !doc.inbound.is_empty() || self.member_named(peer).is_some_and(|member| member.receives);
        if !(may_send || doc.take_users) || doc.suspend || site.suspend {
            return Err(Error::Denied(format!(
                "{peer} has no active inbound grant at {}, so it may not compare users",
                site.site_id
            )));
        }
        Ok(())
    }
}

/// The positions of the `asked` fingerprints that differ from the `own` ones.
///
/// # Errors
/// A name is asked twice, which would test two guesses at once.
fn compare(asked: &[Fingerprint], own: &[Fingerprint]) -> Result<Vec<(usize, Difference)>, Error> {
    if asked.iter().map(|it| (it.kind, &it.name)).collect::<BTreeSet<_>>().len() < asked.len() {
        return Err(Error::Invalid("invalid request to compare users: a name is listed twice".into()));
    }
    let own: BTreeMap<_, _> = own.iter().map(|it| ((it.kind, &it.name), &it.digest)).collect();
    let state = |it: &Fingerprint| match own.get(&(it.kind, &it.name)) {
        None => Some(Difference::Missing),
        Some(None) => Some(Difference::Disabled),
        Some(digest) => (**digest != it.digest).then_some(Difference::Different),
    };
    Ok(asked.iter().enumerate().filter_map(|(index, it)| Some((index, state(it)?))).collect())
}

fn bucket_gaps(bucket: &str, own: &BucketSettings, theirs: Option<&BucketSettings>) -> Vec<Gap> {
    let Some(theirs) = theirs else {
        let kind = GapKind::Bucket.into();
        return vec![Gap { kind, name: bucket.into(), bucket: None, state: Difference::Missing }];
    };
    let has_other_owner = own.owner.as_ref().zip(theirs.owner.as_ref()).is_some_and(|(a, b)| !a.is_same(b));
    let basic = [
        (has_other_owner, "owner", Difference::Different),
        (!theirs.versioned, "versioning", Difference::Missing),
        (own.object_lock && !theirs.object_lock, "Object Lock", Difference::Missing),
    ];
    let basic = basic.into_iter().filter(|(differs, ..)| *differs).map(|(_, name, state)| (name.to_owned(), state));
    let gap = |(name, state)| Gap { kind: GapKind::BucketSetting.into(), name, bucket: Some(bucket.into()), state };
    basic.chain(differences(own, theirs)).map(gap).collect()
}

/// Whether the peer has a rule that sends the bucket here. A site on release 0.4.0 names neither its rules nor its grant.
fn may_send_back(theirs: &Remote) -> bool {
    theirs.side().is_some_and(|side| !side.rules.is_empty() || side.grant.is_none())
}

/// Compares each kind of restriction, if the bucket is in a bundled store at both sites.
fn compare_restrictions(own: Option<&BucketSettings>, theirs: &Remote) -> Vec<(Kind, Standing)> {
    let Remote::Shared(side) = theirs else { return Vec::new() };
    let both = own.zip(side.bucket.as_ref()).filter(|(own, theirs)| own.owner.is_some() && theirs.owner.is_some());
    let Some((own, theirs)) = both else { return Vec::new() };
    DocumentKind::RESTRICTING.into_iter().map(|(kind, _)| (kind, restrictions::compare(kind, own, theirs))).collect()
}

/// Adds the restrictions that one site does not enforce, and removes the settings that have the same effect at both.
fn with_restrictions(mut gaps: Vec<Gap>, bucket: &str, standings: &[(Kind, Standing)]) -> Vec<Gap> {
    for &(kind, standing) in standings {
        match standing {
            Standing::Equal { is_whole_setting: true } => gaps.retain(|gap| gap.name != kind.setting()),
            Standing::Differs(state) => {
                let (name, bucket) = (kind.name().into(), Some(bucket.into()));
                gaps.push(Gap { kind: GapKind::Restriction.into(), name, bucket, state });
            }
            Standing::Received if matches!(kind, Kind::Deny) => {
                for gap in gaps.iter_mut().filter(|gap| gap.name == kind.setting()) {
                    gap.name = ALLOW_STATEMENTS.into();
                }
            }
            Standing::Equal { .. } | Standing::Received | Standing::Unknown => {}
        }
    }
    gaps
}

fn kind_of(kind: FingerprintKind) -> GapKind {
    match kind {
        FingerprintKind::User => GapKind::User,
        FingerprintKind::Group => GapKind::Group,
        FingerprintKind::Policy => GapKind::Policy,
        FingerprintKind::AccessKey => GapKind::AccessKey,
        FingerprintKind::EncryptionKey => GapKind::EncryptionKey,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_answers_only_what_was_asked_and_one_guess_for_each_key() {
        let key = |name: &str, digest: Option<&str>| Fingerprint {
            kind: FingerprintKind::AccessKey,
            name: name.into(),
            digest: digest.map(String::from),
        };
        let own = [key("same", Some("x")), key("other", Some("y")), key("off", None), key("unasked", Some("x"))];
        let asked = ["same", "other", "off", "absent"].map(|name| key(name, Some("x")));
        let expected = [(1, Difference::Different), (2, Difference::Disabled), (3, Difference::Missing)];
        assert_eq!(compare(&asked, &own).unwrap(), expected);
        assert!(compare(&[key("other", Some("x")), key("other", Some("y"))], &own).is_err());
    }
}
