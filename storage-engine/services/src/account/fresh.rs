//! Reloads the configured accounts periodically, and logs each change once.
use super::{Accounts, Declaration};
use crate::config::Settings;
use std::sync::Arc;
use std::time::Duration;
use storage_core::clock::poll_interval;
use storage_core::worker::{self, Worker};
use tokio_util::sync::CancellationToken;

/// How often the configuration and the secret files are read again. File events would miss the change of a mounted secret,
/// which swaps a link.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// A function that reloads the store's configuration. It may block. Its error says what is wrong, and where.
pub type ReadAgain = Arc<dyn Fn() -> Result<Settings, String> + Send + Sync>;

impl Accounts {
    /// Reloads the configuration periodically until `stop` is cancelled. Also loads the accounts created at run time, as soon
    /// as enough drives answer. The future may be dropped at any time.
    pub async fn keep_fresh(&self, read: Option<ReadAgain>, stop: &CancellationToken) {
        let stored = Worker::start("accounts");
        let configured = read.map(|read| (read, Worker::start("accounts-reload")));
        let warning = "Cannot read the accounts kept in the store; their users are denied until a retry succeeds.";
        let mut cleaned = None;
        loop {
            let pass = async {
                let result = self.read_made().await;
                self.clean_up(&mut cleaned).await;
                result
            };
            stored.try_pass(warning, pass).await;
            if stop.run_until_cancelled(tokio::time::sleep(poll_interval(READ_INTERVAL))).await.is_none() {
                return;
            }
            if let Some((read, worker)) = &configured {
                worker.pass(self.read_again(read.clone())).await;
            }
        }
    }

    pub async fn read_again(&self, read: ReadAgain) {
        let settings = tokio::task::spawn_blocking(move || read()).await;
        let settings = settings.unwrap_or_else(|error| Err(error.to_string()));
        let declared = match settings {
            Ok(settings) => Declaration::read(&settings).await.map_err(|error| format!("{error}: {}", error.source)),
            Err(why) => Err(why),
        };
        let taken = declared.and_then(|declared| self.declare(declared));
        if let Err(why) = &taken {
            worker::fail_quietly(why);
        }
        let before = self.record_rejection(taken.as_ref().err().cloned());
        match taken {
            Ok(true) => tracing::info!("Reloaded users, groups and policies from the configuration."),
            Ok(false) if before.is_some() => tracing::info!("The accounts in the configuration are valid again."),
            Err(why) if before.as_ref() != Some(&why) => {
                tracing::warn!(
                    error = why,
                    "Cannot reload the accounts from the configuration; the previous ones stay active."
                );
            }
            Ok(false) | Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::User;
    use std::path::Path;
    use storage_object::fixture::Set;

    fn settings(users: &[(&str, &Path)]) -> Settings {
        let users = users.iter().map(|(name, file)| User::with_key(name, (*file).into())).collect();
        Settings { users, ..Settings::new(Vec::new(), ([127, 0, 0, 1], 0).into()) }
    }

    #[tokio::test]
    async fn a_change_counts_at_once_and_a_mistake_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let [ann, bob] = ["ann", "bob"].map(|name| dir.path().join(name));
        tokio::fs::write(&ann, "secret of ann\n").await.unwrap();
        let first = settings(&[("ann", &ann)]);
        let objects = Set::new().start();
        let accounts = Accounts::new(objects.clone(), Declaration::read(&first).await.unwrap());
        let secret = |key: &str| accounts.now().secret(key, 0);
        let again = async |read: Result<Settings, String>| {
            accounts.read_again(Arc::new(move || read.clone())).await;
            objects.store_health().accounts_trouble
        };
        assert_eq!(secret("ann").as_deref(), Some("secret of ann"));

        tokio::fs::write(&ann, "another secret").await.unwrap();
        assert_eq!(again(Ok(first.clone())).await, None);
        assert_eq!(secret("ann").as_deref(), Some("another secret"), "the file of a secret has changed");

        let both = settings(&[("ann", &ann), ("bob", &bob)]);
        assert!(again(Ok(both.clone())).await.is_some_and(|why| why.contains("bob")), "there is no file yet");
        assert_eq!((secret("ann").is_some(), secret("bob")), (true, None));
        assert_eq!(again(Err("site.yaml:3: what is this".into())).await.as_deref(), Some("site.yaml:3: what is this"));

        tokio::fs::write(&bob, "secret of bob").await.unwrap();
        assert_eq!(again(Ok(both.clone())).await, None);
        assert!(secret("bob").is_some() && accounts.now().users.by_name("bob").is_some());

        let mut off = both;
        off.users[0].disabled = true;
        off.users.truncate(1);
        assert_eq!(again(Ok(off)).await, None);
        assert_eq!((secret("ann"), secret("bob")), (None, None), "one is disabled, the other gone");
    }
}
