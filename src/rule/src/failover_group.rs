//! FailoverGroup resources as plain values. Pure.
use super::accept::{UnusableField, is_on, parse_duration};
use super::cause::ProblemCause;
use super::resource::failover_group::{FailoverGroup, FailoverGroupSpec};
use super::{Objection, Resources};
use isthmus_drill as drill;
use isthmus_report::failover::{DEFAULT_TIMEOUT_MILLIS, SwitchRequest};
use storage_protocol::site_roles::{Consent, Patterns};

/// The most bytes of all bucket names and patterns together. The store saves them up to three times in one system object.
const PATTERN_BYTES_MAX: usize = 8 << 10;

/// A FailoverGroup.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredGroup {
    pub name: String,
    pub spec: FailoverGroupSpec,
}

impl DeclaredGroup {
    /// Converts a resource that satisfies its schema and its CEL rules.
    pub fn accept(resource: FailoverGroup) -> Result<Self, UnusableField> {
        let buckets = &resource.spec.buckets;
        if buckets.include.iter().chain(&buckets.exclude).map(String::len).sum::<usize>() > PATTERN_BYTES_MAX {
            let message = format!("the names exceed {PATTERN_BYTES_MAX} bytes together; use patterns");
            return Err(UnusableField { field: "spec.buckets", message });
        }
        let name = resource.metadata.name.unwrap_or_default();
        if drill::is_canary(&name) {
            return Err(UnusableField { field: "metadata.name", message: "the name is reserved for drills".into() });
        }
        Ok(DeclaredGroup { name, spec: resource.spec })
    }

    pub(super) fn summary(&self) -> String {
        format!("buckets {} with {}", self.spec.buckets.summary(), self.spec.peers.join(", "))
    }

    /// Returns the conflicts with the rule set.
    pub fn objections(&self, rules: &Resources) -> Vec<Objection> {
        self.objections_except(rules, &[])
    }

    /// Like [`Self::objections`], but a site that an operator has `removed` may stay listed, so that its replacement is a
    /// member again.
    pub(crate) fn objections_except(&self, rules: &Resources, removed: &[String]) -> Vec<Objection> {
        let is_external = rules.sites.get(&self.spec.site_ref.name).is_some_and(|site| site.external.is_some());
        if is_external != self.spec.fence.is_some() {
            let message = if is_external {
                "an external store knows no roles; choose --fence LoadBalancer, with which only a balancer keeps clients away \
                 from a standby, or on Ceph and AWS --fence BucketPolicy, which edits the policies of its buckets"
            } else {
                "the bundled store refuses writes at a standby by itself; leave out the fence"
            };
            return vec![Objection {
                field: "spec.fence".into(),
                cause: ProblemCause::InvalidSpec,
                message: message.into(),
            }];
        }
        let of_peer = |(position, name): (usize, &String)| {
            let (cause, message) = if rules.foreign.contains_key(name) {
                (ProblemCause::InvalidSpec, "an S3 target cannot be a member, because it has no replicator".to_owned())
            } else if !rules.peers.contains_key(name) && !removed.contains(name) {
                let remedy =
                    "list the others with `isthmus failover allow PEER`, or end the group with `isthmus failover deny`";
                (ProblemCause::PeerNotFound, format!("Peer {name} does not exist; {remedy}"))
            } else {
                return None;
            };
            Some(Objection { field: format!("spec.peers[{position}]"), cause, message })
        };
        self.spec.peers.iter().enumerate().filter_map(of_peer).collect()
    }

    /// Returns what the resource agrees to, for the peers that exist.
    pub fn consent(&self, rules: &Resources) -> Consent {
        let FailoverGroupSpec { peers, buckets, .. } = self.spec.clone();
        Consent {
            peers: peers.iter().filter_map(|name| Some(rules.peers.get(name)?.site_id.clone())).collect(),
            buckets: Patterns {
                include: buckets.include.into_iter().collect(),
                exclude: buckets.exclude.into_iter().collect(),
            },
        }
    }

    /// Whether the site's role needs a confirmation after each start even while all sites are active.
    pub fn confirms_start(&self) -> bool {
        self.spec.confirm_start.as_ref().is_none_or(is_on)
    }

    /// Returns the switch that the resource asks for in this term.
    pub fn request(&self, term: u64) -> Option<SwitchRequest> {
        let switch = self.spec.switch.as_ref().filter(|switch| u64::try_from(switch.from_term) == Ok(term))?;
        Some(SwitchRequest {
            timeout_millis: switch.timeout.as_ref().and_then(parse_duration).unwrap_or(DEFAULT_TIMEOUT_MILLIS),
            from_term: Some(term),
            ..SwitchRequest::new(&self.name, Some(switch.to.as_str()).filter(|to| *to != "*"))
        })
    }
}
