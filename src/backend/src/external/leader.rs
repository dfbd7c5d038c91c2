//! Elects the replicator that keeps the failover roles and the exchanges of site replication in its memory.
//!
//! With a shared journal, the leader holds a lease, and the others pass their calls to it as notes of a catalog. A call names
//! its leader's term, so no other executes it. A new leader starts from the journal, like a restarted store.
use super::{CALLS_CATALOG, ExternalStore, problem::journal_failed, roles::InJournal, write::sharing};
use crate::Error;
use futures::{FutureExt, StreamExt, future, stream::FuturesUnordered};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeSet, mem::replace, sync::Arc, time::Duration};
use storage_core::shared_buckets;
use storage_drive::entropy;
use storage_object::site_roles::{self, Event, FailoverRoles, Request, Request::Step, RoleStorage};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// The name of the lease, and of the note with the ID of its holder's term.
pub(super) const TERM: &str = "leader";
/// The duration of the leader's lease: how long a dead leader blocks the other replicators. A reply is kept for the same time.
const LEASE: Duration = Duration::from_secs(5);
const RENEWAL: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(40);
/// The time limit for a call to the leader. It is longer than any call waits there.
const CALL_MAX: Duration = Duration::from_secs(70);

#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Buckets(shared_buckets::Request),
    Roles(Request),
    Amend(site_roles::Amendment),
    Admit(String),
    IsActiveMember,
}

/// The leader's reply, which replaces the call in its catalog note.
#[derive(Serialize, Deserialize)]
enum Reply {
    Done { value: Value, listed_millis: Option<u64> },
    Refused(String),
    Failed(String),
}

/// Executes a call at the leader, and waits for an election if necessary.
pub(super) async fn ask<T: DeserializeOwned>(store: &ExternalStore, call: Call) -> Result<T, Error> {
    let value = timeout(CALL_MAX, route(store, call).boxed()).await.map_err(|_| no_leader())??;
    serde_json::from_value(value).map_err(|error| Error::Corrupt(format!("the leading replicator's reply: {error}")))
}

pub(super) fn no_leader() -> Error {
    Error::Unavailable("the site's replicators are electing a leader; if this lasts, check the journal".into())
}

async fn execute(store: &ExternalStore, roles: &FailoverRoles, call: Call) -> Result<Value, Error> {
    match call {
        Call::Buckets(request) => sharing::answer(store, request).await.map(|it| json!(it)),
        Call::Roles(request) => roles.execute(request).await.map(|it| json!(it)),
        Call::Amend(amendment) => roles.amend(amendment).await.map(|it| json!(it)),
        Call::Admit(bucket) => roles.admit(&bucket).await.map(|()| Value::Null),
        Call::IsActiveMember => Ok(Value::Bool(!roles.owing().is_empty() && roles.is_active("*"))),
    }
}

async fn route(store: &ExternalStore, call: Call) -> Result<Value, Error> {
    loop {
        let (roles, term) = (store.roles.lock().clone(), store.calls.borrow().get(TERM).cloned());
        // A site without groups needs no leader to know its role.
        let is_plain = roles.is_none() && term.is_none() && store.role_storage.load().await?.is_empty();
        match (roles, term, &call) {
            (Some(roles), ..) => return execute(store, &roles, call).boxed().await,
            (_, Some(term), _) => match forward(store, &call, term).await? {
                // A lost leader may have executed the call, and a command must not take effect twice.
                None if !matches!(call, Call::Roles(Step { event: Event::Start(_) | Event::Force { .. }, .. })) => {}
                reply => return reply.ok_or_else(no_leader),
            },
            (.., Call::Admit(_)) if is_plain => return Ok(Value::Null),
            (.., Call::IsActiveMember) if is_plain => return Ok(Value::Bool(false)),
            (.., Call::Roles(Request::List)) if is_plain => return Ok(json!({})),
            _ => store.needs_leader.notify_one(),
        }
        sleep(POLL).await;
    }
}

/// Forwards a call to the leader of `term`, and returns the reply. Returns `None` if the term ends without one.
async fn forward(store: &ExternalStore, call: &Call, term: String) -> Result<Option<Value>, Error> {
    let calls = store.catalog(CALLS_CATALOG).await?.info.id;
    let (name, mut notes) = (format!("{term}/{}", entropy::id()), store.calls.subscribe());
    store.urgent_db.set_note(calls, &name, Some(&json!(call).to_string())).await.map_err(journal_failed)?;
    while notes.changed().await.is_ok() {
        let notes = notes.borrow();
        match notes.get(&name).and_then(|note| serde_json::from_str::<Reply>(note).ok()) {
            Some(Reply::Done { value, listed_millis }) => {
                store.sharing.send_modify(|state| state.listed_millis = listed_millis);
                return Ok(Some(value));
            }
            Some(Reply::Refused(why)) => return Err(Error::Conflict(why)),
            Some(Reply::Failed(why)) => return Err(Error::unavailable(why)),
            None if notes.get(TERM) != Some(&term) => break,
            None => {}
        }
    }
    Ok(None)
}

