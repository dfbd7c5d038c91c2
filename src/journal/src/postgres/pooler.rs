//! Refuses a connection pooler that moves a client between server sessions, as PgBouncer's transaction pooling does.
//!
//! The journal sets its timeouts and durability for the session, prepares statements, and migrates under a session's lock.
use sqlx::{PgConnection, Row};
use std::collections::BTreeSet;

/// The order in which two connections query their server session. A pooler that reuses its last session gives both the
/// same one, and a pooler that rotates its sessions gives one connection two different ones.
const TURNS: [usize; 8] = [0, 0, 1, 1, 0, 1, 0, 0];

/// Whether each of two connections has a server session of its own.
pub(super) async fn keeps_sessions(connections: &mut [PgConnection; 2]) -> sqlx::Result<bool> {
    let mut sessions = [BTreeSet::new(), BTreeSet::new()];
    for turn in TURNS {
        // This statement is not prepared, because that would fail behind such a pooler with a less helpful error.
        let row = sqlx::raw_sql("SELECT pg_backend_pid()").fetch_one(&mut connections[turn]).await?;
        sessions[turn].insert(row.try_get::<i32, _>(0)?);
    }

    let [first, second] = sessions;
    Ok(first.len() == 1 && second.len() == 1 && first != second)
}
