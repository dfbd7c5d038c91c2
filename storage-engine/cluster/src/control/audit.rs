//! Audits the commands that an operator sends to the node port.
use super::commands;
use crate::admin::{Answer, Command};
use crate::shared::Shared;
use std::net::SocketAddr;
use storage_engine::object::audit::AuditEntry;
use storage_engine::percent::encode_component;

/// Runs a command, and writes its audit line unless it only reads.
pub async fn execute(shared: &Shared, command: Command, client: SocketAddr) -> Answer {
    let (operation, node) = match &command {
        Command::Status => return commands::execute(shared, command).await,
        Command::MovePrimary { to } => ("MovePrimary", to.as_deref()),
        Command::Recover => ("RecoverNodes", None),
    };
    let mut entry = AuditEntry::new(&format!("node port from {}", client.ip()), operation, shared.clock.now_millis());
    entry.target = node.map(|node| format!("node={}", encode_component(node))).unwrap_or_default();
    let answer = commands::execute(shared, command).await;
    if !matches!(answer, Answer::Done(_)) {
        (entry.status, entry.error) = (503, "Unavailable".into());
    }
    let objects = shared.objects.clone();
    // The control thread sends the heartbeats, so it must not block on a disk.
    tokio::task::spawn_blocking(move || objects.audit(&entry));
    answer
}
