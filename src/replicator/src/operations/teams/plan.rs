//! Decides what to ask of the store for the claims. Pure.
use super::settings;
use isthmus_report::Kind;
use isthmus_report::teams::{ClaimReport, ClaimState, TeamAccess};
use isthmus_rule::accept::parse_duration;
use isthmus_rule::bucket_class::Class;
use isthmus_rule::cause::ProblemCause;
use isthmus_rule::claims::{Claim, Claims};
use isthmus_rule::resource::bucket::{BucketSpec, DeletionPolicy};
use isthmus_rule::resource::bucket_access::{AccessMode, BucketAccessSpec};
use isthmus_rule::{ClaimId, Resources};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use storage_core::team_buckets::{self as store, Limits, Reason, Request, TeamBucket};
use storage_s3::provision::endpoint::EndpointSettings;
use storage_services::account::grants::{self, Desired, Granted, Level, Login, Wanted};

/// For how long a replaced key stays valid, unless its BucketAccess says otherwise.
const OVERLAP_MILLIS: u64 = 3_600_000;

/// Everything that a pass depends on, except the store.
#[derive(Clone, PartialEq)]
pub(super) struct Input {
    /// Whether the source has delivered `claims`.
    pub is_listed: bool,
    pub claims: Arc<Claims>,
    pub classes: BTreeMap<String, Class>,
    pub may_lack_classes: bool,
    /// The host name under which other machines reach the store.
    pub store_host: String,
}

impl Input {
    pub fn is_empty(&self) -> bool {
        let Claims { buckets, accesses, unreadable, .. } = &*self.claims;
        self.classes.is_empty() && buckets.is_empty() && accesses.is_empty() && unreadable.is_empty()
    }

    /// Returns the spec of a valid Bucket.
    pub fn bucket(&self, namespace: &str, name: &str) -> Option<&BucketSpec> {
        self.claims.buckets.get(&ClaimId::new(namespace, name))?.spec.as_ref().ok()
    }

    /// Returns a class, if it exists and allows the namespace.
    pub fn class_for(&self, name: &str, namespace: &str) -> Result<&Class, Verdict> {
        let missing =
            || format!("BucketClass {name} does not exist at this site; have it applied in the site's own namespace");
        let class =
            self.classes.get(name).ok_or_else(|| Verdict::new(ClaimState::Pending, "ClassNotFound", missing()))?;
        class
            .admit_namespace(namespace)
            .map_err(|it| Verdict::new(ClaimState::Refused, it.cause.word(), it.message))?;
        Ok(class)
    }
}

/// Whether a class may exist although the snapshot lacks it. A problem with a resource of another kind does not hide one.
pub(super) fn may_lack_classes(snapshot: &Resources) -> bool {
    snapshot.problems.iter().any(|problem| match problem.document.split('/').next().and_then(Kind::parse) {
        Some(Kind::BucketClass) => problem.cause != ProblemCause::PeerNotFound,
        kind => kind.is_none(),
    })
}

/// What the store has answered in one pass.
pub(super) struct Answers {
    /// The Buckets that were not applied in full.
    pub refusals: BTreeMap<ClaimId, Verdict>,
    pub buckets: Vec<TeamBucket>,
    /// The origin of the store.
    pub site: String,
    /// The buckets that the store could not make private, with the errors.
    pub maybe_public: BTreeMap<String, String>,
    /// The store's answer for each BucketAccess, by `namespace/name`.
    pub granted: BTreeMap<String, Granted>,
    pub endpoint: EndpointSettings,
}

/// The state of a claim, and its cause.
#[derive(Clone)]
pub(super) struct Verdict {
    pub state: ClaimState,
    pub reason: &'static str,
    pub message: String,
}

impl Verdict {
    pub fn new(state: ClaimState, reason: &'static str, message: impl ToString) -> Verdict {
        Verdict { state, reason, message: message.to_string() }
    }

    pub fn invalid(message: impl ToString) -> Verdict {
        Verdict::new(ClaimState::Refused, "InvalidSpec", message)
    }

    /// Returns the verdict on a resource that is being deleted.
    pub fn of_deletion(is_finished: bool) -> Verdict {
        if is_finished {
            Verdict::new(ClaimState::Released, "Released", "the store has released the resource")
        } else {
            Verdict::new(ClaimState::Pending, "StoreUnavailable", "the store has yet to release the resource")
        }
    }

    /// Returns the report on a name that has no readable resource.
    pub fn on_name(self, id: &ClaimId) -> ClaimReport {
        let (ClaimId { namespace, name }, Verdict { state, reason, message }) = (id.clone(), self);
        ClaimReport { namespace, name, state, reason: reason.into(), message, ..ClaimReport::default() }
    }

    pub fn on<S>(self, id: &ClaimId, claim: &Claim<S>) -> ClaimReport {
        ClaimReport { uid: claim.uid.clone(), generation: claim.generation, ..self.on_name(id) }
    }
}

