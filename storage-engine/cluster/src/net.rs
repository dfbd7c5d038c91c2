//! Connections between nodes. Each one begins with a byte that selects its [`Plane`], a mutual TLS handshake and a [`Hello`].
//!
//! A node is recognised by the URI in its certificate, which all nodes of a store share. Host names are not checked, so nodes
//! can move to other addresses.
mod agreement;
pub mod orders;
mod quality;
mod resolver;
mod tls;

pub use agreement::Agreement;
pub use quality::{LinkQuality, Sign};
pub use resolver::Resolver;
pub use tls::NodeTls;

use crate::PoolSettings;
use crate::state::GroupId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;
use storage_core::listen::Stream;
use storage_core::release;
use storage_object::pools::{PoolId, SetId};
use storage_s3::ArchivedFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The versions of the node protocol that this release speaks. A release that changes the protocol must still speak the
/// newest version of the release before it.
pub const PROTOCOLS: Protocols = Protocols { oldest: 2, newest: 2 };
/// How long it may take to connect. A short limit finds a node soon after a partition has ended.
const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long the handshake and the hello may take.
pub const HELLO_MAX: Duration = Duration::from_secs(10);
/// The largest JSON message. It can hold the record of an object with 10,000 parts.
const MESSAGE_BYTES_MAX: u32 = 16 << 20;

pub type Socket = Box<dyn Stream>;

/// A range of protocol versions. Two nodes use the newest one that both speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Protocols {
    pub oldest: u32,
    pub newest: u32,
}

/// The thread that serves a connection. Elections have their own, so that they do not wait behind requests.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Plane {
    Control = b'C',
    Data = b'D',
}

/// A command for any node of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    /// Report on the nodes.
    Status,
    /// Make the named node the primary, or without a name any other node, and wait until it is.
    MovePrimary { to: Option<String> },
    /// Found a new Raft group after a majority has lost its state, and wait for a primary.
    Recover,
}

/// A command about the pools of a store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PoolCommand {
    /// Add a pool to this node's configuration, and apply it without a restart.
    Add(PoolSettings),
    /// Like `Add`, for a pool of further drives of existing nodes. `directories` are the absolute paths of this node's drives in
    /// it, if it has any. Unless it is confirmed, only check that this is possible.
    AddDrives { pool: PoolSettings, directories: Vec<PathBuf>, is_confirmed: bool },
    /// Delete a pool that was removed, or never attached, from this node's configuration.
    Forget(PoolId),
    /// Give up pools that cannot be read, and wait for a primary. Unless it is confirmed, only check that this is possible.
    Abandon { pools: Vec<PoolId>, is_confirmed: bool },
}

/// What a connection is for.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Purpose {
    /// The node sends its state whenever it changes, and as a heartbeat.
    State,
    Raft(GroupId),
    Command(Command),
    Pools(PoolCommand),
    /// Whatever the replicators of two nodes have to exchange.
    Replicator,
    /// The node's drives in the first set of pool 1.
    Drives,
    /// The node's drives in any other set.
    SetDrives(SetId),
    /// Forwarded S3 requests, as HTTP/1.1.
    S3,
    /// A replicator's connection to the private API, with its own TLS inside.
    Api,
    /// The bytes of an audit file for the audit bucket.
    Audit(ArchivedFile),
    /// The primary's order to transfer the body of the forwarded request with this ticket. A primary on 0.4.0 still sends it
    /// if the request arrives before the forwarding node's first heartbeat.
    Transfer(u64),
    /// Any number of [`orders`], one after another.
    Orders,
}

impl Purpose {
    fn plane(&self) -> Plane {
        let is_control = matches!(self, Purpose::State | Purpose::Raft(_) | Purpose::Command(_) | Purpose::Pools(_));
        if is_control { Plane::Control } else { Plane::Data }
    }

    fn carries_shards(&self) -> bool {
        matches!(self, Purpose::Drives | Purpose::SetDrives(_))
    }
}

/// The first message of each side.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Hello {
    pub protocols: Protocols,
    pub release: String,
    /// The settings that both nodes must agree on, or `None` if an operator's command has opened the connection.
    pub agreement: Option<Agreement>,
    /// The purpose of the connection, or `None` in the reply.
    pub purpose: Option<Purpose>,
}

