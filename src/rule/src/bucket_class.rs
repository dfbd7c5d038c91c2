//! BucketClass resources as plain values, and the admission of a Bucket to its class. Pure.
use super::accept::{UnusableField, parse_bytes, parse_duration};
use super::cause::ProblemCause;
use super::days::window_days;
use super::resource::bucket::{BucketSpec, DeletionPolicy, RetentionMode, Versioning};
use super::resource::bucket_class::{BucketClass, BucketClassSpec};
use super::resource::shared::Bytes;
use super::{ClaimId, Objection, Resources};
use isthmus_drill as drill;
use storage_core::bucket_pattern;
use storage_core::shared_buckets::Window;
use storage_core::team_buckets::ClassTerms;

/// A BucketClass.
#[derive(Clone, Debug, PartialEq)]
pub struct Class {
    pub name: String,
    pub generation: u64,
    pub spec: BucketClassSpec,
    /// The names of the Peers, which may not exist.
    pub peers: Vec<String>,
    /// The days of `historyWindow` alone. The store adds the recovery window, which treats old versions differently.
    pub history_days: Option<u32>,
    pub rpo_millis: Option<u64>,
    pub namespace_bytes: Option<u64>,
    pub default_bytes: Option<u64>,
    pub buckets_max: Option<u32>,
}

pub(super) fn parse_quota(field: &'static str, quota: Option<&Bytes>) -> Result<Option<u64>, UnusableField> {
    match quota.map(parse_bytes).transpose() {
        Ok(Some(0)) => Err(UnusableField { field, message: "must be greater than 0".into() }),
        parsed => parsed.map_err(|message| UnusableField { field, message }),
    }
}

impl Class {
    /// Converts a resource that satisfies its schema and its CEL rules.
    pub fn accept(resource: BucketClass, generation: u64) -> Result<Self, UnusableField> {
        let spec = resource.spec;
        let namespace_bytes = parse_quota("spec.quota.perNamespace", spec.quota.per_namespace.as_ref())?;
        let default_bytes = parse_quota("spec.quota.perBucketDefault", spec.quota.per_bucket_default.as_ref())?;
        if namespace_bytes.is_some() && default_bytes > namespace_bytes {
            let message = "exceeds perNamespace; lower it".into();
            return Err(UnusableField { field: "spec.quota.perBucketDefault", message });
        }
        if spec.endpoint.follows_failover && (spec.endpoint.url.is_none() || spec.peers.is_empty()) {
            let message = "needs peers, and an endpoint.url that leads to the active site".into();
            return Err(UnusableField { field: "spec.endpoint.followsFailover", message });
        }
        if spec.rpo.is_some() && spec.recovery_point_objective.is_some() {
            return Err(UnusableField { field: "spec.rpo", message: "set only recoveryPointObjective".into() });
        }
        let is_unusable = |pem: &String| !pem.contains("-----BEGIN CERTIFICATE-----") || pem.contains("PRIVATE KEY");
        if spec.endpoint.ca_bundle.as_ref().is_some_and(is_unusable) {
            let message = "must have PEM certificates, and no private key, because every team gets it".into();
            return Err(UnusableField { field: "spec.endpoint.caBundle", message });
        }
        Ok(Class {
            name: resource.metadata.name.unwrap_or_default(),
            generation,
            peers: spec.peers.iter().map(|peer| peer.name.clone()).collect(),
            history_days: window_days(&spec.history_window),
            rpo_millis: spec.recovery_point_objective.as_ref().or(spec.rpo.as_ref()).and_then(parse_duration),
            namespace_bytes,
            default_bytes,
            buckets_max: spec.quota.buckets.map(i32::unsigned_abs),
            spec,
        })
    }

    /// Whether the class sets a history window or a recovery window.
    fn has_window(&self) -> bool {
        self.history_days.is_some() || self.spec.recovery_window.is_some()
    }

    pub(super) fn summary(&self) -> String {
        let with = if self.peers.is_empty() { "" } else { ", replicated with " };
        format!("buckets for {}{with}{}", self.spec.namespaces.join(", "), self.peers.join(", "))
    }

    /// Returns what the store enforces for all buckets of the class.
    pub fn terms(&self) -> ClassTerms {
        let Class { name, spec, peers, .. } = self;
        let window = Window { class: Some(name.clone()), history_days: self.history_days, ..Window::default() };
        let window = window_days(&spec.recovery_window).map(|days| Window { days, ..window });
        ClassTerms {
            is_strict: spec.strict,
            has_peers: !peers.is_empty(),
            allows_public: spec.allow.public_access,
            window,
        }
    }

    /// Describes how teams can circumvent the class's restrictions, and which field prevents each way.
    pub fn gaps(&self) -> Vec<String> {
        let spec = &self.spec;
        let is_unlimited = self.namespace_bytes.is_none() || self.buckets_max.is_none();
        // No namespace has a dot in its name.
        let shares_names = !spec.bucket_name_prefix.contains("{namespace}.");
        let all = [
            (is_unlimited, "a team can fill the drives: set quota.perNamespace and quota.buckets"),
            (!spec.strict, "a SiteReplication can copy the buckets, and retained ones stay public: set strict to true"),
            (shares_names, "teams can take the same names: set bucketNamePrefix to \"{namespace}.\" in new classes"),
        ];
        all.into_iter().filter(|(is_open, _)| *is_open).map(|(_, advice)| advice.to_owned()).collect()
    }

