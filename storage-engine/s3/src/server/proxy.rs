//! Trusted reverse proxies: finds the client's address and protocol in `X-Forwarded-For` and `X-Forwarded-Proto`. Pure.
//!
//! The `Forwarded` header of RFC 7239 is ignored on purpose. Most proxies set only the `X-Forwarded-` headers and pass a client's
//! `Forwarded` header on unchanged, so reading both would let the client choose its address.
use crate::security::access::Connection;
use hyper::HeaderMap;
use ipnet::IpNet;
use s3s::{S3Result, s3_error};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";

/// The networks of reverse proxies whose `X-Forwarded-` headers the store trusts.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Parses the `trusted_proxies` setting. Entries that are neither an address nor a network are skipped; `Settings::check`
    /// reports them.
    pub fn new(entries: &[String]) -> Self {
        TrustedProxies(entries.iter().filter_map(|entry| storage_services::config::parse_network(entry)).collect())
    }

    pub(super) fn networks(&self) -> &[IpNet] {
        &self.0
    }

    /// Whether `address` is a trusted proxy.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Returns the address and protocol of the original client. If `peer` is a trusted proxy, they come from the
    /// `X-Forwarded-` headers. Otherwise `peer` itself is returned.
    ///
    /// # Errors
    /// 400 if a trusted proxy reports something that is not an address. Falling back to the proxy's address would let the request
    /// pass as an internal one.
    pub fn client_of(&self, peer: Connection, headers: &HeaderMap) -> S3Result<Connection> {
        if !self.contains(peer.client)
            || !(headers.contains_key(FORWARDED_FOR) || headers.contains_key(FORWARDED_PROTO))
        {
            return Ok(peer);
        }
        // Each proxy appends the address that it saw. Entries to the left of the first untrusted one come from the client.
        let mut client = peer.client;
        for entry in entries(headers, FORWARDED_FOR).into_iter().rev() {
            client = address(&entry).ok_or_else(|| {
                s3_error!(InvalidArgument, "The proxy sent {entry:?} in X-Forwarded-For, which is not an IP address.")
            })?;
            if !self.contains(client) {
                break;
            }
        }
        // A client can add entries but cannot remove the proxy's, so every entry has to say https.
        let protocols = entries(headers, FORWARDED_PROTO);
        let is_encrypted = !protocols.is_empty() && protocols.iter().all(|name| name.eq_ignore_ascii_case("https"));
        Ok(Connection { client, is_encrypted })
    }
}

/// The comma-separated entries of all headers with this name, in order.
fn entries(headers: &HeaderMap, name: &str) -> Vec<String> {
    let entries = headers.get_all(name).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    entries.map(|entry| String::from_utf8_lossy(entry).trim().to_owned()).collect()
}

/// Parses an address; some proxies add the client's port or brackets.
fn address(entry: &str) -> Option<IpAddr> {
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    bare.parse().ok().or_else(|| entry.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderName;

    fn client(peer: &str, sent: &[(&'static str, &str)]) -> Option<(String, bool)> {
        let proxies = TrustedProxies::new(&["10.0.0.0/24".into(), "fd00::1".into()]);
        let headers =
            sent.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
        let peer = Connection { client: peer.parse().unwrap(), is_encrypted: true };
        proxies.client_of(peer, &headers).ok().map(|found| (found.client.to_string(), found.is_encrypted))
    }

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
        let https = (FORWARDED_PROTO, "https");
        for (peer, forwarded_for, expected) in [
            ("10.0.0.1", "203.0.113.7", "203.0.113.7"),
            ("::ffff:10.0.0.1", "203.0.113.7:4711", "203.0.113.7"),
            ("fd00::1", "[2001:db8::7]:4711", "2001:db8::7"),
            ("10.0.0.1", "192.168.0.1, 203.0.113.7, 10.0.0.2", "203.0.113.7"),
            ("10.0.0.1", "nonsense, 203.0.113.7", "203.0.113.7"),
            ("10.0.0.1", "10.0.0.3,10.0.0.2", "10.0.0.3"),
            ("198.51.100.1", "10.0.0.3", "198.51.100.1"),
        ] {
            assert_eq!(client(peer, &[(FORWARDED_FOR, forwarded_for), https]), Some((expected.into(), true)));
        }
        let two_headers = [(FORWARDED_FOR, "192.168.0.1"), (FORWARDED_FOR, "203.0.113.7"), https];
        assert_eq!(client("10.0.0.1", &two_headers), Some(("203.0.113.7".into(), true)));
        assert_eq!(client("10.0.0.1", &[(FORWARDED_FOR, "unknown")]), None);
        assert_eq!(client("10.0.0.1", &[("forwarded", "for=192.168.0.1")]), Some(("10.0.0.1".into(), true)));
    }

    #[test]
    fn a_forwarded_request_is_encrypted_only_if_every_entry_says_so() {
        let from = (FORWARDED_FOR, "203.0.113.7");
        for (protocols, expected) in [("HTTPS", true), ("https, https", true), ("https, http", false), ("", false)] {
            assert_eq!(client("10.0.0.1", &[from, (FORWARDED_PROTO, protocols)]).unwrap().1, expected, "{protocols}");
        }
        assert!(
            !client("10.0.0.1", &[from]).unwrap().1,
            "TLS between the proxy and the store says nothing about the client"
        );
    }
}