/// The buckets that are bound at this site, by their claims.
pub(super) type Bound<'a> = BTreeMap<ClaimId, &'a TeamBucket>;

pub(super) fn bound(buckets: &[TeamBucket]) -> Bound<'_> {
    buckets.iter().filter_map(|it| Some((ClaimId::new(&it.team.namespace, it.claim.as_ref()?), it))).collect()
}

/// What became of each Bucket before the store was asked.
#[derive(Default)]
pub(super) struct Planned {
    /// The Buckets that were sent to the store, in the order of the request.
    sent: Vec<ClaimId>,
    refusals: BTreeMap<ClaimId, Verdict>,
}

impl Planned {
    /// Adds the store's refusals.
    pub fn refusals(mut self, outcomes: Vec<store::Outcome>) -> BTreeMap<ClaimId, Verdict> {
        for (id, outcome) in self.sent.into_iter().zip(outcomes) {
            if let Err(store::Refusal { reason, message }) = outcome {
                let state = if reason == Reason::StoreUnavailable { ClaimState::Pending } else { ClaimState::Refused };
                self.refusals.insert(id, Verdict::new(state, reason.name(), message));
            }
        }
        self.refusals
    }
}

fn store_id(id: &ClaimId) -> store::ClaimId {
    store::ClaimId { namespace: id.namespace.clone(), name: id.name.clone() }
}

/// Returns the request for all Buckets. One that is refused stays as it is, and so does an absent one of a `held` namespace.
pub(super) fn buckets(input: &Input, before: &[TeamBucket], held: &BTreeSet<String>) -> (Request, Planned) {
    let bound = bound(before);
    let is_held = |id: &&ClaimId| held.contains(&id.namespace) && !input.claims.buckets.contains_key(*id);
    let mut kept = BTreeSet::from_iter(bound.keys().filter(is_held).map(store_id));
    let mut claims = Vec::new();
    let mut planned = Planned::default();
    for (id, claim) in input.claims.buckets.iter().filter(|(_, claim)| !claim.is_deleting) {
        let name = bound.get(id).map(|it| it.bucket.as_str());
        let admitted = match claim.spec.as_ref().map_err(Verdict::invalid).and_then(|it| admit(input, id, it, name)) {
            Ok(admitted) => Some(admitted),
            Err(verdict) => {
                planned.refusals.insert(id.clone(), verdict);
                let spec = claim.spec.as_ref().ok().filter(|_| name.is_some());
                spec.and_then(|spec| admit(input, id, &restricted(input, spec)?, name).ok())
            }
        };
        if let Some(admitted) = admitted {
            claims.push(admitted);
            planned.sent.push(id.clone());
        } else {
            kept.insert(store_id(id));
        }
    }
    let private = before.iter().filter(|it| must_be_private(input, it)).map(|it| it.bucket.clone()).collect();
    (Request::Apply { claims, kept, private }, planned)
}

/// Whether the class or the Bucket rules out public access. That holds even if the Bucket is refused for another reason.
fn must_be_private(input: &Input, bucket: &TeamBucket) -> bool {
    let claim =
        bucket.claim.as_ref().and_then(|name| input.claims.buckets.get(&ClaimId::new(&bucket.team.namespace, name)));
    let is_ruled_out = match input.classes.get(&bucket.team.class) {
        Some(class) if !class.spec.allow.public_access => true,
        Some(class) => class.spec.strict && (bucket.claim.is_none() || !class.allows(&bucket.team.namespace)),
        // Its Bucket makes it public again when the class returns.
        None => bucket.claim.is_some() && !input.may_lack_classes,
    };
    is_ruled_out || claim.is_some_and(|claim| claim.spec.as_ref().is_ok_and(|spec| !spec.public_read))
}

/// Returns a Bucket's spec without the public access and deletion that its class forbids, so that a class can withdraw
/// them from an existing bucket.
fn restricted(input: &Input, spec: &BucketSpec) -> Option<BucketSpec> {
    let allow = &input.classes.get(&spec.class_name)?.spec.allow;
    let deletion_policy = if allow.deletion { spec.deletion_policy } else { DeletionPolicy::Retain };
    Some(BucketSpec { public_read: spec.public_read && allow.public_access, deletion_policy, ..spec.clone() })
}

fn admit(input: &Input, id: &ClaimId, spec: &BucketSpec, bound: Option<&str>) -> Result<store::Claim, Verdict> {
    let class = input.class_for(&spec.class_name, &id.namespace)?;
    let admitted = class
        .admit(id, spec, bound)
        .map_err(|it| Verdict::new(ClaimState::Refused, it.cause.word(), format!("{}: {}", it.field, it.message)))?;
    Ok(store::Claim {
        id: store_id(id),
        class: class.name.clone(),
        is_shared: class.spec.shared_namespaces,
        may_create: admitted.has_prefix,
        deletes: spec.deletion_policy == DeletionPolicy::Delete,
        history_days: class.history_days,
        limits: Limits { bytes: class.namespace_bytes, buckets: class.buckets_max },
        settings: settings::declared(spec, &admitted),
        bucket: admitted.bucket,
    })
}

