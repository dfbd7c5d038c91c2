//! Decides from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` whether a URL is reached through a proxy.
//!
//! Local and cluster-internal hosts are never proxied, even if `NO_PROXY` omits them: clusters often inject these
//! variables into every pod, and a proxy for the internet cannot reach such hosts.
use super::credentials::basic;
use hyper::Uri;
use hyper::header::HeaderValue;
use hyper_util::client::proxy::matcher::Matcher;
use std::fmt;
use std::net::IpAddr;
use std::sync::LazyLock;
use storage_core::redact::{redact_url, split_user};

/// Top-level names that the public DNS does not resolve. `local` covers `cluster.local`.
const INTERNAL_DOMAINS: [&str; 4] = ["localhost", "svc", "local", "internal"];

/// The proxies configured in this process's environment variables.
pub static PROXIES: LazyLock<Proxies> = LazyLock::new(|| Proxies::read(|name| std::env::var(name).ok()));

/// The proxy for each URL scheme.
#[derive(Debug, Default)]
pub struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
}

/// An HTTP proxy. `Display` shows it without its password.
#[derive(Debug)]
pub struct Proxy {
    /// The proxy's URL, without user name and password.
    pub uri: Uri,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
    name: String,
    /// Applies `NO_PROXY`.
    matcher: Matcher,
}

impl Proxies {
    /// Reads the variables through `get`. An upper-case name takes precedence, and an empty variable counts as unset.
    pub fn read(get: impl Fn(&str) -> Option<String>) -> Proxies {
        let get = |name: &str| {
            let is_set = |name: String| Some((get(&name).filter(|value| !value.trim().is_empty())?, name));
            is_set(name.to_owned()).or_else(|| is_set(name.to_lowercase()))
        };
        let no_proxy = get("NO_PROXY").map(|(list, _)| list).unwrap_or_default();
        let entries: Vec<&str> = no_proxy.split([',', ' ']).map(str::trim).collect();
        if entries.contains(&"*") {
            return Proxies::default();
        }
        let exceptions = entries.into_iter().map(host_of_entry).collect::<Vec<_>>().join(",");
        let proxy = |name: &str| {
            let (value, variable) = get(name)?;
            let proxy = Proxy::parse(&variable, value.trim(), &exceptions);
            if proxy.is_none() {
                let value = redact_url(&value);
                tracing::warn!(variable, value, "Ignoring the proxy: expected http://HOST:PORT or https://HOST:PORT.");
            }
            proxy
        };
        Proxies { http: proxy("HTTP_PROXY"), https: proxy("HTTPS_PROXY") }
    }

    /// Returns the proxy to use for a URL, or `None` for a direct connection.
    pub fn of(&self, url: &Uri) -> Option<&Proxy> {
        let proxy = if is_https(url) { self.https.as_ref() } else { self.http.as_ref() }?;
        (!is_internal(url.host()?) && proxy.matcher.intercept(url).is_some()).then_some(proxy)
    }
}

impl Proxy {
    fn parse(variable: &str, value: &str, exceptions: &str) -> Option<Proxy> {
        let url = if value.contains("://") { value.to_owned() } else { format!("http://{value}") };
        let (address, user) = split_user(&url);
        let uri: Uri = address.parse().ok()?;
        // An `@` that is still there belongs to a password with an unescaped `/`.
        let is_valid = matches!(uri.scheme_str(), Some("http" | "https")) && !address.contains('@');
        is_valid.then(|| Proxy {
            uri,
            authorization: user.map(basic),
            name: format!("{variable}={}", redact_url(value)),
            matcher: Matcher::builder().all(address).no(exceptions).build_lossy(),
        })
    }
}

impl fmt::Display for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

pub(super) fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

/// Reduces the `NO_PROXY` forms `*.example.org` and `host:port`, which the matcher does not know, to a host.
fn host_of_entry(entry: &str) -> &str {
    let entry = entry.trim_start_matches('*');
    match entry.rsplit_once(':') {
        Some((host, _)) if !host.contains(':') || host.ends_with(']') => host,
        _ => entry,
    }
    .trim_matches(['[', ']'])
}

/// Whether a host is on this machine, on a private network or in this cluster.
fn is_internal(host: &str) -> bool {
    let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    match host.parse().map(|ip: IpAddr| ip.to_canonical()) {
        Ok(IpAddr::V4(ip)) => {
            // 100.64.0.0/10 (RFC 6598), which many clusters use for pods and Services.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            ip.is_loopback() || ip.is_unspecified() || ip.is_private() || ip.is_link_local() || is_shared
        }
        Ok(IpAddr::V6(ip)) => {
            ip.is_loopback() || ip.is_unspecified() || ip.is_unique_local() || ip.is_unicast_link_local()
        }
        Err(_) => host.rsplit_once('.').is_none_or(|(_, top)| INTERNAL_DOMAINS.contains(&top)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The proxy that these variables choose for a URL. No connection is opened.
    fn route(variables: &[(&str, &str)], url: &str) -> Option<String> {
        let get = |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        Proxies::read(get).of(&url.parse().unwrap()).map(Proxy::to_string)
    }

    #[test]
    fn each_scheme_has_its_variable_in_either_case() {
        let variables =
            [("HTTPS_PROXY", "ann:secret@a:1"), ("https_proxy", "b:1"), ("HTTP_PROXY", ""), ("http_proxy", "c:1")];
        assert_eq!(route(&variables, "https://s3.example").unwrap(), "HTTPS_PROXY=***@a:1");
        assert_eq!(route(&variables, "http://s3.example").unwrap(), "http_proxy=c:1");
        assert_eq!(route(&variables[..2], "http://s3.example"), None);
        for unusable in ["socks5://a:1", "not a URL", "http://ann:1/secret@a:1"] {
            assert_eq!(route(&[("HTTPS_PROXY", unusable)], "https://s3.example"), None, "{unusable}");
        }
    }

    #[test]
    fn internal_hosts_and_those_in_no_proxy_are_reached_directly() {
        let list = "a.example, .b.example *.c.example,d.example:9000,192.0.2.0/24,2001:db8::1,[2001:db8::2]:443";
        let variables = [("HTTPS_PROXY", "http://proxy:3128"), ("no_proxy", list)];
        let internal = "localhost vault vault.ns.svc Vault.ns.svc.cluster.local. s3.internal 127.0.0.2 [::1] 10.0.0.1 \
            100.64.0.1 169.254.0.1 [fd00::1] [::ffff:10.0.0.1]";
        let listed =
            "a.example x.a.example x.b.example x.c.example d.example:9000 192.0.2.7 [2001:db8::1] [2001:db8::2]";
        for host in internal.split(' ').chain(listed.split(' ')) {
            assert_eq!(route(&variables, &format!("https://{host}/")), None, "{host}");
        }
        for host in ["xa.example", "svc.example", "198.51.100.1", "[2001:db8::3]"] {
            assert!(route(&variables, &format!("https://{host}/")).is_some(), "{host}");
            assert_eq!(route(&[variables[0], ("NO_PROXY", "*")], &format!("https://{host}/")), None, "{host}");
        }
    }
}
