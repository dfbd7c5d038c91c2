//! `isthmus tools relay`: passes TCP connections on to one address.
//!
//! A Kubernetes Service follows only the readiness of its pods, and the store's pods must stay ready on a standby. The chart
//! therefore puts these relays behind the Service `isthmus-s3-active`, with the health URL as their readiness probe.
use anyhow::Context;
use isthmus_support::{exit, shutdown};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader, copy_buf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

/// Further connections wait in the kernel's queue. The store closes idle ones.
const CONNECTIONS_MAX: usize = 2_048;
const BUFFER_BYTES: usize = 32 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection may be silent before TCP checks that the other end still exists.
const KEEPALIVE: Duration = Duration::from_secs(60);
/// How long the relay continues after a signal, while the Service stops using it.
const LINGER: Duration = Duration::from_secs(5);

#[derive(clap::Args, Debug)]
pub(super) struct Args {
    /// Accept connections on this address.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// Pass each connection on to this address.
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
}

/// Relays until the process gets a signal.
pub(super) async fn run(args: Args) -> anyhow::Result<u8> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers")?;
    let listener = TcpListener::bind(args.listen).await.with_context(|| format!("cannot listen on {}", args.listen))?;
    tokio::spawn(accept(listener, args.to));
    stop.cancelled().await;
    sleep(LINGER).await;
    Ok(exit::OK)
}

async fn accept(listener: TcpListener, to: String) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = places.clone().acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let to = to.clone();
        tokio::spawn(async move {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(&to)).await.unwrap_or_else(|late| Err(late.into())) {
                // Both ends see it if their connection breaks.
                Ok(server) => _ = relay(client, server).await,
                Err(error) => eprintln!("isthmus: cannot connect to {to}: {error}"),
            }
            drop(place);
        });
    }
}

/// Copies in both directions until the server has finished. It may answer a request without reading all of it.
async fn relay(mut client: TcpStream, mut server: TcpStream) -> io::Result<u64> {
    for stream in [&client, &server] {
        stream.set_nodelay(true)?;
        socket2::SockRef::from(stream).set_tcp_keepalive(&socket2::TcpKeepalive::new().with_time(KEEPALIVE))?;
    }
    let (from_client, mut to_client) = client.split();
    let (from_server, mut to_server) = server.split();
    let mut from_server = BufReader::with_capacity(BUFFER_BYTES, from_server);
    let requests = async {
        _ = copy_buf(&mut BufReader::with_capacity(BUFFER_BYTES, from_client), &mut to_server).await;
        _ = to_server.shutdown().await;
        std::future::pending::<io::Result<u64>>().await
    };
    tokio::select! {
        never = requests => never,
        copied = copy_buf(&mut from_server, &mut to_client) => copied,
    }
}
