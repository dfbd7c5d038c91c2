//! Chooses free ports that are saved in a configuration file, and must therefore still be free after a restart.
//!
//! For port 0 the kernel chooses from its ephemeral range, where any outgoing connection can take the port while the site is
//! stopped. A chosen port is also reserved for a minute, so that sites that start at the same time do not choose
//! it again before its server listens.
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::time::Duration;
use storage_drive::entropy;
use tokio::net::TcpSocket;

/// The ports to choose from. They are below Linux's ephemeral ports, which begin at 32768, and Kubernetes' node ports, which
/// begin at 30000.
const PORTS: Range<u16> = 24_000..30_000;
/// The timeout for connecting within this machine, which is immediate unless a firewall drops the connection.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);

/// Listens on `port`, or on a random free port outside the ephemeral range if it is 0.
///
/// # Errors
/// The port is in use, or the address is not one of this machine.
pub fn bind(ip: IpAddr, port: u16) -> io::Result<TcpListener> {
    if port != 0 {
        return TcpListener::bind((ip, port));
    }
    let first = PORTS.start + u16::from_le_bytes(entropy::secret()) % (PORTS.end - PORTS.start);
    let mut attempts = (first..PORTS.end).chain(PORTS.start..first).map(|port| bind_unreserved((ip, port).into()));
    let is_in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
    attempts.find(|bound| !bound.as_ref().is_err_and(is_in_use)).unwrap_or_else(|| TcpListener::bind((ip, 0)))
}

/// Listens on a port that is not reserved, and reserves it.
///
/// The reservation is a closed connection in the state `TIME_WAIT`. It blocks the probe here, but not a server, because
/// servers set `SO_REUSEADDR`.
fn bind_unreserved(address: SocketAddr) -> io::Result<TcpListener> {
    let probe = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    probe.bind(address)?;
    // The probe stays bound until the listener is, so that no other process gets the port in between.
    probe.set_reuseaddr(true)?;
    let listener = TcpListener::bind(address)?;
    // The port is usable without a reservation, so a failure is ignored.
    if let Ok(_client) = TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
        listener.set_nonblocking(true)?;
        // The side that closes first enters `TIME_WAIT`.
        drop(listener.accept());
        listener.set_nonblocking(false)?;
    }
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chosen_port_is_not_ephemeral_and_a_given_port_is_not_replaced() {
        let ip = IpAddr::from([127, 0, 0, 1]);
        let listener = bind(ip, 0).unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(PORTS.contains(&port), "{port}");
        assert_eq!(bind(ip, port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[test]
    fn a_released_port_is_not_chosen_again_but_its_server_can_listen() {
        let address = bind([127, 0, 0, 1].into(), 0).unwrap().local_addr().unwrap();
        assert_eq!(bind_unreserved(address).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        bind(address.ip(), address.port()).unwrap();
    }
}
