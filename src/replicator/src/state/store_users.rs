//! Syncs StoreUser resources to the local store. The store persists the users, so they keep working while the
//! replicator is down.
//!
//! A user whose Secret cannot be read is left unchanged in the store.
mod state;

use isthmus_backend::{AccountRequest, Administration, Error};
use isthmus_rule::refs::{CREDENTIALS, Refs};
use isthmus_rule::{FileRef, Resources, StoreUserDoc};
pub use state::{UserState, UserStates};
use std::sync::Arc;
use std::time::Duration;
use storage_core::text_file;
use storage_core::worker::{self, Worker};
use storage_services::account::{AccountList, ManagedAccounts, ManagedKey, ManagedPolicy, ManagedUser, Secret};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How often the Secrets are read again, and the store's users are checked.
const INTERVAL: Duration = Duration::from_secs(5);
/// The pause after an error. It is short because the store may come back without its users.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The source that the store names for these users when somebody tries to change one by hand.
const SOURCE: &str = storage_services::account::RESOURCE_SOURCE;

/// Syncs the StoreUser resources to the store after every change, and publishes the result for each user.
pub async fn sync(
    mut rules: watch::Receiver<Resources>,
    refs: Refs,
    store: Arc<dyn Administration>,
    states: watch::Sender<UserStates>,
    stop: CancellationToken,
) {
    let worker = Worker::start("store-users");
    let mut applied = None;
    loop {
        let users: Vec<StoreUserDoc> = rules.borrow_and_update().users.values().cloned().collect();
        let pass = async {
            let wanted = read(&users, &refs);
            let listed = apply(&wanted, users.is_empty(), &*store, &mut applied).await;
            states.send_replace(state::states_of_users(users, &wanted, &listed));
            listed
        };
        let warning = "Cannot apply the StoreUser resources to the store; will retry.";
        let pause = if worker.try_pass(warning, pass).await.is_some() { INTERVAL } else { RETRY_INTERVAL };
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
            changed = rules.changed() => if changed.is_err() { return },
        }
    }
}

/// Sends `wanted` to the store, and returns the accounts that it has then. `applied` is the last request that it accepted,
/// with the ID of its accounts. The request is repeated only for a store that has lost them. If any difference counted, a
/// replicator with outdated resources would undo the changes of another.
async fn apply(
    wanted: &AccountRequest,
    is_empty: bool,
    store: &dyn Administration,
    applied: &mut Option<(AccountRequest, Option<String>)>,
) -> Result<AccountList, Error> {
    let listed = list(store).await?;
    let has_users = listed.users.iter().any(|user| user.declared_in.as_deref() == Some(SOURCE));
    let is_current = match applied {
        Some((request, id)) => request == wanted && (has_users || is_empty || *id == accounts_id(store).await?),
        // A store that never had such users is left alone.
        None => is_empty && !has_users,
    };
    if is_current {
        return Ok(listed);
    }
    store.administer(wanted.clone()).await?;
    tracing::info!("Applied the StoreUser resources to the store.");
    *applied = Some((wanted.clone(), accounts_id(store).await?));
    list(store).await
}

/// Returns the random ID that the store's accounts got when they were first written.
async fn accounts_id(store: &dyn Administration) -> Result<Option<String>, Error> {
    Ok(store.administer(AccountRequest::Export).await?.export.and_then(|accounts| accounts.id))
}

async fn list(store: &dyn Administration) -> Result<AccountList, Error> {
    Ok(store.administer(AccountRequest::List).await?.accounts.unwrap_or_default())
}

/// Reads the users' Secrets, and builds the request that replaces the store's previous StoreUser accounts with these.
fn read(users: &[StoreUserDoc], refs: &Refs) -> AccountRequest {
    let (mut accounts, mut keep) = (ManagedAccounts::default(), Vec::new());
    for doc in users {
        let Some(keys) = keys(doc, refs) else {
            worker::fail_quietly(format_args!("cannot read a Secret of StoreUser {}", doc.name));
            keep.push(doc.name.clone());
            continue;
        };
        let mut policies = doc.policies.clone();
        if let Some(document) = &doc.policy {
            let name = format!("StoreUser-{}", doc.name);
            accounts
                .policies
                .insert(name.clone(), ManagedPolicy { document: document.clone(), ..ManagedPolicy::default() });
            policies.push(name);
        }
        let (groups, disabled) = (doc.groups.clone(), doc.disabled);
        accounts
            .users
            .insert(doc.name.clone(), ManagedUser { policies, groups, disabled, keys, ..ManagedUser::default() });
    }
    AccountRequest::Replace { from: SOURCE.into(), accounts, kept: Some(keep) }
}

