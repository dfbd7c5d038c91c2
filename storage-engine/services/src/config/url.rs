//! Validates the URLs of webhooks and Vault as the HTTP client will read them.
use hyper::Uri;
use rustls::pki_types::ServerName;
use std::net::Ipv6Addr;
use storage_core::redact::split_user;

pub(super) fn has_http_scheme(url: &str) -> bool {
    ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme))
}

/// Whether the HTTP client can send requests to a URL. It does not check that the host exists.
pub(super) fn is_usable(url: &str) -> bool {
    // The client removes the credentials first, so they may contain characters that a URL cannot.
    let Ok(uri) = split_user(url).0.parse::<Uri>() else { return false };
    let (Some(authority), Some(host)) = (uri.authority(), uri.host()) else { return false };
    let has_two_schemes = url.split_once("://").is_some_and(|(_, rest)| has_http_scheme(rest));
    has_http_scheme(url)
        && !has_two_schemes
        && is_host(host.trim_matches(['[', ']']), uri.scheme_str() == Some("https"))
        && authority.as_str().strip_prefix(host).is_some_and(is_port_or_empty)
}

/// Checks the text after the host. `Uri` accepts an invalid port, and the client would then use the default port.
fn is_port_or_empty(text: &str) -> bool {
    matches!(text, "" | ":") || text.strip_prefix(':').is_some_and(|port| port.parse().is_ok_and(|port: u16| port > 0))
}

/// Whether the client can resolve a host of this form and, with TLS, verify a certificate for it.
fn is_host(host: &str, is_tls: bool) -> bool {
    if is_tls {
        return ServerName::try_from(host).is_ok();
    }
    if host.contains(':') {
        return host.split_once('%').map_or(host, |(address, _zone)| address).parse::<Ipv6Addr>().is_ok();
    }
    let labels: Vec<&str> = host.strip_suffix('.').unwrap_or(host).split('.').collect();
    // The resolver also accepts IPv4 addresses with fewer than four numbers, and octal numbers.
    if labels.len() >= 4 && labels.iter().all(|label| label.parse::<u64>().is_ok()) {
        return labels.len() == 4 && labels.iter().all(|label| label.starts_with('0') || label.parse::<u8>().is_ok());
    }
    labels.iter().all(|label| super::services::is_name(label))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_mistakes_are_refused() {
        let schemes = ["", "hook/a", "ftp://hook", "htps://hook", "HTTP://hook", "http:/hook", " http://hook"];
        let rests = [
            ["", "/events", ":8080/events", "?a=b", "ann:pw@", "ann:pw@/events", "https://hook"].as_slice(),
            &[" hook", "my hook", "hook ", "hook/my events", "hook/events ", "hook/events\n", "hook?a=b c"],
            &["hook:80a", "hook:65536", "hook:0", "hook:-1", "hook::80", "hook:events", "hook;80", "ann:p/w@hook"],
            &["hook..example", ".example", "hook,example", "hook\\events", "${HOST}", "bücher.example"],
            &["127.0.0.256", "127.0.0.1.8080", "::1", "[::1", "[::g]", "[]", "[::1]80"],
        ];
        let urls = rests.concat().into_iter().flat_map(|rest| [format!("http://{rest}"), format!("https://{rest}")]);
        for url in urls.chain(schemes.map(String::from)) {
            assert!(!is_usable(&url), "{url:?}");
        }
    }

    #[test]
    fn unusual_urls_that_work_are_accepted() {
        let hosts = ["hook", "Hook.example.", "my_hook-1", "127.0.0.1:1", "[::1]", "[::1]:65535", "hook:"];
        let rests = ["hook?a=b", "hook/a%20b//c@d:e#f", "hook/ü", "ann:my p@ss%@hook:80/", "@hook", "hook/http://a"];
        for rest in hosts.into_iter().chain(rests) {
            assert!(is_usable(&format!("http://{rest}")) && is_usable(&format!("https://{rest}")), "{rest}");
        }
        // These hosts can be resolved, but no certificate can name them.
        for host in ["127.1", "0177.0.0.1", "web.1", "[fe80::1%lo]"] {
            assert!(is_usable(&format!("http://{host}/")) && !is_usable(&format!("https://{host}/")), "{host}");
        }
    }
}