impl Hello {
    /// Returns why this side cannot work with the node that sent `other`.
    pub fn mismatch(&self, other: &Hello) -> Option<String> {
        if let Err(old) = release::check(&other.release) {
            return Some(old.to_string());
        }
        if self.protocols.oldest > other.protocols.newest || other.protocols.oldest > self.protocols.newest {
            let (its, own) = (&other.release, &self.release);
            return Some(format!("its release {its} is too far from release {own}; upgrade one release at a time"));
        }
        self.agreement.as_ref()?.mismatch(other.agreement.as_ref()?)
    }
}

/// Returns the error for a node that answers, but must not be used.
pub fn refusal(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Connects to a node. An error of the kind `InvalidData` means that the node answers, but does not match.
pub async fn connect(
    addresses: &[SocketAddr],
    tls: &NodeTls,
    mut hello: Hello,
    purpose: Purpose,
) -> io::Result<Socket> {
    let silent = |_| io::Error::new(io::ErrorKind::TimedOut, "it does not answer");
    let mut tcp = timeout(CONNECT_MAX, TcpStream::connect(addresses)).await.map_err(silent)??;
    tcp.set_nodelay(true)?;
    let greet = async {
        tcp.write_u8(purpose.plane() as u8).await?;
        let mut socket = tls.connect(tcp).await?;
        if purpose.carries_shards() {
            let (transport, session) = socket.get_mut();
            tls::enlarge_buffers(transport, session);
        }
        hello.purpose = Some(purpose);
        send(&mut socket, &hello).await?;
        match hello.mismatch(&receive(&mut socket).await?) {
            Some(why) => Err(refusal(why)),
            None => Ok(Box::new(socket) as Socket),
        }
    };
    timeout(HELLO_MAX, greet).await.map_err(silent)?
}

/// Authenticates a connection whose first byte has been read, and returns its purpose.
pub async fn accept(tcp: TcpStream, tls: &NodeTls, own: Hello) -> io::Result<(Socket, Purpose)> {
    let greet = async {
        let mut socket = tls.accept(tcp).await?;
        // The caller learns of a mismatch from this message, even if its own cannot be read here.
        send(&mut socket, &own).await?;
        let hello: Hello = receive(&mut socket).await?;
        if hello.purpose.as_ref().is_some_and(Purpose::carries_shards) {
            let (transport, session) = socket.get_mut();
            tls::enlarge_buffers(transport, session);
        }
        match (own.mismatch(&hello), hello.purpose) {
            (None, Some(purpose)) => Ok((Box::new(socket) as Socket, purpose)),
            (why, _) => Err(refusal(why.unwrap_or_else(|| "its hello has no purpose".into()))),
        }
    };
    timeout(HELLO_MAX, greet).await?
}

pub async fn send(socket: &mut dyn Stream, message: &impl Serialize) -> io::Result<()> {
    send_bytes(socket, &serde_json::to_vec(message)?).await
}

pub async fn receive<T: DeserializeOwned>(socket: &mut dyn Stream) -> io::Result<T> {
    Ok(serde_json::from_slice(&receive_bytes(socket).await?)?)
}

/// Sends a message with its length.
pub async fn send_bytes(socket: &mut dyn Stream, message: &[u8]) -> io::Result<()> {
    socket.write_all(&[&(message.len() as u32).to_be_bytes(), message].concat()).await?;
    socket.flush().await
}

pub async fn receive_bytes(socket: &mut dyn Stream) -> io::Result<Vec<u8>> {
    let length = socket.read_u32().await.map_err(|error| match error.kind() {
        io::ErrorKind::UnexpectedEof => io::Error::new(error.kind(), "the connection has closed"),
        _ => error,
    })?;
    if length > MESSAGE_BYTES_MAX {
        return Err(refusal(format!("it sent a message of {length} bytes, which exceeds the limit")));
    }
    let mut message = vec![0; length as usize];
    socket.read_exact(&mut message).await?;
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_on_0_3_0_is_refused_and_refuses_this_one() {
        let own = Hello { protocols: PROTOCOLS, release: release::name().into(), agreement: None, purpose: None };
        let hello = |json: &str| serde_json::from_str::<Hello>(json).unwrap();
        let old = hello(r#"{"protocols":{"oldest":1,"newest":1},"release":"0.3.0+a5ebdd65"}"#);
        let supported = hello(r#"{"protocols":{"oldest":1,"newest":2},"release":"0.4.0+f4218507"}"#);

        let refusal = own.mismatch(&old).unwrap();
        assert!(refusal.contains("release 0.3.0") && refusal.ends_with("upgrade it to 0.4.0 first"), "{refusal}");
        assert!(old.mismatch(&own).unwrap().ends_with("upgrade one release at a time"));
        assert_eq!((own.mismatch(&supported), supported.mismatch(&own)), (None, None));
    }
}
