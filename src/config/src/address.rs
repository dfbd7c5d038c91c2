//! Parses listen addresses in the short forms that users type, such as `:9000`, and the URLs of endpoints.
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// Parses a listen address: `9000`, `:9000`, `127.0.0.1`, `localhost:9000` or `[::1]:9000`. The host defaults to all
/// interfaces, and the port to `port`.
///
/// # Errors
/// The text has none of these forms.
pub fn listen(text: &str, port: u16) -> Result<SocketAddr, String> {
    let every = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    let typed = text.trim().replace("localhost", "127.0.0.1");
    let (host, tail) = typed.rsplit_once(':').unwrap_or(("", &typed));
    let found = typed.parse().ok().or_else(|| {
        let ip = typed.trim_matches(['[', ']']).parse().ok().map(|ip| SocketAddr::new(ip, port));
        ip.or_else(|| tail.parse().ok().filter(|_| host.is_empty()).map(|port| SocketAddr::new(every, port)))
    });
    found.ok_or_else(|| format!("invalid listen address `{text}`: expected a form such as :9000 or 127.0.0.1:9000"))
}

/// Returns a URL in lower case and without a trailing slash, if it has only an HTTP scheme, a host and perhaps a port.
pub fn origin(typed: &str) -> Option<String> {
    let url = typed.trim().trim_end_matches('/').to_ascii_lowercase();
    let authority = url.strip_prefix("http://").or(url.strip_prefix("https://"))?;
    let uri = url.parse::<hyper::Uri>().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    let port = uri.port().map(|port| format!(":{port}")).unwrap_or_default();
    (authority == format!("{host}{port}")).then_some(url)
}

/// Returns the address at which this machine reaches one of its own listeners.
pub fn near(address: SocketAddr) -> SocketAddr {
    match (address.ip().is_unspecified(), address.is_ipv6()) {
        (false, _) => address,
        (true, false) => ([127, 0, 0, 1], address.port()).into(),
        (true, true) => ([0, 0, 0, 0, 0, 0, 0, 1], address.port()).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_people_type_them() {
        for (typed, meant) in [
            ("9100", "0.0.0.0:9100"),
            (":9100", "0.0.0.0:9100"),
            ("127.0.0.1", "127.0.0.1:9000"),
            ("localhost:9100", "127.0.0.1:9100"),
            ("localhost", "127.0.0.1:9000"),
            (" 10.0.0.4:80 ", "10.0.0.4:80"),
            ("::1", "[::1]:9000"),
            ("[::]:9100", "[::]:9100"),
        ] {
            assert_eq!(listen(typed, 9000).unwrap().to_string(), meant, "{typed}");
        }
        for typed in ["", ":", "http://127.0.0.1:9000", "example.org:9000", "70000", ":-1", "1.2.3:4"] {
            assert!(listen(typed, 9000).unwrap_err().contains(":9000"), "{typed}");
        }
    }
}
