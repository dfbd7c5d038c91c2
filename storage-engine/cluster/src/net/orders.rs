//! Connections for [`Purpose::Orders`](super::Purpose::Orders), which carry one exchange after another.
//!
//! The caller begins each exchange with a [`Subject`], which the other node acknowledges before anything has an effect. A
//! connection that has died while it was idle can thus be replaced unnoticed. Either side cancels an exchange by closing.
use super::{Socket, receive, send};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::time::Duration;
use storage_s3::direct::AllowanceRequest;
use tokio::time::{Instant, timeout};

/// How long the caller keeps an unused connection. The other node closes it only after twice that time.
const IDLE_MAX: Duration = Duration::from_secs(30);
/// The most unused connections that a node keeps to all others together.
const IDLE_CONNECTIONS_MAX: usize = 128;
/// How long an unused connection may take to prove that it is alive, as when a firewall has forgotten it.
const REVIVE_MAX: Duration = Duration::from_secs(2);

/// The subject of an exchange: a direct transfer, or a request for bandwidth.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The primary orders the transfer of the body of the forwarded request with this ticket.
    Transfer {
        ticket: u64,
        /// The user and the bucket of the request, if a bandwidth limit applies to it.
        limited: Option<[Option<String>; 2]>,
    },
    /// A node asks the primary whether a limited transfer may continue.
    Allowance(AllowanceRequest),
}

/// The connections that wait for their next exchange, oldest first.
#[derive(Default)]
pub struct IdleConnections(Mutex<VecDeque<(Instant, usize, Socket)>>);

impl IdleConnections {
    /// Keeps a connection to `node` whose exchange is complete.
    pub fn keep(&self, node: usize, socket: Socket) {
        let mut idle = self.0.lock();
        if idle.len() >= IDLE_CONNECTIONS_MAX {
            idle.pop_front();
        }
        idle.push_back((Instant::now(), node, socket));
    }

    /// Begins an exchange on an unused connection to `node`. Returns `None` if a new connection is needed.
    pub async fn reuse(&self, node: usize, subject: &Subject) -> Option<Socket> {
        let mut socket = self.take(node)?;
        if let Ok(Ok(())) = timeout(REVIVE_MAX, begin(&mut socket, subject)).await {
            return Some(socket);
        }

        // The others have been unused for longer, and each would cost the same wait.
        self.0.lock().retain(|(_, to, _)| *to != node);
        None
    }

    /// Takes the most recently used connection, so that those which a burst has left behind expire.
    fn take(&self, node: usize) -> Option<Socket> {
        let mut idle = self.0.lock();
        idle.retain(|(since, ..)| since.elapsed() < IDLE_MAX);
        let newest = idle.iter().rposition(|(_, to, _)| *to == node)?;
        idle.remove(newest).map(|(.., socket)| socket)
    }
}

/// Begins an exchange, and waits until the other node has acknowledged it.
pub async fn begin(socket: &mut Socket, subject: &Subject) -> io::Result<()> {
    send(socket, subject).await?;
    receive(socket).await
}

/// Waits for the caller's next exchange, and acknowledges it.
pub async fn next_subject(socket: &mut Socket) -> io::Result<Subject> {
    let subject = timeout(2 * IDLE_MAX, receive(socket)).await??;
    send(socket, &()).await?;
    Ok(subject)
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_s3::direct::Allowance;

    const SUBJECT: Subject = Subject::Transfer { ticket: 7, limited: None };

    /// Adds an unused connection to `node`, and returns its other end.
    fn connection(idle: &IdleConnections, node: usize) -> Socket {
        let (near, far) = tokio::io::duplex(1 << 10);
        idle.keep(node, Box::new(near));
        Box::new(far)
    }

    fn rewritten<T: Serialize + serde::de::DeserializeOwned>(json: &str) -> String {
        serde_json::to_string(&serde_json::from_str::<T>(json).unwrap()).unwrap()
    }

    #[test]
    fn the_messages_have_their_golden_encoding() {
        for subject in [
            r#"{"transfer":{"ticket":7,"limited":null}}"#,
            r#"{"transfer":{"ticket":7,"limited":["ann",null]}}"#,
            r#"{"allowance":{"subjects":[null,"logs"],"needed_bytes":65536,"wanted_bytes":1048576}}"#,
        ] {
            assert_eq!(rewritten::<Subject>(subject), subject);
        }
        let allowance = r#"{"bytes":65536,"wait":{"secs":1,"nanos":500}}"#;
        assert_eq!(rewritten::<Allowance>(allowance), allowance);
        assert_eq!(rewritten::<crate::net::Purpose>(r#""orders""#), r#""orders""#);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_reused_only_for_its_node_and_until_it_expires() {
        let idle = IdleConnections::default();
        let (_expiring, mut far) = (connection(&idle, 1), connection(&idle, 1));
        assert!(idle.reuse(2, &SUBJECT).await.is_none());
        let (reused, subject) = tokio::join!(idle.reuse(1, &SUBJECT), next_subject(&mut far));
        assert!(reused.is_some() && matches!(subject, Ok(Subject::Transfer { ticket: 7, .. })));

        tokio::time::advance(IDLE_MAX).await;
        assert!(idle.take(1).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_to_a_node_cost_one_wait() {
        let (idle, begun) = (IdleConnections::default(), Instant::now());
        let _silent = [1, 1, 2].map(|node| connection(&idle, node));
        assert!(idle.reuse(1, &SUBJECT).await.is_none() && idle.reuse(1, &SUBJECT).await.is_none());
        assert_eq!(begun.elapsed().as_secs(), REVIVE_MAX.as_secs());
        assert!(idle.take(2).is_some());
    }
}
