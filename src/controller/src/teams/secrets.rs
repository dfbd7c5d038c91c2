//! Writes the Secrets of BucketAccess resources with the verbs `create` and `update`, neither of which can read one.
//!
//! A Secret's type names its BucketAccess. Types are immutable, so the API server refuses to replace anybody else's Secret.
//! A dry run returns the current resourceVersion, which shows whether a Secret was edited or deleted. Kubernetes deletes
//! the Secret with its owner.
use super::assignment::Access;
use super::requests::{Failure, refresh_interval, send};
use crate::status::team::SecretError;
use crate::status::{MANAGER, WRITES_AT_ONCE, in_time};
use futures::StreamExt;
use isthmus_replicator::operations::teams::Credentials;
use isthmus_rule::resource::API_VERSION;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::api::PostParams;
use kube::{Api, Client};
use std::collections::BTreeMap;
use std::time::Duration;
use storage_core::worker;
use tokio::time::Instant;

/// The admission policy in `manifests/components/teams` allows only types with this prefix.
const TYPE_PREFIX: &str = "bucketaccess.isthmus.dev/";
/// The pause before a write is repeated that failed for a temporary reason.
const RETRY: Duration = Duration::from_secs(2);
/// How many checks in a row the API server may fail before a Secret no longer counts as written.
const FAILED_CHECKS_MAX: u32 = 2;

/// A Secret that this term has written.
#[derive(Clone)]
struct Written {
    resource_version: String,
    /// The checks that have failed since the Secret was last seen.
    failed_checks: u32,
}

/// The last attempt to write or check a Secret.
struct Attempt {
    credentials: Credentials,
    /// The generation of the BucketAccess, which has the annotations.
    generation: u64,
    result: Result<Written, SecretError>,
    at: Instant,
}

/// The attempts of this term, by the UID of the BucketAccess.
#[derive(Default)]
pub(super) struct Secrets(BTreeMap<String, Attempt>);

impl Secrets {
    /// Writes and checks the Secrets that are due, for a limited time. Returns whether some are left.
    pub async fn write(&mut self, client: &Client, wanted: Vec<(Access, Credentials)>) -> bool {
        let interval = refresh_interval(wanted.len());
        let mut before = std::mem::take(&mut self.0);
        let mut writes = Vec::new();
        let mut repeats = Vec::new();
        for (access, credentials) in wanted {
            let uid = access.object.uid.clone();
            let last = before.remove(&uid).filter(|last| last.generation == access.object.generation);
            let Some(last) = last.filter(|last| last.credentials == credentials) else {
                writes.push(Box::pin(attempt(client.clone(), access, credentials, None)));
                continue;
            };

            let is_temporary = matches!(last.result, Err(SecretError::Unavailable(_)));
            let pause = if is_temporary { RETRY } else { interval };
            if last.at.elapsed() >= pause {
                let written = last.result.as_ref().ok().cloned();
                repeats.push(Box::pin(attempt(client.clone(), access, credentials, written)));
            }
            self.0.insert(uid, last);
        }

        // Deployments wait for new Secrets, so these go before the checks and retries.
        writes.append(&mut repeats);
        let due = writes.len();
        let made: Vec<_> = in_time(Instant::now(), writes).buffer_unordered(WRITES_AT_ONCE).collect().await;
        let is_busy = made.len() < due;
        self.0.extend(made);
        is_busy
    }

    /// Returns whether the Secret that was last passed to [`Secrets::write`] exists, or `None` before the first attempt.
    pub fn result(&self, uid: &str) -> Option<Result<(), &SecretError>> {
        self.0.get(uid).map(|last| last.result.as_ref().map(|_| ()))
    }
}