/// Reads a user's access keys. Returns `None` if one of its Secrets cannot be read.
fn keys(doc: &StoreUserDoc, refs: &Refs) -> Option<Vec<ManagedKey>> {
    let text = |secret: &str, key: &str| {
        let file = refs.file(&FileRef { is_secret: true, name: secret.into(), key: key.into() }).ok()?;
        Some(text_file::read(file).ok()?.trim_end().to_owned())
    };
    let key = |(secret, ends_millis): &(String, Option<u64>)| {
        let [access_key, secret_key] = CREDENTIALS.map(|key| text(secret, key));
        let (access_key, secret_key) = (access_key?, Secret(secret_key?));
        Some(ManagedKey { access_key, secret_key, ends_millis: *ends_millis, ..ManagedKey::default() })
    };
    doc.keys.iter().map(key).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_backend::{AccountAnswer, Error};
    use parking_lot::Mutex;
    use storage_services::account::sharing;

    /// Records the changes that it is asked for.
    #[derive(Default)]
    struct Asked(Mutex<Vec<AccountRequest>>);

    #[async_trait::async_trait]
    impl Administration for Asked {
        async fn administer(&self, request: AccountRequest) -> Result<AccountAnswer, Error> {
            if matches!(request, AccountRequest::Replace { .. }) {
                self.0.lock().push(request);
            }
            Ok(AccountAnswer::default())
        }

        async fn share(&self, _: sharing::Request) -> Result<Option<sharing::Response>, Error> {
            Ok(None)
        }
    }

    #[tokio::test]
    async fn users_that_the_store_lacks_are_sent_again_only_if_its_accounts_were_lost() {
        let wanted = read(&[], &Refs::new("refs".as_ref()));
        for (former_id, requests) in [(None, 0), (Some("of another store".into()), 1)] {
            let store = Asked::default();
            apply(&wanted, false, &store, &mut Some((wanted.clone(), former_id))).await.unwrap();
            assert_eq!(store.0.lock().len(), requests);
        }
    }

    #[tokio::test]
    async fn the_store_gets_the_users_with_their_secrets_and_keeps_those_whose_secret_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let refs = Refs::new(dir.path());
        let directory = dir.path().join("secrets/airflow-s3");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::write(directory.join("accessKeyId"), "airflow\n").unwrap();
        std::fs::write(directory.join("secretAccessKey"), "secret of airflow\n").unwrap();
        let user = |name: &str, secret: &str| StoreUserDoc {
            name: name.into(),
            keys: vec![(secret.into(), None)],
            policies: vec!["readonly".into()],
            groups: Vec::new(),
            policy: Some(serde_json::json!({"a": "policy"})),
            disabled: false,
        };
        let mut snapshot = Resources::default();
        for doc in [user("airflow", "airflow-s3"), user("mlflow", "gone")] {
            snapshot.users.insert(doc.name.clone(), doc);
        }
        let (tell, rules) = watch::channel(snapshot);
        let (store, stop) = (Arc::new(Asked::default()), CancellationToken::new());
        let bringing = tokio::spawn(sync(rules, refs, store.clone(), watch::Sender::default(), stop.clone()));
        let asked = async |n: usize| loop {
            if let Some(request) = store.0.lock().get(n) {
                return request.clone();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        };
        let AccountRequest::Replace { accounts, kept, .. } = asked(0).await else { panic!("it replaces them") };
        assert_eq!(kept, Some(vec!["mlflow".to_owned()]));
        let airflow = &accounts.users["airflow"];
        assert_eq!(airflow.policies, ["readonly", "StoreUser-airflow"]);
        assert_eq!(airflow.keys[0].secret_key, Secret("secret of airflow".into()));
        tell.send_replace(Resources::default());
        let AccountRequest::Replace { accounts, .. } = asked(1).await else { panic!("it replaces them") };
        assert!(accounts.users.is_empty(), "documents that are gone take their users with them");
        stop.cancel();
        bringing.await.unwrap();
    }
}
