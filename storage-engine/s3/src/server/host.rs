//! Path-style and virtual-hosted-style addressing. For the configured S3 domains, the bucket is taken from the host
//! name.
//!
//! Source: Amazon S3 User Guide, "Virtual hosting of general purpose buckets".
use crate::bucket::listen;
use crate::security::access::Connection;
use crate::security::auth::is_of_signature;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method};
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use storage_object::Objects;

/// Query parameters of a request for the list of buckets, besides those of a signature.
const OF_BUCKET_LIST: [&str; 5] = ["bucket-region", "continuation-token", "max-buckets", "prefix", "x-id"];

/// The configured S3 domains, whose subdomains name buckets in virtual-hosted-style requests.
#[derive(Clone, Debug, Default)]
pub struct Domains(Arc<[String]>);

impl Domains {
    /// Creates the list from domain names without ports.
    pub fn new(domains: &[String]) -> Self {
        Domains(domains.iter().map(|domain| domain.to_ascii_lowercase()).collect())
    }

    fn bucket(&self, host: &str) -> Option<String> {
        let host = without_port(host).to_ascii_lowercase();
        if self.0.contains(&host) {
            return None;
        }
        let below = |domain: &String| host.strip_suffix(domain.as_str())?.strip_suffix('.').map(str::to_owned);
        // If one configured domain is a subdomain of another, the longest match wins.
        self.0.iter().filter_map(below).min_by_key(String::len).filter(|bucket| !bucket.is_empty())
    }

    /// Returns the request's path in path-style form, which begins with the bucket.
    pub fn path<'p>(&self, parts: &'p Parts) -> Cow<'p, str> {
        let path = parts.uri.path();
        match host(parts).and_then(|host| self.bucket(host)) {
            Some(bucket) => format!("/{bucket}{path}").into(),
            None => path.into(),
        }
    }

    /// Rejects a virtual-hosted-style request whose domain is not configured. Treating it as path-style would run a
    /// different operation, such as listing buckets instead of objects, or creating a bucket instead of an object.
    ///
    /// # Errors
    /// 400, with a message that explains the fix.
    pub async fn check(&self, objects: &Objects, parts: &Parts) -> S3Result<()> {
        let Some(host) = host(parts).map(without_port) else { return Ok(()) };
        let is_own = self.0.iter().any(|domain| domain.eq_ignore_ascii_case(host));
        if is_own || self.bucket(host).is_some() {
            return Ok(());
        }
        let query = parts.uri.query().unwrap_or_default();
        let names = || query.split('&').filter_map(|pair| pair.split('=').next()).filter(|name| !name.is_empty());
        let is_other = |name: &str| !is_of_signature(name) && !OF_BUCKET_LIST.contains(&name);
        let first_label = || {
            let (first, _) = host.split_once('.')?;
            host.parse::<IpAddr>().is_err().then(|| first.to_ascii_lowercase())
        };
        let is_misread = match (&parts.method, parts.uri.path().trim_start_matches('/')) {
            // This is a request for the events of the whole store, unless the host begins with the name of a bucket.
            (&Method::GET, "") if listen::is_call(&parts.method, &parts.uri) => match first_label() {
                Some(first) => objects.buckets.bucket_to_read(&first).await.is_ok(),
                None => false,
            },
            (&Method::GET, "") => names().any(is_other),
            (&Method::PUT, name) if !name.is_empty() && !name.contains('/') && !names().any(is_other) => {
                match first_label() {
                    Some(first) => {
                        query.contains("x-id=PutObject") || objects.buckets.bucket_to_read(&first).await.is_ok()
                    }
                    None => false,
                }
            }
            _ => false,
        };
        if !is_misread {
            return Ok(());
        }
        Err(s3_error!(
            InvalidRequest,
            "Cannot determine the bucket: host {host} is not under a configured S3 domain. Use path-style \
             addressing in the client, or add the domain to s3_domains in the store's configuration.",
        ))
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let named = VirtualHost::new(host);
        Ok(match self.bucket(host) {
            Some(bucket) => named.with_bucket(bucket),
            None => named,
        })
    }
}

/// The URL under which the client reaches `path` at this store. Without a `Host` header it is `path` itself.
pub fn url(connection: Option<&Connection>, headers: &HeaderMap, path: &str) -> String {
    let scheme = if connection.is_some_and(|connection| connection.is_encrypted) { "https" } else { "http" };
    match headers.get("host").and_then(|host| host.to_str().ok()) {
        Some(host) => format!("{scheme}://{host}{path}"),
        None => path.to_owned(),
    }
}

fn host(parts: &Parts) -> Option<&str> {
    parts.headers.get("host").and_then(|host| host.to_str().ok())
}

fn without_port(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
        _ => host,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_below_a_domain_begins_with_the_bucket() {
        let domains = Domains::new(&["s3.example.org".into(), "example.org".into()]);
        for (host, bucket) in [
            ("photos.s3.example.org", Some("photos")),
            ("Photos.S3.example.org:9000", Some("photos")),
            ("my.photos.s3.example.org", Some("my.photos")),
            ("s3.example.org", None),
            ("photos.example.org", Some("photos")),
            ("photos.example.com", None),
            ("notexample.org", None),
            ("[::1]:9000", None),
        ] {
            assert_eq!(domains.bucket(host).as_deref(), bucket, "{host}");
        }
    }
}
