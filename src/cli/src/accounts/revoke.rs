//! `isthmus key revoke`: disables a leaked key and those created with it, and asks each peer whether it still accepts any.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::remote::Remote;
use crate::shared::socket::Error;
use isthmus_admin::setup::users::leak::{ANSWER_MAX, KeyAcceptance, KeyAtPeer};
use isthmus_support::exit;
use isthmus_support::words::shell_word;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long to wait for the peers. One that copies users polls for them every five seconds.
const SPREAD_MAX: Duration = Duration::from_secs(20);
const PAUSE: Duration = Duration::from_millis(500);

/// Revokes a leaked key. Exit code: 1 if another site accepts one of the keys, or could not be asked.
pub(super) async fn run(request: &RequestArgs, leaked: &str) -> Result<u8, Error> {
    let (site, query) = (&request.socket, [("access_key", leaked)]);
    let remote = Remote::of_site(site)?;
    let revoke = || call(site, api::REVOKE_KEY).through(&remote).query(&query).send_unless_absent();
    let ask_peers = || call(site, api::CHECK_KEY_AT_PEERS).query(&query).within(ANSWER_MAX * 2).send();

    // A key that was removed here may still be valid at a peer.
    let first = revoke().await?;
    let mut disabled = BTreeSet::from_iter(first.iter().flatten().cloned());
    let began = Instant::now();
    let mut peers = ask_peers().await;
    while let Ok(answers) = &peers
        && answers.iter().any(may_still_change)
        && began.elapsed() < SPREAD_MAX
    {
        tokio::time::sleep(PAUSE).await;
        // A key that was issued at a peer can be disabled only once it has arrived here.
        if answers.iter().filter_map(|it| it.answer.as_ref()).any(|answer| answer.issued_keys > 0) {
            disabled.extend(revoke().await.into_iter().flatten().flatten());
        }
        peers = ask_peers().await;
    }

    let found = match peers {
        Ok(peers) => Findings::of(leaked, &peers),
        Err(error) => Findings::without_peers(&error.reason()),
    };
    if let Err(unknown_key) = first
        && disabled.is_empty()
        && found.open.is_empty()
    {
        return Err(Error::Refused(unknown_key));
    }
    let disabled = Vec::from_iter(disabled);
    let (verdict, code) = if found.open.is_empty() { ("DONE", exit::OK) } else { ("PARTIAL", exit::DEGRADED) };
    if request.output.is_data() {
        output::data(request.output, &disabled);
        for line in &found.open {
            eprintln!("{line}");
        }
        return Ok(code);
    }

    if disabled.is_empty() {
        say!("{verdict}  this site has neither {leaked} nor a key created with it");
    } else {
        say!("{verdict}  disabled {} here", disabled.join(", "));
    }
    for line in found.settled.iter().chain(&found.open) {
        say!("{line}");
    }
    Ok(code)
}

fn is_exposed(answer: &KeyAcceptance) -> bool {
    answer.accepts_key || answer.issued_keys > 0
}

fn may_still_change(peer: &KeyAtPeer) -> bool {
    peer.answer.as_ref().is_some_and(|answer| is_exposed(answer) && answer.takes_accounts)
}

/// The lines about the other sites.
#[derive(Default)]
struct Findings {
    /// The sites at which nothing is left to do.
    settled: Vec<String>,
    /// The sites that accept a key, or may do so, each with its remedy.
    open: Vec<String>,
}

impl Findings {
    fn without_peers(why: &str) -> Findings {
        Findings { settled: Vec::new(), open: vec![format!("No peer could be asked: {why}")] }
    }

    fn of(leaked: &str, peers: &[KeyAtPeer]) -> Findings {
        let command = format!("isthmus key revoke {}", shell_word(leaked));
        let mut found = Findings::default();
        for KeyAtPeer { peer, answer, error } in peers {
            let Some(answer) = answer else {
                let why = error.as_deref().unwrap_or_default();
                found.open.push(format!("{peer} may still accept {leaked}: {why}. Run at {peer}: {command}"));
                continue;
            };

            let issued = format!("{} created with", output::count(answer.issued_keys, "key"));
            let accepted = match (answer.accepts_key, answer.issued_keys) {
                (false, 0) => None,
                (false, _) => Some(format!("{issued} {leaked}")),
                (true, 0) => Some(leaked.to_owned()),
                (true, _) => Some(format!("{leaked}, and {issued} it")),
            };
            if let Some(keys) = accepted {
                found.open.push(format!("{peer} still accepts {keys}. Run at {peer}: {command}"));
            } else if answer.is_external {
                // A migration copies keys from such a store, so it may well have this one.
                found.open.push(format!(
                    "{peer} was not checked, because its external store has keys of its own. If it has {leaked}, disable \
                     the key with that store's tools"
                ));
            } else {
                found.settled.push(format!("{peer} refuses {leaked} and all keys created with it"));
            }

            if !answer.relays_to.is_empty() {
                let sites = answer.relays_to.join(", ");
                found.open.push(format!(
                    "{peer} passes accounts on to {sites}, which only it can ask. Run at {peer}: {command}"
                ));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_on_an_external_store_is_left_open() {
        let answer = Some(KeyAcceptance { is_external: true, ..KeyAcceptance::default() });
        let found = Findings::of("leaked", &[KeyAtPeer { peer: "aws".into(), answer, error: None }]);
        assert!(found.settled.is_empty() && found.open[0].starts_with("aws was not checked"), "{:?}", found.open);
    }
}
