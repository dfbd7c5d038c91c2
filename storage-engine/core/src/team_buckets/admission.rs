//! Decides whether a team's claim may have its bucket, from the owner of the name and the limits of the namespace.
use super::{Claim, ClaimId, Outcome, Reason, Team, TeamBucket};
use std::collections::BTreeMap;

/// All buckets of a store by name. Those that belong to no team have no value.
pub type Inventory = BTreeMap<String, Option<TeamBucket>>;

/// How many times its quota a bucket can store: the quota itself, and twice that in recoverable data.
const HELD_PER_QUOTA: u64 = 3;
/// The most buckets that a refusal names.
const NAMED_MAX: usize = 10;

/// Counts each bucket with at least the quota that its recoverable data needs, so that neither lowering a quota nor deleting
/// a bucket makes room for more. `kept` has that data's size as `used_bytes`.
pub fn charge_kept(inventory: &mut Inventory, kept: Vec<TeamBucket>) {
    for kept in kept {
        let deleted = TeamBucket { used_bytes: 0, ..kept.clone() };
        if let Some(held) = inventory.entry(kept.bucket).or_insert(Some(deleted)) {
            held.used_bytes = held.used_bytes.max(held.used_bytes.saturating_add(kept.used_bytes) / HELD_PER_QUOTA);
        }
    }
}

impl Claim {
    /// Returns the team that makes this claim at `site`.
    pub fn team(&self, site: &str) -> Team {
        let (class, namespace) = (self.class.clone(), self.id.namespace.clone());
        Team { class, namespace, site: site.into(), is_shared: self.is_shared }
    }

    /// Checks that the claim may create its bucket.
    pub fn check_new(&self) -> Outcome {
        if self.may_create {
            return Ok(());
        }
        Err(Reason::InvalidBucketName.because(format!(
            "bucket name {} does not begin with the prefix of class {}; choose another name",
            self.bucket, self.class
        )))
    }

    /// Checks that the claim may bind an existing bucket, which has this team and is bound by this claim.
    pub fn check_existing(&self, site: &str, team: Option<&Team>, bound_by: Option<&str>) -> Outcome {
        const REMEDY: &str = "choose another name, or ask an administrator to run `isthmus bucket assign`";
        let why = match team.filter(|team| team.namespace == self.id.namespace) {
            None => format!("exists, and does not belong to this namespace; {REMEDY}"),
            Some(team) if team.class != self.class => format!("belongs to class {}; {REMEDY}", team.class),
            Some(team) if !team.is_same(&self.team(site)) => format!(
                "belongs to the namespace of this name at {}, and the class does not have sharedNamespaces at both \
                 sites; {REMEDY}",
                team.site
            ),
            Some(_) => match bound_by.filter(|name| *name != self.id.name) {
                Some(other) => format!("is bound by Bucket {other}; delete one of the two resources"),
                None => return Ok(()),
            },
        };
        Err(Reason::BucketConflict.because(format!("bucket {} {why}", self.bucket)))
    }
}

impl TeamBucket {
    /// Returns the claim that binds the bucket at this site.
    pub fn claim_id(&self) -> Option<ClaimId> {
        Some(ClaimId { namespace: self.team.namespace.clone(), name: self.claim.clone()? })
    }
}

/// The totals over all buckets of one team.
#[derive(Clone, Copy, Default)]
struct Total {
    bytes: u128,
    buckets: u32,
}

/// Admits claims one after another. Each admitted claim counts against the later ones.
pub struct Admission<'a> {
    site: &'a str,
    inventory: Inventory,
    /// The bucket of each bound claim.
    bound: BTreeMap<ClaimId, String>,
    /// The totals of each team, by namespace. Several teams can have the same namespace.
    totals: BTreeMap<String, Vec<(Team, Total)>>,
}

impl<'a> Admission<'a> {
    pub fn new(site: &'a str, inventory: Inventory) -> Self {
        let mut admission =
            Admission { site, inventory: Inventory::new(), bound: BTreeMap::new(), totals: BTreeMap::new() };
        for held in inventory.values().flatten() {
            admission.count(held, Total { bytes: held.allocated_bytes().into(), buckets: 1 });
        }
        Admission { inventory, ..admission }
    }

