//! `isthmus key rotate`: adds a key to a user, lets the others expire, and names those that the store spares.
use super::{KeyArgs, accounts, ask, duration_millis, print_answer};
use crate::RequestArgs;
use crate::shared::socket::Error;
use crate::shared::target::hinted;
use isthmus_support::words::{printable, shell_word};
use storage_core::clock::{Clock, SKEW_MAX_MILLIS, SystemClock};
use storage_services::account::{AccountList, AccountRequest};

pub(super) async fn run(request: &RequestArgs, user: &str, overlap: &str, key: &KeyArgs) -> Result<u8, Error> {
    let key = key.given().map_err(Error::refused)?;
    let invalid = || Error::Refused(format!("invalid duration {overlap:?}: expected a form such as 7d, 24h or 30m"));
    let overlap_millis = duration_millis(overlap).ok_or_else(invalid)?;
    let answer = ask(request, &AccountRequest::RotateKey { user: user.into(), key, overlap_millis }).await?;

    // The site's clock may be ahead, and a key that expires with the overlap must not be taken for a spared one.
    let overlap_ends = SystemClock.now_millis().saturating_add(overlap_millis).saturating_add(SKEW_MAX_MILLIS);
    let spared = accounts(request).await.map(|all| spared_keys(&all, user, overlap_ends));
    let exception = match spared.as_deref() {
        Ok([]) => String::new(),
        Ok(keys) => format!(", except {}", keys.join(", ")),
        Err(_) => ", except any that an administrator gave a policy".into(),
    };
    let done = format!("new key for {user} created; the others expire in {overlap}{exception}");
    let code = print_answer(request.output, &answer, &done);

    for key in spared.iter().flatten() {
        let remedy = hinted(&format!("isthmus key remove {}", shell_word(key)));
        eprintln!(
            "{}",
            printable(&format!("WARNING  {key} has its own policy, and stays valid. To end it, run: {remedy}"))
        );
    }
    Ok(code)
}

/// Lists the user's restricted keys that are still valid at a time.
fn spared_keys(all: &AccountList, user: &str, at_millis: u64) -> Vec<String> {
    let keys = all.users.iter().filter(|it| it.name == user).flat_map(|it| &it.keys);
    let valid = keys.filter(|key| !key.disabled && key.ends_millis.is_none_or(|ends| ends > at_millis));
    valid.filter(|key| key.policy.is_some()).map(|key| key.access_key.clone()).collect()
}
