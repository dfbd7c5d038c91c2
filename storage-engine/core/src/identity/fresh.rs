//! The background loop that reloads certificate files and logs each change once. The owner of the certificate
//! implements the reload itself.
use super::Error;
use crate::worker::{self, Worker};
use std::future::Future;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How often the files are read again. File events would miss the change of a mounted secret, which swaps a link.
const RELOAD_INTERVAL: Duration = Duration::from_mins(1);

/// Calls `reload` every [`RELOAD_INTERVAL`] until `stop` is cancelled. `file` names the certificate in log messages.
/// The future may be dropped at any time.
pub(super) async fn reload_periodically<F>(
    worker: Worker,
    file: &Path,
    reload: impl Fn() -> F,
    stop: &CancellationToken,
) where
    F: Future<Output = Result<bool, Error>>,
{
    let mut last = LastError::default();
    while stop.run_until_cancelled(tokio::time::sleep(RELOAD_INTERVAL)).await.is_some() {
        let file = file.display();
        let outcome = worker.pass(async { reload().await.inspect_err(|error| worker::fail_quietly(error)) }).await;
        match last.change_to_log(outcome) {
            None => {}
            Some(ReloadNews::Reloaded) => tracing::info!(%file, "The certificate was reloaded."),
            Some(ReloadNews::Restored) => {
                tracing::info!(%file, "The certificate files are valid again and match the certificate in use.")
            }
            Some(ReloadNews::Broken(error)) => {
                tracing::warn!(%file, error, "Cannot reload the certificate. The previous certificate stays in use.");
            }
        }
    }
}

/// The outcome of a reload.
#[derive(Debug, PartialEq, Eq)]
enum ReloadNews {
    Reloaded,
    /// The files were broken and are now again those in use.
    Restored,
    Broken(String),
}

/// The last error that was logged, so that a lasting one is logged once.
#[derive(Default)]
struct LastError(Option<String>);

impl LastError {
    fn change_to_log(&mut self, outcome: Result<bool, Error>) -> Option<ReloadNews> {
        let error = outcome.as_ref().err().map(ToString::to_string);
        let before = std::mem::replace(&mut self.0, error.clone());
        match (outcome, error) {
            (Ok(true), _) => Some(ReloadNews::Reloaded),
            (Ok(false), _) => before.map(|_| ReloadNews::Restored),
            (Err(_), error) if error == before => None,
            (Err(_), error) => error.map(ReloadNews::Broken),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(reason: &str) -> Result<bool, Error> {
        Err(Error::Pem { path: "tls.crt".into(), reason: reason.into() })
    }

    #[test]
    fn a_broken_file_is_logged_once_and_so_is_its_repair() {
        let mut last = LastError::default();
        let broken_news = |text: &str| Some(ReloadNews::Broken(format!("cannot load tls.crt: {text}")));
        assert_eq!(last.change_to_log(Ok(false)), None);
        assert_eq!(last.change_to_log(broken("cut")), broken_news("cut"));
        assert_eq!(last.change_to_log(broken("cut")), None);
        assert_eq!(last.change_to_log(broken("empty")), broken_news("empty"), "another trouble is news");
        assert_eq!(last.change_to_log(Ok(false)), Some(ReloadNews::Restored));
        assert_eq!(last.change_to_log(Ok(false)), None);
        assert_eq!(last.change_to_log(broken("empty")), broken_news("empty"), "it came back");
        assert_eq!(last.change_to_log(Ok(true)), Some(ReloadNews::Reloaded));
    }
}
