//! Moves the role of the deciding site for conditional writes.
use crate::Replicator;
use crate::error::AdminError;
use isthmus_report::guarantee::{MovedRole, RoleMove};
use serde::Deserialize;

/// The arguments of a command that moves the role of the deciding site.
#[derive(Debug, Deserialize)]
pub struct MoveQuery {
    peer: String,
    rule: Option<String>,
    how: RoleMove,
}

pub async fn move_roles(replicator: &Replicator, query: MoveQuery) -> Result<Vec<MovedRole>, AdminError> {
    replicator.coordination.move_roles(&query.peer, query.rule.as_deref(), query.how).await
}
