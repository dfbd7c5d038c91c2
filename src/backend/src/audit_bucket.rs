//! Finds out which bucket holds the local store's audit log, because bucket patterns must not match it.
use super::{Error, ProvisionRequest, Provisioning, Store};
use storage_s3::provision::settings::AUDIT_PURPOSE;

/// What is known about the audit bucket. It changes only when the store restarts.
#[derive(Clone, Debug)]
pub enum AuditBucket {
    None,
    Named(String),
    /// The store cannot be asked.
    Unknown,
}

impl AuditBucket {
    /// Asks the store for its audit bucket.
    pub async fn of(store: &dyn Store, provisioning: Option<&dyn Provisioning>) -> Result<AuditBucket, Error> {
        if store.external().is_some() {
            return Ok(AuditBucket::None);
        }
        let Some(provisioning) = provisioning else { return Ok(AuditBucket::Unknown) };
        // The description of any bucket names the audit bucket.
        let answer = provisioning.provision(ProvisionRequest::Describe { bucket: "audit".into() }).await?;
        let Some(answer) = answer else { return Ok(AuditBucket::Unknown) };
        let found = answer.reserved.into_iter().find(|(_, purpose)| purpose == AUDIT_PURPOSE);
        Ok(found.map_or(AuditBucket::None, |(name, _)| AuditBucket::Named(name)))
    }

    /// Whether `bucket` may be the audit bucket. If its name is unknown, any bucket with Object Lock may be.
    pub async fn may_be(&self, store: &dyn Store, bucket: &str) -> Result<bool, Error> {
        match self {
            AuditBucket::None => Ok(false),
            AuditBucket::Named(name) => Ok(name == bucket),
            AuditBucket::Unknown => match store.bucket(bucket).await {
                Err(Error::NoSuchBucket(_)) => Ok(false),
                info => Ok(info?.object_lock),
            },
        }
    }
}
