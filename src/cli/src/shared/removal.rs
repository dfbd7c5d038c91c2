//! Runs a removal that the site performs in steps, for `isthmus bucket free` and `isthmus object erase`.
use super::client::{api, call};
use super::output;
use super::socket::Error;
use crate::RequestArgs;
use isthmus_report::recoverable::RemovalStep;
use std::time::{Duration, Instant};

pub(crate) const STEP_TIMEOUT: Duration = Duration::from_mins(2);
/// A step that fails after this long has probably waited for a busy drive, and is repeated a few times.
const SLOW_STEP: Duration = Duration::from_secs(25);
const REPEATS_MAX: u32 = 10;
pub(crate) const ONLY_PLANNED: &str = "Nothing was changed. To go ahead, add --yes. This cannot be undone.";

/// Repeats a request until its last step, and adds up the results.
pub(crate) async fn all_steps(
    request: &RequestArgs,
    operation: fn() -> api::Operation<RemovalStep>,
    query: &[(&str, &str)],
) -> Result<RemovalStep, Error> {
    let mut sum = RemovalStep::default();
    let mut repeats = 0;
    loop {
        let began = Instant::now();
        let query = [query, sum.next.as_deref().map(|next| ("step", next)).as_slice()].concat();
        let step = call(&request.socket, operation()).query(&query).within(STEP_TIMEOUT).send().await;
        output::progress("");
        if matches!(step, Err(Error::Unknown(_))) && began.elapsed() >= SLOW_STEP && repeats < REPEATS_MAX {
            repeats += 1;
            continue;
        }
        sum = sum.plus(step?);
        if sum.next.is_none() {
            return Ok(sum);
        }
        output::progress(&format!("{} so far", amount(&sum)));
    }
}

/// Describes how much was removed, such as "3 versions (2 MiB)".
pub(crate) fn amount(sum: &RemovalStep) -> String {
    format!("{} ({})", output::count(sum.versions, "version"), output::bytes(sum.bytes))
}
