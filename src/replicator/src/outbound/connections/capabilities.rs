//! Remembers in the journal what a peer's store cannot do, because a forced failover must know that while the peer is down.
use crate::outbound::send::far_end::{Far, FarEnd};
use isthmus_journal::{Error, Journal};
use isthmus_report::capability::Capability;
use std::sync::Arc;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
type Lacks = tokio::sync::watch::Sender<Vec<Capability>>;

/// Keeps `lacks` current for the peer with this site ID, until the future is dropped.
pub(super) async fn follow(site: String, mut far: Far, journal: Arc<dyn Journal>, lacks: Lacks) {
    let subject = format!("capabilities/{site}");
    // The site's status reports a journal that fails.
    while remember(&subject, &mut far, &*journal, &lacks).await.is_err() {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

async fn remember(subject: &str, far: &mut Far, journal: &dyn Journal, lacks: &Lacks) -> Result<(), Error> {
    if let Some((_, declaration)) = journal.verb_states().await?.iter().find(|(name, _)| name == subject) {
        lacks.send_replace(Capability::missing_from(declaration));
    }
    loop {
        let saved = lacks.borrow().clone();
        let heard = match &*far.borrow_and_update() {
            Some(FarEnd::Site(connection)) => connection.store_lacks(),
            _ => saved.clone(),
        };
        if heard != saved {
            let has = Vec::from_iter(Capability::ALL.into_iter().filter(|it| !heard.contains(it)));
            journal.set_verb_state(subject, Some(&Capability::declare(&has))).await?;
            lacks.send_replace(heard);
        }
        if far.changed().await.is_err() {
            return Ok(());
        }
    }
}
