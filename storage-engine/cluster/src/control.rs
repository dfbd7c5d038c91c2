//! The control plane of a node. It has its own thread, so that a busy node neither looks dead nor causes an election.
//!
//! - `gossip` exchanges the nodes' states, and `directories` finds out what the drive directories contain.
//! - `group` finds the node's store, and runs its part of the Raft group. `transport` carries that group's messages.
//! - `commands` and `pools` execute the operator's commands, and `audit` records them.
mod audit;
mod commands;
mod directories;
mod gossip;
mod group;
mod pools;
mod transport;

use crate::net::{self, HELLO_MAX, Plane, Purpose};
use crate::shared::Shared;
use directories::Directories;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use storage_core::listen::{Accepted, Acceptor, Activity, SlotLimits};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

/// The limits of control connections and of those that have not named their plane yet.
const LIMITS: SlotLimits = SlotLimits {
    connections_max: 256,
    per_address_max: usize::MAX,
    stall: Duration::from_secs(1),
    waits_when_full: true,
};

/// A connection for the data plane, which has not been authenticated yet.
pub type DataConnection = (std::net::TcpStream, SocketAddr);

/// Starts the control thread, which runs until `stop` is cancelled. The receiver completes when the thread has ended.
pub fn start(
    shared: Arc<Shared>,
    listener: std::net::TcpListener,
    data: mpsc::Sender<DataConnection>,
    stop: CancellationToken,
) -> io::Result<oneshot::Receiver<io::Result<()>>> {
    let run = async move {
        let listener = TcpListener::from_std(listener)?;
        let directories = Arc::new(Directories::new(shared.clone()));
        directories.survey().await;
        tokio::select! {
            () = accept(&shared, listener, data, &stop) => {}
            () = gossip::watch_all(&shared) => {}
            () = directories.keep_surveying() => {}
            () = directories.format_new_pools() => {}
            () = group::run(&shared, &directories) => {}
        }
        // Raft refers back to the shared state.
        shared.consensus.send_replace(None);
        Ok(())
    };
    let (finish, ended) = oneshot::channel();
    std::thread::Builder::new().name("cluster-control".into()).spawn(move || {
        let result = tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| {
            let result = runtime.block_on(Box::pin(run));
            // A thread may be blocked on a hung drive.
            runtime.shutdown_timeout(Duration::from_secs(1));
            result
        });
        drop(finish.send(result));
    })?;
    Ok(ended)
}

async fn accept(
    shared: &Arc<Shared>,
    listener: TcpListener,
    data: mpsc::Sender<DataConnection>,
    stop: &CancellationToken,
) {
    let mut acceptor = Acceptor::new("node", listener, LIMITS);
    while let Some(Accepted { stream, client, slot }) = acceptor.accept(stop).await {
        let Some(slot) = slot else { continue };
        let connection = Box::pin(serve(shared.clone(), stream, client, slot.activity(), data.clone()));
        acceptor.spawn(async move {
            if let Some(Err(error)) = slot.run(connection).await {
                tracing::debug!(%client, %error, "A connection to the node port has ended.");
            }
        });
    }
}

async fn serve(
    shared: Arc<Shared>,
    mut tcp: TcpStream,
    client: SocketAddr,
    activity: Arc<Activity>,
    data: mpsc::Sender<DataConnection>,
) -> io::Result<()> {
    match timeout(HELLO_MAX, tcp.read_u8()).await?? {
        plane if plane == Plane::Data as u8 => {
            return data.send((tcp.into_std()?, client)).await.map_err(io::Error::other);
        }
        plane if plane == Plane::Control as u8 => {}
        _ => return Err(io::Error::other("the client is not a node")),
    }
    let (mut socket, purpose) = net::accept(tcp, &shared.tls, shared.hello(shared.node)).await?;
    activity.clear_stall();
    match purpose {
        Purpose::State => gossip::publish(&shared, socket).await,
        Purpose::Raft(group) => transport::serve(&shared, group, socket).await,
        Purpose::Command(command) => net::send(&mut socket, &audit::execute(&shared, command, client).await).await,
        Purpose::Pools(command) => {
            net::send(&mut socket, &audit::execute_for_pools(&shared, command, client).await).await
        }
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}
