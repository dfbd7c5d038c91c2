//! Builds the report on the teams' buckets from the store's answers and the state of the links. Pure.
use super::plan::{self, Answers, Input, Verdict};
use isthmus_report::consistency::{Consistency, summary};
use isthmus_report::site_replication::{MemberState, SiteReplicationReport};
use isthmus_report::teams::{ClaimReport, ClaimState, Replicated, TeamAccess, TeamBucket, TeamUsage, TeamsReport};
use isthmus_report::{Code, LinkReport};
use isthmus_rule::ClaimId;
use isthmus_rule::bucket_class::Class;
use isthmus_support::words::seconds;
use std::collections::BTreeMap;
use storage_core::team_buckets::{self as store, Team};

/// Returns the report of a pass without answers, in which all claims have the same verdict.
pub(super) fn failure(input: &Input, verdict: &Verdict) -> TeamsReport {
    let buckets = input.claims.buckets.iter().map(|(id, claim)| verdict.clone().on(id, claim));
    let accesses = input.claims.accesses.iter().map(|(id, claim)| verdict.clone().on(id, claim));
    TeamsReport {
        buckets: buckets.map(|claim| TeamBucket { claim, ..TeamBucket::default() }).collect(),
        accesses: accesses.map(|claim| TeamAccess { claim, ..TeamAccess::default() }).collect(),
        unreadable: input.claims.unreadable.clone(),
        error: (!input.is_empty()).then(|| verdict.message.clone()),
        ..TeamsReport::default()
    }
}

/// Returns the report without the BucketAccesses.
pub(super) fn buckets(
    input: &Input,
    answers: &Answers,
    members: &SiteReplicationReport,
    links: &[LinkReport],
    replicas: &[Consistency],
) -> TeamsReport {
    let mut by_bucket = BTreeMap::<&String, Vec<&Consistency>>::new();
    replicas.iter().for_each(|it| by_bucket.entry(&it.bucket).or_default().push(it));
    let peers = Peers::new(members, links);
    let mut totals = BTreeMap::new();
    let mut rows = Vec::new();
    for stored in &answers.buckets {
        let class = input.classes.get(&stored.team.class);
        let is_shared = class.is_some_and(|class| class.spec.shared_namespaces);
        let is_ours = stored.team.is_same(&Team { site: answers.site.clone(), is_shared, ..stored.team.clone() });
        let replicated = class.filter(|class| !class.peers.is_empty());
        let refusal = input.class_for(&stored.team.class, &stored.team.namespace).err();
        let without_class = refusal.map(|it| Replicated::new(false, it.reason, it.message));
        let (consistency, consistency_message) = by_bucket.remove(&stored.bucket).and_then(summary).unzip();
        let row = TeamBucket {
            consistency,
            consistency_message,
            claim: with_exposure(of_stored(input, answers, stored, is_ours), &stored.bucket, &answers.maybe_public),
            class: stored.team.class.clone(),
            bucket: Some(stored.bucket.clone()),
            size_bytes: Some(stored.used_bytes),
            quota_bytes: stored.quota_bytes,
            lag_seconds: replicated.and_then(|class| peers.lag(&stored.bucket, class)),
            replication: without_class.or_else(|| replicated.map(|class| peers.verdict(&stored.bucket, class))),
            ..TeamBucket::default()
        };
        if is_ours {
            let total = totals.entry((&stored.team.namespace, &stored.team.class)).or_insert_with(|| TeamUsage {
                namespace: stored.team.namespace.clone(),
                class: stored.team.class.clone(),
                quota_bytes: class.and_then(|class| class.namespace_bytes),
                lag_seconds: Some(0.0),
                ..TeamUsage::default()
            });
            total.buckets += 1;
            total.used_bytes += stored.used_bytes;
            total.allocated_bytes = total.allocated_bytes.saturating_add(stored.allocated_bytes());
            total.lag_seconds = total.lag_seconds.zip(row.lag_seconds).map(|(worst, own)| worst.max(own));
            total.unreplicated_buckets += u64::from(row.replication.as_ref().is_some_and(|it| !it.is_healthy));
        }
        rows.push(row);
    }
    let bound = plan::bound(&answers.buckets);
    for (id, claim) in input.claims.buckets.iter().filter(|(id, _)| !bound.contains_key(*id)) {
        let verdict = match answers.refusals.get(id) {
            _ if claim.is_deleting => Verdict::of_deletion(true),
            Some(refusal) => refusal.clone(),
            None => Verdict::new(ClaimState::Pending, "StoreUnavailable", "the store has yet to bind the bucket"),
        };
        let class = claim.spec.as_ref().map(|spec| spec.class_name.clone()).unwrap_or_default();
        rows.push(TeamBucket { claim: verdict.on(id, claim), class, ..TeamBucket::default() });
    }
    rows.sort_by(|a, b| (&a.claim.namespace, &a.claim.name).cmp(&(&b.claim.namespace, &b.claim.name)));
    let unreadable = input.claims.unreadable.clone();
    TeamsReport { buckets: rows, namespaces: totals.into_values().collect(), unreadable, ..TeamsReport::default() }
}

