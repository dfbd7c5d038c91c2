//! Binds listening sockets. The address `[::]` stands for all addresses of both IP versions.
use rustix::io::Errno;
use socket2::SockRef;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use tokio::net::{TcpListener, TcpSocket};

/// The length of the listen queue.
const BACKLOG: u32 = 1024;

/// Binds a listener. `[::]` also accepts IPv4 clients, and falls back to `0.0.0.0` if the kernel has no IPv6.
///
/// # Errors
/// The address is in use or not local. The message calls the listener `what`.
pub async fn bind(what: &str, address: SocketAddr) -> io::Result<TcpListener> {
    let bound = if address.ip() == Ipv6Addr::UNSPECIFIED {
        bind_all(TcpSocket::new_v6(), address).await
    } else {
        TcpListener::bind(address).await
    };
    bound.map_err(|error| io::Error::new(error.kind(), format!("cannot bind {what} to {address}: {error}")))
}

/// Binds `[::]`, given the result of opening an IPv6 socket.
async fn bind_all(socket: io::Result<TcpSocket>, address: SocketAddr) -> io::Result<TcpListener> {
    let dual_stack = socket.and_then(|socket| {
        SockRef::from(&socket).set_only_v6(false)?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    });
    match dual_stack {
        Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL)) => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpStream;

    const ALL: (Ipv6Addr, u16) = (Ipv6Addr::UNSPECIFIED, 0);

    #[tokio::test]
    async fn the_unspecified_address_accepts_both_ip_versions_and_reports_a_port_in_use() {
        let listener = bind("S3", ALL.into()).await.unwrap();
        let address = listener.local_addr().unwrap();
        TcpStream::connect((Ipv4Addr::LOCALHOST, address.port())).await.unwrap();
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            TcpStream::connect((Ipv6Addr::LOCALHOST, address.port())).await.unwrap();
        }
        assert_eq!(bind("S3", address).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }

    #[tokio::test]
    async fn a_kernel_without_ipv6_gets_an_ipv4_listener() {
        let listener = bind_all(Err(Errno::AFNOSUPPORT.into()), ALL.into()).await.unwrap();
        assert_eq!(listener.local_addr().unwrap().ip(), Ipv4Addr::UNSPECIFIED);
    }
}