    /// Returns the conflicts with the rule set.
    pub fn objections(&self, rules: &Resources) -> Vec<Objection> {
        let Some(site) = rules.sites.get(&self.spec.site_ref.name) else { return Vec::new() };
        if site.external.is_some() {
            let message =
                "a BucketClass needs the bundled store; create buckets with the external store's tools".into();
            return vec![Objection { field: "spec.siteRef".into(), cause: ProblemCause::InvalidSpec, message }];
        }
        let of_peer = |(position, name): (usize, &String)| {
            let (cause, problem) = match rules.peers.get(name) {
                Some(peer) if peer.site_id != site.site_id => return None,
                Some(_) => (ProblemCause::TargetIsSource, "is this site itself;"),
                None if rules.foreign.contains_key(name) => (ProblemCause::InvalidSpec, "is an external S3 target;"),
                None => (ProblemCause::PeerNotFound, "does not exist or is invalid; connect that site, or"),
            };
            let message = format!("Peer {name} {problem} remove it from the list");
            Some(Objection { field: format!("spec.peers[{position}].name"), cause, message })
        };
        self.peers.iter().enumerate().filter_map(of_peer).collect()
    }
}

/// What a class adds to the spec of a Bucket that it admits.
#[derive(Debug, PartialEq)]
pub struct Admitted {
    pub bucket: String,
    /// Without the prefix, an administrator must have assigned the bucket to the namespace.
    pub has_prefix: bool,
    pub quota_bytes: Option<u64>,
    pub versioning: Option<Versioning>,
}

impl Class {
    /// Whether a namespace may use this class.
    pub fn allows(&self, namespace: &str) -> bool {
        bucket_pattern::any_matches(&self.spec.namespaces, namespace)
    }

    /// Refuses a namespace that may not use this class.
    pub fn admit_namespace(&self, namespace: &str) -> Result<(), Objection> {
        if self.allows(namespace) {
            return Ok(());
        }
        let problem = format!("does not allow the namespace {namespace}; ask the site's administrator");
        Err(Objection { cause: ProblemCause::NamespaceNotAllowed, ..self.objection("spec.className", &problem) })
    }

    /// Checks one Bucket. The store checks the namespace's totals, and who owns the name.
    ///
    /// `bound` is the bucket that the store has for this resource. It keeps its name when the prefix changes.
    pub fn admit(&self, id: &ClaimId, spec: &BucketSpec, bound: Option<&str>) -> Result<Admitted, Objection> {
        self.admit_namespace(&id.namespace)?;
        let prefix = self.spec.bucket_name_prefix.replace("{namespace}", &id.namespace);
        let bucket =
            spec.bucket_name.as_deref().or(bound).map_or_else(|| format!("{prefix}{}", id.name), str::to_owned);
        let unusable =
            format!("cannot name a bucket {bucket}: it needs 3 to 63 characters, and {}* is reserved", drill::PREFIX);
        let allow = &self.spec.allow;
        let retention = spec.object_lock.as_ref().and_then(|lock| lock.default_retention.as_ref());
        let is_versioned = !self.peers.is_empty() || self.has_window();
        let expires_history = spec.lifecycle.iter().flatten().any(|rule| rule.noncurrent_expiration_days.is_some());
        let quota_bytes = spec.quota.as_ref().and_then(|quota| parse_bytes(quota).ok()).or(self.default_bytes);
        let total = self.spec.quota.per_namespace.as_ref().map_or("", |total| total.0.as_str());
        let over_quota = format!("allows {total} for each namespace; set a quota within that");
        let refuse_if = |is_violated: bool, field: &str, problem: &str| {
            if is_violated { Err(self.objection(field, problem)) } else { Ok(()) }
        };
        let is_misnamed = !(3..=63).contains(&bucket.len()) || bucket.starts_with(drill::PREFIX);
        refuse_if(is_misnamed, "spec.bucketName", &unusable)?;
        if retention.is_some_and(|it| it.mode == RetentionMode::Compliance) && !allow.compliance_retention {
            let problem = "does not allow compliance retention; use Governance";
            return Err(self.objection("spec.objectLock.defaultRetention.mode", problem));
        }
        let problem = "does not allow Object Lock; use a Bucket without it";
        refuse_if(spec.object_lock.is_some() && allow.object_lock == Some(false), "spec.objectLock", problem)?;
        let problem = "does not allow public access; remove the field";
        refuse_if(spec.public_read && !allow.public_access, "spec.publicRead", problem)?;
        let deletes = spec.deletion_policy == DeletionPolicy::Delete;
        refuse_if(deletes && !allow.deletion, "spec.deletionPolicy", "does not allow deletion; use Retain")?;
        let problem = "needs versioning for its peers or its history window; remove the field";
        refuse_if(spec.versioning == Some(Versioning::Suspended) && is_versioned, "spec.versioning", problem)?;
        let problem = "expires old versions by its history window; remove noncurrentExpirationDays";
        // A recovery window does not expire the versions that a team has asked for.
        let keeps_versions = spec.versioning == Some(Versioning::Enabled) || spec.object_lock.is_some();
        let expires_by_class = self.history_days.is_some() || self.has_window() && !keeps_versions;
        refuse_if(expires_history && expires_by_class, "spec.lifecycle", problem)?;
        let is_too_large = self.namespace_bytes.is_some_and(|total| quota_bytes.is_none_or(|quota| quota > total));
        refuse_if(is_too_large, "spec.quota", &over_quota)?;
        let required = (is_versioned || spec.object_lock.is_some()).then_some(Versioning::Enabled);
        let has_prefix = bucket.starts_with(&prefix);
        Ok(Admitted { has_prefix, bucket, quota_bytes, versioning: spec.versioning.or(required) })
    }

    fn objection(&self, field: &str, problem: &str) -> Objection {
        let message = format!("BucketClass {} {problem}", self.name);
        Objection { field: field.into(), cause: ProblemCause::NotAllowedByClass, message }
    }
}
