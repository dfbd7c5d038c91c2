//! Builds the report on each BucketAccess, and the contents of its Secret. Pure.
use super::plan::{self, Answers, Bound, Input, Verdict};
use isthmus_report::endpoints::{ClientEndpoint, bundle};
use isthmus_report::teams::{ClaimState, TeamAccess};
use isthmus_rule::ClaimId;
use isthmus_rule::bucket_class::Class;
use isthmus_rule::claims::KEY_VARIABLES;
use isthmus_rule::resource::bucket_access::BucketAccessSpec;
use std::collections::BTreeMap;
use storage_services::account::grants::Granted;

/// The entry of a Secret that holds the CA.
pub(super) const CA: &str = "ca.crt";
/// The store has no roles, but SDKs use web identity only if one is named.
const ROLE_ARN: &str = "arn:aws:iam::000000000000:role/any";

pub(super) type Peers = BTreeMap<String, ClientEndpoint>;
type Secrets = BTreeMap<ClaimId, Credentials>;

/// What an application needs to use its buckets.
#[derive(Clone, PartialEq)]
pub struct Credentials {
    pub secret_name: String,
    pub data: BTreeMap<String, String>,
}

pub(super) fn describe(input: &Input, answers: &Answers, peers: &Peers) -> (Vec<TeamAccess>, Secrets) {
    let bound = plan::bound(&answers.buckets);
    let mut rows = Vec::new();
    let mut secrets = BTreeMap::new();
    for (id, claim) in &input.claims.accesses {
        let granted = answers.granted.get(&id.to_string());
        let verdict = match &claim.spec {
            _ if claim.is_deleting => Verdict::of_deletion(granted.is_none()),
            Err(invalid) => Verdict::invalid(invalid),
            Ok(spec) => {
                let access = Access { id, spec, granted, input, answers, bound: &bound };
                let credentials = access.credentials(peers);
                let verdict = access.check(credentials.is_some()).unwrap_or_else(|problem| problem);
                secrets.extend(credentials.map(|credentials| (id.clone(), credentials)));
                verdict
            }
        };
        rows.push(TeamAccess {
            claim: verdict.on(id, claim),
            access_key: granted.and_then(|it| it.key.as_ref()).map(|key| key.access_key.clone()),
            secret_name: claim.spec.as_ref().ok().and_then(|spec| spec.secret_name.clone()),
        });
    }
    (rows, secrets)
}

/// A valid BucketAccess after a pass.
struct Access<'a> {
    id: &'a ClaimId,
    spec: &'a BucketAccessSpec,
    granted: Option<&'a Granted>,
    input: &'a Input,
    answers: &'a Answers,
    bound: &'a Bound<'a>,
}

