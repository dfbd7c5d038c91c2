//! Joins another site automatically with a token from a file, such as a mounted Secret (`join_token_file`).
use super::Joining;
use super::token::Token;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;
use storage_core::text_file;
use storage_core::worker::{self, Worker};

/// The interval between attempts. The file may appear, or the other site may start, later.
const PAUSE: Duration = Duration::from_secs(5);

/// The outcome of an attempt to join.
#[derive(Debug, PartialEq, Eq)]
enum Attempt {
    /// There is nothing left to do.
    Over,
    /// The token expired before the join succeeded, so retrying cannot help.
    Expired,
    /// There is no file yet.
    NoFile,
    /// The attempt failed for this reason and will be retried.
    Failed(String),
}

impl Joining<'_> {
    /// Joins the site whose token is in the file. Retries until that site is a peer or the token has expired.
    pub async fn join_by_file(self, file: &Path) {
        let worker = Worker::start("join");
        let mut last = Attempt::NoFile;
        loop {
            let attempt = worker
                .pass(async {
                    let attempt = self.attempt(file).await;
                    match &attempt {
                        Attempt::Over => {}
                        Attempt::NoFile => worker::postpone("until the token file exists"),
                        Attempt::Failed(why) => worker::fail_quietly(why),
                        Attempt::Expired => worker::fail_quietly("the join token has expired"),
                    }
                    attempt
                })
                .await;
            match &attempt {
                Attempt::Over => return worker.finish(),
                Attempt::Expired => return worker.give_up(),
                Attempt::Failed(why) if attempt != last => {
                    tracing::warn!(why, file = %file.display(), "Cannot join the other site yet; retrying.");
                }
                _ => {}
            }
            last = attempt;
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn attempt(self, file: &Path) -> Attempt {
        let text = match text_file::read_async(file).await {
            Ok(text) => text,
            Err(e) if e.kind() == ErrorKind::NotFound => return Attempt::NoFile,
            Err(e) => return Attempt::Failed(format!("cannot read the token file: {e}")),
        };
        let token = match Token::read(&text) {
            Ok(token) => token,
            Err(why) => return Attempt::Failed(why.into()),
        };
        let is_peer = |site: &str| self.local.rules.borrow().peers.values().any(|peer| peer.site_id == site);
        if is_peer(&token.from) {
            return Attempt::Over;
        }
        match self.join(&text, None).await {
            Ok(joined) => {
                tracing::info!(peer = joined.peer, reached_at = joined.reached_at, "Joined another site.");
                Attempt::Over
            }
            Err(error) if self.local.clock.now_millis() > token.until_millis => {
                tracing::error!(why = error.to_string(), file = %file.display(), "Cannot join: the token has expired. Create a new one with `isthmus peer invite`, then restart.");
                Attempt::Expired
            }
            Err(error) => Attempt::Failed(error.to_string()),
        }
    }
}
