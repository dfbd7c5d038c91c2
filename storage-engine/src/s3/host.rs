//! Where a request names its bucket: in the path or, for the domains of the configuration, in the host name.
//!
//! Source: Amazon S3 User Guide, "Virtual hosting of general purpose buckets".
use super::auth::is_of_signature;
use crate::object::Objects;
use hyper::Method;
use hyper::http::request::Parts;
use s3s::host::{S3Host, VirtualHost};
use s3s::{S3Result, s3_error};
use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

/// Query parameters of a request for the list of buckets, besides those of a signature.
const OF_BUCKET_LIST: [&str; 5] = ["bucket-region", "continuation-token", "max-buckets", "prefix", "x-id"];

/// The domains below which host names begin with a bucket.
#[derive(Clone, Debug, Default)]
pub struct Domains(Arc<[String]>);

impl Domains {
    /// These domains, without ports.
    pub fn new(domains: &[String]) -> Self {
        Domains(domains.iter().map(|domain| domain.to_ascii_lowercase()).collect())
    }

    /// The bucket in a host name.
    fn bucket(&self, host: &str) -> Option<String> {
        let host = without_port(host).to_ascii_lowercase();
        if self.0.contains(&host) {
            return None;
        }
        let below = |domain: &String| host.strip_suffix(domain.as_str())?.strip_suffix('.').map(str::to_owned);
        // The longest, where one domain is below another.
        self.0.iter().filter_map(below).min_by_key(String::len).filter(|bucket| !bucket.is_empty())
    }

    /// The path of a request as it is with the bucket in it.
    pub fn path<'p>(&self, parts: &'p Parts) -> Cow<'p, str> {
        let path = parts.uri.path();
        match host(parts).and_then(|host| self.bucket(host)) {
            Some(bucket) => format!("/{bucket}{path}").into(),
            None => path.into(),
        }
    }

    /// Refuses what a client means for the bucket in a host name that is not of these domains. Read by its path alone it
    /// would be another request: it would list buckets instead of objects, or make a bucket instead of an object.
    ///
    /// # Errors
    /// 400, with what to do.
    pub async fn check(&self, objects: &Objects, parts: &Parts) -> S3Result<()> {
        let Some(host) = host(parts).map(without_port) else { return Ok(()) };
        let is_own = self.0.iter().any(|domain| domain.eq_ignore_ascii_case(host));
        if is_own || self.bucket(host).is_some() {
            return Ok(());
        }
        let query = parts.uri.query().unwrap_or_default();
        let names = || query.split('&').filter_map(|pair| pair.split('=').next()).filter(|name| !name.is_empty());
        let is_other = |name: &str| !is_of_signature(name) && !OF_BUCKET_LIST.contains(&name);
        let is_misread = match (&parts.method, parts.uri.path().trim_start_matches('/')) {
            // A listener to the whole store, unless the host begins with the name of a bucket.
            (&Method::GET, "") if super::listen::is_call(&parts.method, &parts.uri) => match host.split_once('.') {
                Some((first, _)) if host.parse::<IpAddr>().is_err() => {
                    objects.bucket(&first.to_ascii_lowercase()).await.is_ok()
                }
                _ => false,
            },
            (&Method::GET, "") => names().any(is_other),
            (&Method::PUT, name) if !name.is_empty() && !name.contains('/') && !names().any(is_other) => {
                let first = host.split_once('.').map(|(first, _)| first.to_ascii_lowercase());
                let is_name = host.parse::<IpAddr>().is_err();
                match first.filter(|_| is_name) {
                    Some(first) => query.contains("x-id=PutObject") || objects.bucket(&first).await.is_ok(),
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
            "The request names a bucket in its host {host}, if at all. Let the client address buckets by path, or add the \
             domain of this store to s3_domains in its configuration.",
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