/// Reads the notes after a pause. The catalog's own cache is not used, because it would make the calls wait for each other.
async fn poll(store: &ExternalStore, calls: i64) {
    sleep(POLL).await;
    if let Ok(notes) = store.urgent_db.notes(calls).await {
        store.calls.send_replace(notes);
    }
}

/// Takes part in the leader election, as leader or follower. It never returns.
pub(super) async fn run(store: &ExternalStore) {
    if !store.db.is_shared() {
        return sharing::run(store).boxed().await;
    }
    store.needs_leader.notified().await;
    loop {
        // The calls that fail meanwhile report the journal's error.
        _ = campaign(store).boxed().await;
        *store.roles.lock() = None;
        sleep(POLL).await;
    }
}

/// Reads the leader's replies until this replicator gets the lease, and then leads until it cannot renew the lease in time.
async fn campaign(store: &ExternalStore) -> Result<(), Error> {
    let (calls, term) = (store.catalog(CALLS_CATALOG).await?, entropy::id().to_string());
    let storage = InJournal { lease: (calls.info.id, term.clone()), ..store.role_storage.clone() };
    let renew = || store.urgent_db.lease(calls.info.id, TERM, &term, LEASE);
    let mut asked_at = Instant::now();
    let acquire = async {
        while !renew().await.map_err(journal_failed)? {
            calls.counters().await?;
            sleep(RENEWAL / 4).await;
            asked_at = Instant::now();
        }
        Ok::<_, Error>(())
    };
    tokio::select! {
        acquired = acquire => acquired?,
        () = async { loop { poll(store, calls.info.id).await } } => {}
    }
    let hold = async {
        while let Ok(Ok(true)) = timeout_at(replace(&mut asked_at, Instant::now()) + LEASE, renew()).await {
            sleep(RENEWAL).await;
        }
    };
    let roles = Arc::new(FailoverRoles::over(Box::new(storage)));
    tokio::select! {
        biased;
        () = hold => Ok(()),
        ended = lead(store, roles, calls.info.id, &term) => ended,
    }
}

async fn lead(store: &ExternalStore, roles: Arc<FailoverRoles>, calls: i64, term: &str) -> Result<(), Error> {
    sharing::restart(store).await?;
    *store.roles.lock() = Some(roles.clone());
    store.urgent_db.set_note(calls, TERM, Some(term)).await.map_err(journal_failed)?;
    tracing::info!("This replicator leads site replication and failovers.");
    let (mut taken, mut work) = (BTreeSet::from([TERM.to_owned()]), FuturesUnordered::new());
    work.push(sharing::run(store).boxed());
    loop {
        let mut polling = poll(store, calls).boxed();
        while let future::Either::Right(_) = future::select(&mut polling, work.next()).await {}
        let notes = store.calls.borrow();
        taken.retain(|name| name == TERM || notes.contains_key(name));
        for (name, note) in notes.iter().filter(|(name, _)| taken.insert(name.to_string())) {
            let call = serde_json::from_str::<Call>(note).ok().filter(|_| name.starts_with(term));
            work.push(reply(store, &roles, calls, name.clone(), call).boxed());
        }
    }
}

/// Answers a call if there is one, and removes its note.
async fn reply(store: &ExternalStore, roles: &FailoverRoles, calls: i64, name: String, call: Option<Call>) {
    if let Some(call) = call {
        let reply = match execute(store, roles, call).await {
            Ok(value) => Reply::Done { value, listed_millis: store.buckets_listed_at() },
            Err(Error::Conflict(why)) => Reply::Refused(why),
            Err(Error::Unavailable(why)) => Reply::Failed(why.to_string()),
            Err(error) => Reply::Failed(error.to_string()),
        };
        _ = store.urgent_db.set_note(calls, &name, Some(&json!(reply).to_string())).await;
        sleep(LEASE).await;
    }
    _ = store.urgent_db.set_note(calls, &name, None).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_and_replies_have_their_golden_encoding() {
        let calls = r#"[{"Roles":"List"},{"Amend":{"Confirm":{"group":"all"}}},{"Admit":"photos"},"IsActiveMember"]"#;
        let read: Vec<Call> = serde_json::from_str(calls).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), calls);
        let replies = r#"[{"Done":{"value":true,"listed_millis":9}},{"Refused":"why"},{"Failed":"why"}]"#;
        let read: Vec<Reply> = serde_json::from_str(replies).unwrap();
        assert_eq!(serde_json::to_string(&read).unwrap(), replies);
        assert_eq!((CALLS_CATALOG, TERM), ("*calls", "leader"));
    }
}
