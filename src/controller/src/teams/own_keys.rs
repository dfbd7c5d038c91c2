//! Reads the keys that teams provide. A team grants `get` on that one Secret, which is polled.
use super::assignment::{Access, Duty};
use super::requests::{Failure, refresh_interval, send};
use crate::status::WRITES_AT_ONCE;
use futures::StreamExt;
use isthmus_rule::ClaimId;
use isthmus_rule::claims::{Invalid, OwnKey};
use isthmus_rule::watch_kube::cluster::Cluster;
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use std::collections::BTreeMap;
use storage_core::worker;
use storage_services::account;
use tokio::time::Instant;

struct Reading {
    access: Access,
    key: Result<OwnKey, Invalid>,
    at: Instant,
}

/// The last reading for each BucketAccess with a `keySecretRef`.
#[derive(Default)]
pub(super) struct OwnKeys(BTreeMap<ClaimId, Reading>);

impl OwnKeys {
    /// Reads the Secrets that are due, and returns the keys of all these resources.
    pub async fn read(
        &mut self,
        cluster: &Cluster,
        accesses: &[(Duty, Access)],
    ) -> BTreeMap<ClaimId, Result<OwnKey, Invalid>> {
        let mut before = std::mem::take(&mut self.0);
        let interval = refresh_interval(before.len());
        let mut reads = Vec::new();
        for (_, access) in accesses.iter().filter(|(duty, _)| *duty == Duty::Serve) {
            let Some(name) = access.object.spec["keySecretRef"]["name"].as_str() else { continue };
            match before.remove(&access.id).filter(|last| last.access.revision() == access.revision()) {
                Some(last) if last.at.elapsed() < interval => drop(self.0.insert(access.id.clone(), last)),
                last => reads.push(read(cluster.clone(), access.clone(), name.to_owned(), last)),
            }
        }
        let readings: Vec<Reading> = futures::stream::iter(reads).buffer_unordered(WRITES_AT_ONCE).collect().await;
        self.0.extend(readings.into_iter().map(|reading| (reading.access.id.clone(), reading)));
        self.0.iter().map(|(id, reading)| (id.clone(), reading.key.clone())).collect()
    }
}

async fn read(cluster: Cluster, access: Access, name: String, last: Option<Reading>) -> Reading {
    let api: Api<Secret> = Api::namespaced(cluster.client, &access.id.namespace);
    let key = if access.id.namespace == cluster.namespace {
        // The replicator may read every Secret here, so its permission does not show the consent of the Secret's owner.
        Err(Invalid("spec.keySecretRef cannot be used in the site's namespace; use a StoreUser".into()))
    } else {
        match send(api.get(&name)).await {
            Ok(secret) => key_of(&secret).ok_or_else(|| {
                Invalid(format!("Secret {name} must contain AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"))
            }),
            Err(Failure { code: Some(404), .. }) => Err(Invalid(format!("Secret {name} does not exist"))),
            Err(Failure { code: Some(403), .. }) => Err(Invalid(format!(
                "cannot read Secret {name}; bind a Role that allows get on it to the ServiceAccount \
                 isthmus-replicator of namespace {}",
                cluster.namespace
            ))),
            Err(Failure { message, .. }) => {
                let message = format!("cannot read Secret {}/{name}: {message}", access.id.namespace);
                worker::fail("Cannot read a team's key; will retry.", &message);
                last.map_or(Err(Invalid(message)), |last| last.key)
            }
        }
    };
    Reading { access, key, at: Instant::now() }
}

fn key_of(secret: &Secret) -> Option<OwnKey> {
    let text = |key: &str| Some(std::str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok()?.trim().to_owned());
    Some(OwnKey { access_key: text("AWS_ACCESS_KEY_ID")?, secret_key: account::Secret(text("AWS_SECRET_ACCESS_KEY")?) })
}
