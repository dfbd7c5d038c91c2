//! Knows which prefixes have a saved role. Only those cost heartbeats and appear in reports, so a two-way bucket costs nothing
//! until a client at some site sends a conditional write.
use super::Coordinator;
use super::policy::Scope;
use crate::Error;
use std::collections::BTreeSet;
use std::time::Duration;
use storage_model::record::DECIDING_SITES;
use tokio::sync::{OnceCell, watch};
use tokio::time::timeout;

/// The bucket and the prefix of each role.
type Prefixes = BTreeSet<(String, String)>;

/// The prefixes that have a saved role. The set only grows.
#[derive(Default)]
pub(super) struct Claims {
    prefixes: watch::Sender<Prefixes>,
    /// Set once the roles on the drives have been listed.
    listed: OnceCell<()>,
}

impl Claims {
    pub(super) fn add(&self, scope: &Scope) {
        self.prefixes.send_if_modified(|all| all.insert((scope.bucket.clone(), scope.prefix.clone())));
    }
}

impl Coordinator {
    async fn list_claims(&self) -> Result<(), Error> {
        let list = || async {
            let saved = Box::pin(self.system.documents(DECIDING_SITES)).await?;
            let names = saved.iter().filter_map(|it| it.key.strip_prefix(DECIDING_SITES)?.split_once('/'));
            let names: Prefixes = names.map(|(bucket, prefix)| (bucket.to_owned(), prefix.to_owned())).collect();
            self.claims.prefixes.send_modify(|all| all.extend(names));
            Ok::<(), Error>(())
        };
        self.claims.listed.get_or_try_init(list).await.map(|_| ())
    }

    pub(super) async fn claimed(&self) -> Result<Prefixes, Error> {
        self.list_claims().await?;
        Ok(self.claims.prefixes.borrow().clone())
    }

    pub(super) async fn is_claimed(&self, scope: &Scope) -> Result<bool, Error> {
        self.list_claims().await?;
        Ok(self.claims.prefixes.borrow().contains(&(scope.bucket.clone(), scope.prefix.clone())))
    }

    /// Returns the prefixes once their number differs from `known`, or after `wait`.
    pub(super) async fn await_claims(&self, known: usize, wait: Duration) -> Result<Prefixes, Error> {
        self.list_claims().await?;
        let mut changes = self.claims.prefixes.subscribe();
        let changed = async { changes.wait_for(|all| all.len() != known).await.is_ok() };
        let _ = timeout(wait, changed).await;
        self.claimed().await
    }
}