    fn count(&mut self, held: &TeamBucket, growth: Total) {
        self.bound.extend(held.claim_id().map(|id| (id, held.bucket.clone())));
        let teams = self.totals.entry(held.team.namespace.clone()).or_default();
        match teams.iter_mut().find(|(team, _)| *team == held.team) {
            Some((_, total)) => *total = total.plus(growth),
            None => teams.push((held.team.clone(), growth)),
        }
    }

    /// Decides about one claim. A limit refuses only growth, and a lower quota frees nothing until it is stored.
    pub fn admit(&mut self, claim: &Claim) -> Outcome {
        if let Some(bound) = self.bound.get(&claim.id).filter(|bound| **bound != claim.bucket) {
            return Err(Reason::InvalidBucketName.because(format!(
                "the resource is bound to bucket {bound}, which cannot be renamed to {}; recreate the resource, with \
                 bucketName: {bound} to keep that bucket",
                claim.bucket
            )));
        }
        let held = self.inventory.get(&claim.bucket).map(Option::as_ref);
        match held {
            None => claim.check_new()?,
            Some(held) => {
                claim.check_existing(self.site, held.map(|it| &it.team), held.and_then(|it| it.claim.as_deref()))?
            }
        }
        let held = held.flatten();
        let wanted = TeamBucket {
            bucket: claim.bucket.clone(),
            team: claim.team(self.site),
            claim: Some(claim.id.name.clone()),
            quota_bytes: claim.settings.quota_bytes,
            used_bytes: held.map_or(0, |held| held.used_bytes),
        };
        let bytes = wanted.allocated_bytes().saturating_sub(held.map_or(0, TeamBucket::allocated_bytes));
        let growth = Total { bytes: bytes.into(), buckets: held.is_none().into() };
        let teams = self.totals.get(&claim.id.namespace).into_iter().flatten();
        let own = teams.filter(|(team, _)| team.is_same(&wanted.team));
        let total = own.fold(Total::default(), |sum, (_, total)| sum.plus(*total));
        total
            .check(claim, growth)
            .map_err(|it| it.reason.because(it.message + &self.unbound_buckets_hint(&wanted.team)))?;
        self.count(&wanted, growth);
        self.inventory.insert(claim.bucket.clone(), Some(wanted));
        Ok(())
    }

    /// Names the buckets that count against a team's limits although it has no resource for them.
    fn unbound_buckets_hint(&self, team: &Team) -> String {
        let unbound = self.inventory.values().flatten().filter(|it| it.claim.is_none() && it.team.is_same(team));
        let names = Vec::from_iter(unbound.take(NAMED_MAX).map(|it| it.bucket.as_str())).join(", ");
        if names.is_empty() {
            names
        } else {
            format!("; a new Bucket can reuse one of these as its bucketName: {names}")
        }
    }
}

impl Total {
    fn plus(self, other: Total) -> Total {
        Total { bytes: self.bytes + other.bytes, buckets: self.buckets + other.buckets }
    }

    fn check(self, claim: &Claim, growth: Total) -> Outcome {
        let after = self.plus(growth);
        let why = match (claim.limits.buckets, claim.limits.bytes) {
            (Some(limit), _) if growth.buckets > 0 && after.buckets > limit => {
                format!(
                    "limits the number of buckets in a namespace to {limit}, including retained ones; have an administrator remove one"
                )
            }
            (_, Some(_)) if claim.settings.quota_bytes.is_none() => "requires a quota; set one".into(),
            (_, Some(limit)) if growth.bytes > 0 && after.bytes > u128::from(limit) => format!(
                "allows a namespace {}, and this quota would exceed that by {}; lower a quota, or have an \
                 administrator remove a bucket (retained buckets and recoverable data count too)",
                format_exact_size(limit.into()),
                format_exact_size(after.bytes - u128::from(limit))
            ),
            _ => return Ok(()),
        };
        Err(Reason::QuotaExceeded.because(format!("class {} {why}", claim.class)))
    }
}

/// Formats a size exactly, in the largest unit that divides it.
fn format_exact_size(bytes: u128) -> String {
    let units = [(40, "Ti"), (30, "Gi"), (20, "Mi"), (10, "Ki")];
    let (shift, unit) = units.into_iter().find(|(shift, _)| bytes.trailing_zeros() >= *shift).unwrap_or((0, " bytes"));
    format!("{}{unit}", bytes >> shift)
}
