//! Audits the commands that an operator sends to the node port.
use super::{commands, pools};
use crate::admin::{Answer, Command, PoolCommand};
use crate::shared::Shared;
use std::net::SocketAddr;
use storage_core::percent::encode_component;
use storage_object::audit::AuditEntry;

/// Runs a command, and writes its audit line unless it only reads.
pub async fn execute(shared: &Shared, command: Command, client: SocketAddr) -> Answer {
    let (operation, node) = match &command {
        Command::Status => return commands::execute(shared, command).await,
        Command::MovePrimary { to } => ("MovePrimary", to.as_deref()),
        Command::Recover => ("RecoverNodes", None),
    };
    let target = node.map(|node| format!("node={}", encode_component(node))).unwrap_or_default();
    audited(shared, client, operation, target, commands::execute(shared, command)).await
}

/// Runs a command about pools like [`execute`].
pub async fn execute_for_pools(shared: &Shared, command: PoolCommand, client: SocketAddr) -> Answer {
    let (operation, ids) = match &command {
        PoolCommand::Abandon { is_confirmed: false, .. } | PoolCommand::AddDrives { is_confirmed: false, .. } => {
            return pools::execute(shared, command).await;
        }
        PoolCommand::Abandon { pools, .. } => ("AbandonPool", pools.clone()),
        PoolCommand::Add(pool) | PoolCommand::AddDrives { pool, .. } => ("AddPool", vec![pool.id]),
        PoolCommand::Forget(id) => ("ForgetPool", vec![*id]),
    };
    let target = Vec::from_iter(ids.iter().map(|id| format!("id={id}"))).join("&");
    audited(shared, client, operation, target, pools::execute(shared, command)).await
}

async fn audited(
    shared: &Shared,
    client: SocketAddr,
    operation: &str,
    target: String,
    command: impl Future<Output = Answer>,
) -> Answer {
    let mut entry = AuditEntry::new(&format!("node port from {}", client.ip()), operation, shared.clock.now_millis());
    entry.target = target;
    let answer = command.await;
    if !matches!(answer, Answer::Done(_)) {
        (entry.status, entry.error) = (503, "Unavailable".into());
    }
    let objects = shared.objects.clone();
    // The control thread sends the heartbeats, so it must not block on a disk.
    tokio::task::spawn_blocking(move || objects.audit.write_entry(&entry));
    answer
}
