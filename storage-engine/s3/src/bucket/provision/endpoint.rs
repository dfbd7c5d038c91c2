//! The settings of the S3 endpoint that clients depend on, so that two sites can compare them before a failover.
use super::{Provisioner, digest};
use crate::minio::compatibility;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use storage_core::identity::{ServerCertificate, dns_names};
use storage_core::text_file;
use storage_object::Error;
use storage_services::config::WebIdentity;

/// The name of the private API operation that returns the [`EndpointSettings`].
pub const OPERATION: &str = "EndpointSettings";
/// The size above which a CA bundle is not passed on. A list of all public CAs is below it.
const CA_BYTES_MAX: usize = 256 << 10;

/// The settings of the S3 endpoint that a client's configuration must match. They are sent as JSON, so never rename a field.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EndpointSettings {
    pub region: String,
    pub accepts_any_region: bool,
    /// The domains of virtual-hosted-style requests, in lower case.
    pub domains: Vec<String>,
    /// The DNS names in the listener's certificate, in lower case, or `None` if it speaks plain HTTP.
    pub certificate_names: Option<Vec<String>>,
    /// For each web identity issuer, a digest of its name, audiences and policies.
    pub issuers: BTreeMap<String, String>,
    /// The configured address of the listener.
    pub listen: Option<SocketAddr>,
    /// The `ca.crt` beside the listener's certificate, if there is one.
    pub ca_bundle: Option<String>,
    /// The value of `store.console.s3_url`.
    pub public_url: Option<String>,
    pub console_url: Option<String>,
    pub console_listen: Option<SocketAddr>,
}

impl Provisioner {
    /// Describes the S3 endpoint.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the drives or the certificate cannot be read.
    pub async fn endpoint(&self) -> Result<EndpointSettings, Error> {
        let mut certificate_names = None;
        let mut ca_bundle = None;
        if let Some(directory) = &self.tls_directory {
            ca_bundle = read_ca(&directory.join("ca.crt")).await?;
            let [file, _] = ServerCertificate::files_in(directory);
            certificate_names = Some(dns_names(&file).await.map_err(Error::unavailable)?);
        }
        let is_like_minio = compatibility::is_on(&self.handler.objects).await;
        Ok(EndpointSettings {
            region: self.handler.region.to_string(),
            accepts_any_region: is_like_minio.map_err(Error::unavailable)?,
            domains: self.domains.iter().map(|domain| domain.to_ascii_lowercase()).collect(),
            certificate_names,
            listen: Some(self.listen),
            ca_bundle,
            public_url: self.console.as_ref().and_then(|console| console.s3_url.clone()),
            console_url: self.console.as_ref().and_then(|console| console.url.clone()),
            console_listen: self.console.as_ref().map(|console| console.listen),
            issuers: self.handler.accounts.now().web_identities.iter().map(issuer).collect(),
        })
    }
}

/// Reads a CA bundle that is fit to be given to clients.
async fn read_ca(file: &Path) -> Result<Option<String>, Error> {
    use io::ErrorKind::{InvalidData, NotFound, PermissionDenied};
    match text_file::read_async(file).await {
        Ok(pem) => Ok(Some(pem).filter(|pem| (1..=CA_BYTES_MAX).contains(&pem.len()) && !pem.contains("PRIVATE KEY"))),
        Err(error) if matches!(error.kind(), NotFound | PermissionDenied | InvalidData) => Ok(None),
        Err(error) => Err(Error::unavailable(format!("cannot read {}: {error}", file.display()))),
    }
}

fn issuer(identity: &WebIdentity) -> (String, String) {
    let grants = identity.subjects.iter().flat_map(|it| it.policies.iter().map(move |policy| (&it.subject, policy)));
    let (audiences, grants) = (BTreeSet::from_iter(&identity.audiences), BTreeSet::from_iter(grants));
    (identity.issuer.clone(), digest::of(&json!([identity.name, audiences, identity.policies_claim, grants])))
}
