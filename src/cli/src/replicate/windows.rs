//! What the windows of `isthmus replicate BUCKET` change in that bucket.
use super::{Args, all};
use crate::bucket::lifecycle;
use crate::shared::{output, socket};
use isthmus_admin::setup::site_replication::{SiteRequest, WindowNote};
use storage_core::lifecycle::{HISTORY_RULE, history_document};
use storage_object::LifecycleQuestion;

/// Checks that the site can set the recovery window, and returns the notes on what that will change.
pub(super) async fn check_recovery_window(args: &Args) -> Result<Vec<WindowNote>, socket::Error> {
    let Some(days) = args.recovery_days() else { return Ok(Vec::new()) };
    let request = SiteRequest { dry_run: true, ..SiteRequest::for_window(args.bucket.clone(), Some(days)) };
    let notes = all::submit(&args.request, &request).await?.bucket_notes;

    // A history window replaces the expiry that the notes on the bucket describe.
    Ok(if args.history_days().is_some() { Vec::new() } else { notes })
}

/// Returns the note on what the bucket's history window is about to delete, or in a dry run would.
pub(super) async fn expiring_history(args: &Args) -> Option<WindowNote> {
    let bucket = args.bucket();
    let rules = args.history_days().filter(|_| args.dry_run).map(history_document);
    let question = LifecycleQuestion { bucket: bucket.into(), rules, ..LifecycleQuestion::default() };
    let forecast = match lifecycle::forecast(&args.request, question).await {
        Ok(answer) => answer.forecast,
        Err(error) => return Some(WindowNote::unknown(bucket, &error.reason())),
    };

    let rule = forecast.rules.iter().find(|rule| rule.id == HISTORY_RULE)?;
    if rule.purges == 0 {
        let others = args.history_days().map(|days| format!(" Any others expire within {days}d.")).unwrap_or_default();
        let message = format!("{bucket}: 0 old versions are past the window.{others}");
        return Some(WindowNote { is_warning: false, message });
    }

    let amount = format!("{} ({})", output::count(rule.purges, "old version"), output::bytes(rule.bytes));
    Some(WindowNote::expiring(bucket, &amount))
}
