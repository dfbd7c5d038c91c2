//! Turns the addresses that an operator types into a member list, and finds this machine in it without using the network.
use crate::setup::{address, drives};
use anyhow::{Error, bail, ensure};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use storage_cluster::{Member, NODES_MIN, Topology};

/// The port for traffic between nodes, if an address has none.
const PORT: u16 = 9002;

/// Parses addresses of the form `HOST[:PORT]`, which may contain ranges. The members are named `node1`, `node2` and so on, so
/// that a name outlives its machine.
///
/// # Errors
/// An address is invalid or appears twice, or there are too few or too many.
pub fn parse(patterns: &[String]) -> anyhow::Result<Vec<Member>> {
    let mut members = Vec::new();
    for pattern in patterns.iter().flat_map(|list| list.split_whitespace()) {
        ensure!(pattern.parse::<u32>().is_err(), "expected the addresses of at least {NODES_MIN} nodes, not {pattern}");
        for typed in drives::expand(pattern).map_err(Error::msg)? {
            let address = match typed.trim_matches(['[', ']']).parse() {
                Ok(ip) => SocketAddr::new(ip, PORT).to_string(),
                Err(_) if typed.contains(':') => typed,
                Err(_) => format!("{typed}:{PORT}"),
            };
            members.push(Member { name: format!("node{}", members.len() + 1), address });
        }
    }
    check(&members, 1, None)?;
    let is_local = |member: &Member| ip(member).is_some_and(|ip| ip.is_loopback());
    for member in &members {
        let is_unreachable = is_local(member) && !members.iter().all(is_local);
        if is_unreachable || ip(member).is_some_and(|ip| ip.is_unspecified()) {
            bail!("the other nodes cannot reach {}; use the machine's host name or IP address", member.address);
        }
    }
    Ok(members)
}

/// Checks that the members can form a store.
///
/// # Errors
/// The member list or the layout is invalid.
pub fn check(members: &[Member], drives_per_node: usize, parity: Option<u8>) -> anyhow::Result<()> {
    Topology::new(members, drives_per_node, parity, &[])?;
    Ok(())
}

/// Returns the host name or IP address of a member.
pub fn host(member: &Member) -> &str {
    member.address.rsplit_once(':').map_or("", |(host, _)| host).trim_matches(['[', ']'])
}

fn ip(member: &Member) -> Option<IpAddr> {
    if host(member) == "localhost" { Some(Ipv4Addr::LOCALHOST.into()) } else { host(member).parse().ok() }
}

/// Returns the address on which a member accepts the other nodes.
pub fn listen_address(member: &Member) -> SocketAddr {
    let port = member.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(PORT);
    match ip(member) {
        Some(ip) if ip.is_loopback() => (ip, port).into(),
        Some(IpAddr::V6(_)) => (Ipv6Addr::UNSPECIFIED, port).into(),
        _ => (Ipv4Addr::UNSPECIFIED, port).into(),
    }
}

/// Returns the IP address on which a new member can listen for clients, given that the member `known` listens on `known_ip`.
pub fn client_ip(new: &Member, known: &Member, known_ip: IpAddr) -> IpAddr {
    let follows_member_list = ip(known) == Some(known_ip);
    let is_on_any_machine = known_ip.is_unspecified() || known_ip.is_loopback();
    match ip(new) {
        Some(own) if follows_member_list => own,
        _ if is_on_any_machine || is_here(new) => known_ip,
        // The member's address may be a name, or one that a router translates.
        _ => listen_address(new).ip(),
    }
}

/// Whether a member's address is one of this machine's IP addresses, or its host name with or without a domain.
pub fn is_here(member: &Member) -> bool {
    if let Some(ip) = ip(member) {
        return UdpSocket::bind((ip, 0)).is_ok();
    }
    let listed = host(member).to_ascii_lowercase();
    let is_short_for = |short: &str, long: &str| long.split('.').next() == Some(short);
    address::hostname().is_some_and(|own| own == listed || is_short_for(&own, &listed) || is_short_for(&listed, &own))
}

/// Returns the position of the member called `name`, or else of the only member on this machine.
///
/// # Errors
/// The name is not in the list, or this machine's address belongs to another member.
pub fn position(members: &[Member], name: Option<&str>) -> anyhow::Result<usize> {
    let listed: Vec<String> = members.iter().map(|member| format!("{} at {}", member.name, member.address)).collect();
    let all = listed.join(", ");
    let here: Vec<usize> = (0..members.len()).filter(|index| is_here(&members[*index])).collect();
    let Some(name) = name else {
        return match here[..] {
            [only] => Ok(only),
            [] => bail!("this machine is not in the member list ({all}); if it is, name it with --node"),
            _ => bail!("several members are on this machine ({all}); choose one with --node"),
        };
    };
    let Some(named) = members.iter().position(|member| member.name == name) else {
        bail!("--node {name} is not in the member list ({all})");
    };
    match here.first() {
        Some(other) if !here.contains(&named) => bail!("this machine is {}, not {}", listed[*other], listed[named]),
        _ => Ok(named),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_is_never_told_to_listen_on_the_address_of_another() {
        let member = |host: &str| Member { name: "node".into(), address: format!("{host}:{PORT}") };
        for (known, known_ip, new, expected) in [
            ("127.0.0.1", "127.0.0.1", "127.0.0.2", "127.0.0.2"),
            ("203.0.113.1", "203.0.113.1", "203.0.113.2", "203.0.113.2"),
            ("203.0.113.1", "0.0.0.0", "203.0.113.2", "0.0.0.0"),
            ("203.0.113.1", "127.0.0.1", "203.0.113.2", "127.0.0.1"),
            ("203.0.113.1", "198.51.100.1", "203.0.113.2", "0.0.0.0"),
            ("host1.invalid", "203.0.113.1", "host2.invalid", "0.0.0.0"),
        ] {
            let chosen = client_ip(&member(new), &member(known), known_ip.parse().unwrap());
            assert_eq!(chosen.to_string(), expected, "{new} beside {known}, which listens on {known_ip}");
        }
    }
}