impl Access<'_> {
    /// Returns the first problem, or else the verdict of a resource that is ready.
    fn check(&self, has_credentials: bool) -> Result<Verdict, Verdict> {
        let pending = |reason, message: &str| Verdict::new(ClaimState::Pending, reason, message);
        let namespace = &self.id.namespace;
        for name in self.spec.buckets.iter().map(|grant| &grant.name) {
            let missing = || pending("BucketNotReady", &format!("Bucket {name} does not exist or is not bound"));
            let stored = self.bound.get(&ClaimId::new(namespace, name)).ok_or_else(missing)?;
            self.input.class_for(&stored.team.class, namespace)?;
        }
        match self.spec.key_secret_ref.as_ref().map(|_| self.input.claims.own_keys.get(self.id)) {
            Some(Some(Err(invalid))) => return Err(pending("KeyNotReadable", &invalid.0)),
            Some(None) => return Err(pending("KeyNotReadable", "the Secret of keySecretRef has not been read yet")),
            Some(Some(Ok(_))) | None => {}
        }
        if let Some(refusal) = self.granted.and_then(|granted| granted.refusal.as_ref()) {
            let state = if refusal.is_temporary() { ClaimState::Pending } else { ClaimState::Refused };
            return Err(Verdict::new(state, refusal.reason(), refusal));
        }
        let granted = (self.granted.filter(|it| it.key.is_some() || self.spec.service_account_name.is_some()))
            .filter(|it| it.buckets.len() == self.spec.buckets.len())
            .ok_or_else(|| pending("StoreUnavailable", "the store has yet to grant the access"))?;
        if self.spec.secret_name.is_some() && !has_credentials {
            let message = "no peer has sent its CA yet, or the S3 port is not fixed and the class needs endpoint.url";
            return Err(pending("EndpointUnknown", message));
        }
        let lacking =
            Vec::from_iter(granted.pending_peers.iter().map(|(peer, why)| format!("{peer} ({why})"))).join(", ");
        let joint = if lacking.is_empty() { "" } else { ", but is not confirmed by " };
        Ok(Verdict::new(ClaimState::Ready, "Granted", format!("the access is granted at this site{joint}{lacking}")))
    }

    /// Returns the Secret even while one of the buckets is missing, so that a rotated key always reaches it.
    fn credentials(&self, peers: &Peers) -> Option<Credentials> {
        let (spec, endpoint) = (self.spec, &self.answers.endpoint);
        let secret_name = spec.secret_name.clone()?;
        let granted = self.granted?;
        let buckets = spec.buckets.iter().map(|it| self.bound.get(&ClaimId::new(&self.id.namespace, &it.name)));
        let buckets = Vec::from_iter(buckets);
        let class = self.input.classes.get(&buckets.iter().flatten().next()?.team.class)?;
        let is_generated = spec.service_account_name.is_none() && spec.key_secret_ref.is_none();
        let key = if is_generated { Some(granted.key.as_ref()?) } else { None };
        let peers = Vec::from_iter(class.peers.iter().filter_map(|peer| peers.get(peer)));
        let own = endpoint.ca_bundle.as_deref().filter(|_| class.spec.endpoint.ca_bundle.is_none());
        // Most clients read their CAs only when they start.
        if class.spec.endpoint.follows_failover && own.is_some() && peers.is_empty() {
            return None;
        }
        let cas = own.map(|own| bundle([own].into_iter().chain(peers.iter().filter_map(|it| it.ca.as_deref()))));
        let entries = [
            (KEY_VARIABLES[0], key.map(|key| key.access_key.clone())),
            (KEY_VARIABLES[1], key.map(|key| key.secret_key.0.clone())),
            ("AWS_ROLE_ARN", spec.service_account_name.as_ref().map(|_| ROLE_ARN.to_owned())),
            ("AWS_ENDPOINT_URL", Some(self.url(class)?)),
            // Without this, Arrow's object_store sends the pod's token to Amazon.
            ("AWS_ENDPOINT_URL_STS", self.url(class)),
            ("AWS_ALLOW_HTTP", self.url(class)?.starts_with("http:").then(|| "true".to_owned())),
            ("AWS_REGION", Some(endpoint.region.clone())),
            ("AWS_DEFAULT_REGION", Some(endpoint.region.clone())),
            ("BUCKET_NAME", buckets.first()?.map(|it| it.bucket.clone())),
            ("S3_PUBLIC_URL", class.spec.endpoint.public_url.clone()),
            (CA, class.spec.endpoint.ca_bundle.clone().or(cas)),
        ];
        let data = entries.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
        Some(Credentials { secret_name, data })
    }

    fn url(&self, class: &Class) -> Option<String> {
        let endpoint = &self.answers.endpoint;
        let scheme = if endpoint.certificate_names.is_some() { "https" } else { "http" };
        let listener = endpoint.listen.filter(|address| address.port() != 0).map(|address| {
            if address.ip().is_unspecified() {
                format!("{}:{}", self.input.store_host, address.port())
            } else {
                address.to_string()
            }
        });
        let authority = self.input.claims.s3_authority.clone().or(listener);
        class.spec.endpoint.url.clone().or(authority.map(|authority| format!("{scheme}://{authority}")))
    }
}
