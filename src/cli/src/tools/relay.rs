//! `isthmus tools relay`: passes TCP connections on to one address.
//!
//! A Kubernetes Service follows only the readiness of its pods, and the store's pods must stay ready on a standby. The chart
//! therefore puts these relays behind the Service `isthmus-s3-active`, with the health URL as their readiness probe.
//! Behind the Service `isthmus-s3-failover`, they choose among several sites instead.
use anyhow::Context;
use http_body_util::{BodyExt, Limited};
use hyper::Uri;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use isthmus_process::unverified_tls;
use isthmus_support::{exit, https, shutdown};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncWriteExt, BufReader, copy_buf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio::time::{sleep, timeout};

/// The maximum number of connections. Further ones wait in the kernel's queue, and the store closes idle ones.
const CONNECTIONS_MAX: usize = 2_048;
const BUFFER_BYTES: usize = 32 << 10;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long a connection may be silent before TCP checks that the other end still exists.
const KEEPALIVE: Duration = Duration::from_mins(1);
/// How long the relay continues after a signal, while the Service stops using it.
const LINGER: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    /// Accept connections on this address.
    #[arg(long, value_name = "IP:PORT")]
    listen: SocketAddr,
    /// Pass each connection on to this address.
    #[arg(long, value_name = "HOST:PORT")]
    to: String,
    /// Use this other site's S3 endpoint while its health URL passes and the earlier ones fail. Can be repeated.
    #[arg(long, value_name = "HOST:PORT")]
    or: Vec<String>,
    /// Request the health URLs with HTTPS.
    #[arg(long, requires = "or")]
    tls: bool,
}

/// Relays until the process gets a signal.
pub(crate) async fn run(args: Args) -> anyhow::Result<u8> {
    let stop = shutdown::on_signal().context("cannot install the signal handlers")?;
    let listener = TcpListener::bind(args.listen).await.with_context(|| format!("cannot listen on {}", args.listen))?;
    let chosen = watch::Sender::new(args.to.clone());
    if !args.or.is_empty() {
        let scheme = if args.tls { "https" } else { "http" };
        let mut sites = Vec::new();
        for site in [args.to].into_iter().chain(args.or) {
            let url = format!("{scheme}://{site}/_isthmus/health/write").parse::<Uri>().ok();
            let url = url.filter(|url| url.port().is_some() && !site.contains('/'));
            sites.push((url.with_context(|| format!("invalid address {site:?}: expected HOST:PORT"))?, site));
        }
        tokio::spawn(choose(sites, chosen.clone()));
    }
    tokio::spawn(accept(listener, chosen));
    stop.cancelled().await;
    sleep(LINGER).await;
    Ok(exit::OK)
}

/// Keeps choosing the first site whose health URL passes, or else the first of all, which may still serve reads.
async fn choose(sites: Vec<(Uri, String)>, chosen: watch::Sender<String>) {
    // A probe carries no secret, and accepts any certificate. Each client verifies the site itself, through the relay.
    let client = Client::builder(TokioExecutor::new()).build::<_, String>(https::connector_with(unverified_tls(None)));
    loop {
        let mut best = &sites[0].1;
        for (url, site) in &sites {
            let probe = async {
                let (head, body) = client.get(url.clone()).await.ok()?.into_parts();
                Limited::new(body, BUFFER_BYTES).collect().await.ok().map(|_| head.status.is_success())
            };
            if timeout(PROBE_TIMEOUT, probe).await == Ok(Some(true)) {
                best = site;
                break;
            }
        }
        if chosen.send_if_modified(|site| std::mem::replace(site, best.clone()) != *best) {
            eprintln!("isthmus: relaying to {best}");
        }
        sleep(PROBE_PAUSE).await;
    }
}

async fn accept(listener: TcpListener, chosen: watch::Sender<String>) {
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    while let Ok(place) = places.clone().acquire_owned().await {
        let Ok((client, _)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let mut chosen = chosen.subscribe();
        let to = chosen.borrow_and_update().clone();
        tokio::spawn(async move {
            match timeout(CONNECT_TIMEOUT, TcpStream::connect(&to)).await.unwrap_or_else(|late| Err(late.into())) {
                // Both ends see it if their connection breaks. A client that stayed at the former site would read stale data.
                Ok(server) => tokio::select! {
                    _ = relay(client, server) => {}
                    _ = chosen.changed() => {}
                },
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
