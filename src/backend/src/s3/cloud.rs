//! Targets without delete markers, which hold only the current object of each key. Its ETag there serves as its version ID.
use super::azure::{self, Account};
use super::list::RemoteVersion;
use super::rest::Rest;
use super::{Dialect, Endpoint, Error, Identity, Target, key};
use hyper::{Method, Uri};
use isthmus_report::ReasonCode;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cloud {
    Azure,
    /// Google Cloud Storage, through its XML API.
    Google,
}

impl Cloud {
    /// Recognizes a cloud by its host name, or else by a reserved region. No request can tell, because it needs credentials.
    pub fn of(endpoint: &Endpoint) -> Option<Cloud> {
        Cloud::at(&endpoint.url, &endpoint.region)
    }

    fn at(url: &str, region: &str) -> Option<Cloud> {
        let url = url.parse::<Uri>().ok()?;
        let host = url.host()?;
        if host.ends_with(".blob.core.windows.net") || region == "azure-blob" {
            return Some(Cloud::Azure);
        }
        (host.ends_with(".googleapis.com") || region == "google-storage").then_some(Cloud::Google)
    }

    fn name(self) -> &'static str {
        if self == Cloud::Azure { "Azure" } else { "GCS" }
    }

    /// Builds the client for a bucket or container. It does not connect yet.
    pub async fn target(self, endpoint: &Endpoint, bucket: &str) -> Result<Target, Error> {
        Ok(Target {
            cloud: Some(self),
            ..Target::new(self.client(endpoint).await?, bucket.into(), Dialect::Aws, false)
        })
    }

    /// Builds a client for the whole account. It does not connect yet.
    pub async fn client(self, endpoint: &Endpoint) -> Result<Rest, Error> {
        let mut endpoint = endpoint.clone();
        let account = (self == Cloud::Azure).then(|| Account::new(endpoint.keys.as_ref())).transpose()?;
        if endpoint.keys.is_none() {
            let message = "Google Cloud Storage needs a credentialsSecretRef with an HMAC key";
            return Err(Error::unfit(ReasonCode::CredentialsMissing, message));
        }
        // An emulator has the account in the path instead of the host name.
        if let Some(account) = account.as_ref().filter(|_| !endpoint.url.contains(".blob.")) {
            endpoint.url = emulator_url(&endpoint.url, &account.name)?;
        }
        let rest = Rest::with_account(&endpoint, account).await;
        rest.map_err(|why| Error::unfit(ReasonCode::EndpointInvalid, why.to_string()))
    }

    /// Whether the cloud stores a key as it is. Azure turns backslashes into slashes, and drops dots at the end of a segment.
    pub fn can_store(self, key: &str) -> bool {
        let is_special = match self {
            Cloud::Azure => {
                key.contains('\\') || key.split('/').any(|it| it.ends_with('.')) || key.split('/').count() > 254
            }
            Cloud::Google => key.starts_with(".well-known/acme-challenge/"),
        };
        key::is_path(key) && !key.contains(char::is_control) && !is_special
    }
}

/// Adds the account to the URL of an Azure emulator, unless that names it already.
fn emulator_url(url: &str, account: &str) -> Result<String, Error> {
    let (_, rest) = url.split_once("://").unwrap_or_default();
    match rest.split_once('/') {
        None => Ok(format!("{url}/{account}")),
        Some((_, named)) if named == account => Ok(url.into()),
        Some((_, named)) => Err(Error::Unfit {
            reason: ReasonCode::EndpointInvalid,
            message: format!(
                "the endpoint names the account {named}, but the Secret's accessKeyId is another; correct one of them"
            ),
        }),
    }
}

/// Returns the name of the cloud at an endpoint, if its targets are mirrors.
pub fn cloud_name(url: &str, region: &str) -> Option<&'static str> {
    Cloud::at(url, region).map(Cloud::name)
}

impl Target {
    /// Whether the target holds only the current object of each key.
    pub fn is_mirror(&self) -> bool {
        self.cloud.is_some()
    }

    /// Returns the name of the target's cloud, or else of its dialect.
    pub fn kind(&self) -> &'static str {
        self.cloud.map_or(self.dialect.name(), Cloud::name)
    }

    /// Returns the object that a mirror holds under a key, with its source version if it is a replica.
    pub async fn current(&self, key: &str) -> Result<Option<(RemoteVersion, Option<Identity>)>, Error> {
        // Google would otherwise decompress a gzip-encoded object, and omit its ETag. It may still omit the Content-Length.
        let request = self.request(Method::HEAD, key).header("accept-encoding", "gzip");
        let Some(head) = self.found(request).await? else { return Ok(None) };
        let metadata = head.headers.iter().filter_map(|(name, value)| {
            Some((name.as_str().split_once("-meta-")?.1.replace('_', "-"), value.to_str().ok()?.to_owned()))
        });
        let size = head.header("x-goog-stored-content-length").or(head.header("content-length"));
        let md5 = head.header("content-md5").unwrap_or_default();
        let held = RemoteVersion {
            key: key.into(),
            remote_id: head.etag().into(),
            is_marker: false,
            etag: if self.is_azure() { azure::etag(md5, head.etag()) } else { head.etag().to_owned() },
            size_bytes: size.and_then(|size| size.parse().ok()).unwrap_or_default(),
        };
        Ok(Some((held, Identity::of_copy(&BTreeMap::from_iter(metadata)))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_of_an_emulator_names_the_account_of_the_credentials_once() {
        let whole = "http://127.0.0.1:10000/devstoreaccount1";
        for url in ["http://127.0.0.1:10000", whole] {
            assert_eq!(emulator_url(url, "devstoreaccount1").unwrap(), whole);
        }
        assert!(emulator_url(whole, "other").is_err());
    }
}
