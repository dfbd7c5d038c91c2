//! Applies a recovery window that the Helm chart has added to the site's earlier rules, as a command that sets one does.
use super::SiteReplication;
use crate::setup::error::Error;
use isthmus_rule::Resources;
use std::time::Duration;
use tokio::sync::watch;

const ATTEMPTS_MAX: usize = 12;
const PAUSE: Duration = Duration::from_secs(5);

impl SiteReplication<'_> {
    /// Follows the growing list of the SiteReplications that have got a window, until its sender is dropped.
    pub async fn follow_new_windows(self, mut names: watch::Receiver<Vec<String>>) {
        for index in 0.. {
            let Ok(name) = names.wait_for(|all| all.len() > index).await.map(|all| all[index].clone()) else { return };
            for attempt in 1..=ATTEMPTS_MAX {
                match self.adopt_for(&name).await {
                    Ok(()) => break,
                    Err(error) if attempt == ATTEMPTS_MAX => {
                        tracing::warn!(
                            %error,
                            "Earlier rules do not use the new recovery window; set recoveryWindow: inherit in each of them."
                        );
                    }
                    Err(_) => tokio::time::sleep(PAUSE).await,
                }
            }
        }
    }

    async fn adopt_for(self, name: &str) -> Result<(), Error> {
        let group = |now: &Resources| {
            now.site_groups(&self.local.site)
                .into_iter()
                .find(|it| it.name == name && it.spec.recovery_window.is_some())
        };
        self.local.wait_until_active(|now| group(now).is_some()).await?;

        let _turn = self.local.turn.lock().await;
        let Some(group) = group(&self.local.rules.borrow()) else { return Ok(()) };
        let adoption = self.plan_adoption(&self.windows(), &|bucket| group.selects(bucket)).await?;
        for note in &adoption.notes {
            tracing::info!(note = note.message, "Applying the new recovery window to earlier rules.");
        }
        self.adopt(&adoption).await.map(drop)
    }
}