fn of_stored(input: &Input, answers: &Answers, stored: &store::TeamBucket, is_ours: bool) -> ClaimReport {
    let id = ClaimId::new(&stored.team.namespace, stored.claim.as_deref().unwrap_or_default());
    let Some(claim) = stored.claim.as_ref().and(input.claims.buckets.get(&id)) else {
        let (reason, message) = match (&stored.claim, is_ours) {
            (Some(_), _) => ("Kept", "its Bucket is in no readable file; the bucket stays as it was".to_owned()),
            (None, true) if stored.team.site != answers.site => ("Copy", format!("its home is {}", stored.team.site)),
            (None, true) => ("Retained", "no Bucket at this site binds the bucket".to_owned()),
            (None, false) => ("Copy", format!("the bucket belongs to a team at {}", stored.team.site)),
        };
        return Verdict::new(ClaimState::Released, reason, message).on_name(&id);
    };
    let verdict = match answers.refusals.get(&id) {
        _ if claim.is_deleting => Verdict::of_deletion(false),
        Some(refusal) => refusal.clone(),
        None => {
            Verdict::new(ClaimState::Ready, "Bound", format!("the bucket {} has the declared settings", stored.bucket))
        }
    };
    verdict.on(&id, claim)
}

/// Adds a failure to withdraw public access. It makes even a retained bucket count as not ready, so that the alert fires.
fn with_exposure(report: ClaimReport, bucket: &str, maybe_public: &BTreeMap<String, String>) -> ClaimReport {
    let Some(error) = maybe_public.get(bucket) else { return report };
    let exposure = format!("bucket {bucket} may still be public, because the store cannot change it: {error}");
    if report.is_unready() {
        ClaimReport { message: format!("{exposure}; {}", report.message), ..report }
    } else {
        ClaimReport { state: ClaimState::Pending, reason: "StoreUnavailable".into(), message: exposure, ..report }
    }
}

/// What is known about replication, by bucket and peer.
struct Peers<'a> {
    members: &'a SiteReplicationReport,
    links: BTreeMap<(&'a str, &'a str), Vec<&'a LinkReport>>,
    /// The reason code and the store's message.
    notes: BTreeMap<(&'a str, &'a str), (&'static str, &'a str)>,
}

impl<'a> Peers<'a> {
    fn new(members: &'a SiteReplicationReport, links: &'a [LinkReport]) -> Self {
        let mut peers = Peers { members, links: BTreeMap::new(), notes: BTreeMap::new() };
        for link in links.iter().filter(|link| !link.is_import) {
            peers.links.entry((link.bucket.as_str(), link.peer.as_str())).or_default().push(link);
        }
        for member in &members.members {
            for (reason, notes) in [
                ("SettingsDiffer", &member.warnings),
                ("Pending", &member.pending),
                ("NotAccepted", &member.skipped),
                ("BucketConflict", &member.conflicts),
                ("BucketConflict", &member.team_conflicts),
            ] {
                let peer = member.peer.as_str();
                peers.notes.extend(notes.iter().map(|it| ((it.bucket.as_str(), peer), (reason, it.message.as_str()))));
            }
        }
        peers
    }

    fn lag(&self, bucket: &str, class: &Class) -> Option<f64> {
        let mut worst = 0.0_f64;
        for peer in &class.peers {
            for link in self.links.get(&(bucket, peer.as_str()))? {
                worst = worst.max(link.lag_seconds?);
            }
        }
        Some(worst)
    }

    fn verdict(&self, bucket: &str, class: &Class) -> Replicated {
        for peer in &class.peers {
            if let Some((reason, why)) = self.problem(bucket, peer) {
                return Replicated::new(false, reason, format!("peer {peer}: {why}"));
            }
        }
        Replicated::new(true, "Replicating", format!("the bucket replicates to {}", class.peers.join(", ")))
    }

    /// Returns the reason code and message for a problem in replicating a bucket to a peer. The messages have no
    /// changing numbers, because each change is a write to the API server.
    fn problem(&self, bucket: &str, peer: &str) -> Option<(&'static str, String)> {
        match self.members.member(peer).map(|member| member.state) {
            Some(MemberState::Ready) => {}
            Some(MemberState::AwaitingConsent) => {
                return Some(("NotAccepted", "it needs a BucketClass of the same name that lists this site".into()));
            }
            Some(state) => return Some(("PeerNotReady", format!("its state is {state:?}; see isthmus status"))),
            None => return Some(("PeerNotFound", "it is not connected to this site".into())),
        }
        if let Some((reason, message)) = self.notes.get(&(bucket, peer)) {
            return Some((*reason, (*message).to_owned()));
        }
        let Some(links) = self.links.get(&(bucket, peer)) else {
            return Some(("Pending", "replication has not started".into()));
        };
        links.iter().find_map(|link| {
            if link.lag_seconds.is_none() {
                Some((Code::LagUnknown.word(), "the lag is not known".into()))
            } else if Code::Late.affects(link) {
                Some((Code::Late.word(), format!("the lag exceeds {}", seconds(link.objective_seconds()))))
            } else if !link.is_running() || Code::VersionsParked.affects(link) {
                Some(("Held", format!("the rule {} does not send all changes; see isthmus status", link.rule)))
            } else {
                None
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retained_bucket_that_may_still_be_public_is_not_ready() {
        let input = Input {
            is_listed: true,
            claims: Default::default(),
            classes: BTreeMap::new(),
            may_lack_classes: false,
            store_host: String::new(),
        };
        let team = Team { namespace: "web".into(), ..Team::default() };
        let stored = |name: &str| store::TeamBucket { bucket: name.into(), team: team.clone(), ..Default::default() };
        let answers = Answers {
            refusals: BTreeMap::new(),
            buckets: vec![stored("open"), stored("closed")],
            site: String::new(),
            maybe_public: [("open".into(), "no write quorum".into())].into(),
            granted: BTreeMap::new(),
            endpoint: Default::default(),
        };
        let report = buckets(&input, &answers, &SiteReplicationReport::default(), &[], &[]);
        assert_eq!(report.unready(), [("web", 1)].into());
        assert_eq!(
            report.buckets[0].claim.message,
            "bucket open may still be public, because the store cannot change it: no write quorum"
        );
        assert_eq!(report.buckets[1].claim.reason, "Retained");
    }
}