async fn attempt(
    client: Client,
    access: Access,
    credentials: Credentials,
    written: Option<Written>,
) -> (String, Attempt) {
    let api: Api<Secret> = Api::namespaced(client, &access.id.namespace);
    let name = &credentials.secret_name;
    let result = put(&api, name, &secret(&access, &credentials), written).await;
    let result = result.map_err(|Failure { code, message }| match code {
        Some(422) if message.contains(TYPE_PREFIX) && message.contains("immutable") => SecretError::InUse(name.clone()),
        Some(400 | 403 | 404 | 422) => SecretError::Refused(message),
        _ => {
            worker::fail("Cannot write a team's Secret; will retry.", format_args!("{}: {message}", access.id));
            SecretError::Unavailable(message)
        }
    });
    let attempt = Attempt { credentials, generation: access.object.generation, result, at: Instant::now() };
    (access.object.uid.clone(), attempt)
}

/// Creates or replaces a Secret unless it is still the one that was `written`.
async fn put(api: &Api<Secret>, name: &str, secret: &Secret, written: Option<Written>) -> Result<Written, Failure> {
    let how = |dry_run| PostParams { dry_run, field_manager: Some(MANAGER.into()) };
    if let Some(written) = written {
        match send(api.replace(name, &how(true), secret)).await {
            Ok(current) if current.metadata.resource_version.as_ref() == Some(&written.resource_version) => {
                return Ok(Written { failed_checks: 0, ..written });
            }
            // Without the API server no status can be written, and its return must not make every BucketAccess unready.
            Err(Failure { code: None, .. }) => return Ok(written),
            Err(Failure { code: Some(429 | 500..), .. }) if written.failed_checks < FAILED_CHECKS_MAX => {
                return Ok(Written { failed_checks: written.failed_checks + 1, ..written });
            }
            _ => {}
        }
    }

    let stored = match send(api.replace(name, &how(false), secret)).await {
        Err(Failure { code: Some(404), .. }) => send(api.create(&how(false), secret)).await,
        replaced => replaced,
    };
    Ok(Written { resource_version: stored?.metadata.resource_version.unwrap_or_default(), failed_checks: 0 })
}

fn secret(access: &Access, credentials: &Credentials) -> Secret {
    let owner = OwnerReference {
        api_version: API_VERSION.into(),
        kind: access.object.kind.into(),
        name: access.id.name.clone(),
        uid: access.object.uid.clone(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    let data = credentials.data.iter().map(|(key, value)| (key.clone(), ByteString(value.clone().into_bytes())));
    Secret {
        metadata: ObjectMeta {
            name: Some(credentials.secret_name.clone()),
            annotations: access.value.spec.as_ref().ok().and_then(|spec| spec.secret_annotations.clone()),
            // A restored BucketAccess gets a new key, so a restored pod must not start with the old Secret.
            labels: Some([("velero.io/exclude-from-backup".to_owned(), "true".to_owned())].into()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        type_: Some(format!("{TYPE_PREFIX}{}", access.id.name)),
        data: Some(data.collect()),
        ..Secret::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::{Request, Response};
    use kube::client::Body;
    use serde_json::json;
    use std::convert::Infallible;

    /// Returns the Secrets of an API server that answers every request with this status.
    fn answering(code: u16) -> Api<Secret> {
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"resourceVersion": "7"}});
        let failure = json!({"kind": "Status", "status": "Failure", "message": "a webhook is down", "code": code});
        let body = if code == 200 { secret } else { failure }.to_string();
        let service = tower::service_fn(move |_: Request<Body>| {
            let response = Response::builder().status(code).body(Body::from(body.clone().into_bytes()));
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        });
        Api::default_namespaced(Client::new(service, "web"))
    }

    #[tokio::test]
    async fn a_secret_counts_as_written_until_three_checks_in_a_row_have_failed() {
        let mut written = None;
        for code in [200, 500, 429, 200, 503, 500] {
            written = Some(put(&answering(code), "app", &Secret::default(), written).await.unwrap());
        }
        let failure = put(&answering(500), "app", &Secret::default(), written).await.err().unwrap();
        assert_eq!(failure.message, "a webhook is down");
    }
}