/// Returns the request for all BucketAccesses. Each gets those of its buckets that are bound.
pub(super) fn keys(input: &Input, buckets: &[TeamBucket], held: BTreeSet<String>) -> Desired {
    let bound = bound(buckets);
    let mut desired =
        Desired { keeps_other_classes: input.may_lack_classes, kept_namespaces: held, ..Desired::default() };
    for (name, class) in &input.classes {
        let terms = grants::Class {
            namespaces: class.spec.namespaces.clone(),
            peers: class.peers.iter().cloned().collect(),
            compliance_retention: class.spec.allow.compliance_retention,
        };
        desired.classes.insert(name.clone(), terms);
    }
    for (id, claim) in input.claims.accesses.iter().filter(|(_, claim)| !claim.is_deleting) {
        let wanted = claim.spec.as_ref().ok().map(|spec| Wanted {
            uid: claim.uid.clone(),
            buckets: levels(id, spec, &bound),
            login: login(id, spec, &input.claims),
            overlap_millis: (spec.rotation.as_ref())
                .and_then(|rotation| parse_duration(rotation.overlap.as_ref()?))
                .unwrap_or(OVERLAP_MILLIS),
        });
        desired.accesses.insert(id.to_string(), wanted);
    }
    desired
}

/// Returns the keys that the Buckets revoke.
pub(super) fn revocations(input: &Input, buckets: &[TeamBucket]) -> grants::Revocations {
    let revoked = |it: &TeamBucket| Some(input.bucket(&it.team.namespace, it.claim.as_ref()?)?.revoked_keys.clone());
    let entry = |it: &TeamBucket| (it.team.clone(), BTreeSet::from_iter(revoked(it).unwrap_or_default()));
    buckets.iter().map(|it| (it.bucket.clone(), entry(it))).collect()
}

/// Leaves the BucketAccesses that were ready in the last pass as the store has them.
pub(super) fn leave_granted(desired: &mut Desired, last: &[TeamAccess]) {
    for TeamAccess { claim, .. } in last.iter().filter(|it| it.claim.state == ClaimState::Ready) {
        desired.accesses.insert(ClaimId::new(&claim.namespace, &claim.name).to_string(), None);
    }
}

fn levels(id: &ClaimId, spec: &BucketAccessSpec, bound: &Bound<'_>) -> BTreeMap<String, Level> {
    let level = |mode| match mode {
        AccessMode::Read => Level::Read,
        AccessMode::Write => Level::Write,
        AccessMode::ReadWrite => Level::ReadWrite,
    };
    let bucket = |name: &str| bound.get(&ClaimId::new(&id.namespace, name)).map(|it| it.bucket.clone());
    spec.buckets.iter().filter_map(|it| Some((bucket(&it.name)?, level(it.access)))).collect()
}

fn login(id: &ClaimId, spec: &BucketAccessSpec, claims: &Claims) -> Login {
    match (&spec.service_account_name, &spec.key_secret_ref, claims.own_keys.get(id)) {
        (Some(account), ..) => Login::ServiceAccount(account.clone()),
        (_, Some(_), Some(Ok(key))) => {
            Login::Own { access_key: key.access_key.clone(), secret_key: key.secret_key.clone() }
        }
        (_, Some(_), _) => Login::Unchanged,
        (None, None, _) => Login::Generated { serial: spec.rotation.as_ref().map_or(0, |it| it.serial.unsigned_abs()) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_rule::resource::bucket_class::BucketClass;
    use serde_json::json;

    #[test]
    fn the_store_is_asked_for_the_days_of_the_history_window_of_the_class() {
        let spec = json!({"siteRef": {"name": "fra"}, "namespaces": ["team-ml"], "historyWindow": "30d"});
        let resource = BucketClass::new("standard", serde_json::from_value(spec).unwrap());
        let Ok(class) = Class::accept(resource, 1) else { panic!("the class is refused") };
        let input = Input {
            is_listed: true,
            claims: Arc::default(),
            classes: BTreeMap::from([(class.name.clone(), class)]),
            may_lack_classes: false,
            store_host: String::new(),
        };
        let bucket: BucketSpec = serde_json::from_value(json!({"className": "standard"})).unwrap();
        let claim = admit(&input, &ClaimId::new("team-ml", "artifacts"), &bucket, None);
        assert_eq!(claim.map(|claim| claim.history_days).map_err(|verdict| verdict.message), Ok(Some(30)));
    }
}
