//! `isthmus rule conflicts`: lists pairs of versions of one key that were written concurrently at two sites. Both versions
//! are kept, and the list shows which one is ordered as the newer.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use isthmus_report::answer::{ConflictReport, VersionMark};
use isthmus_support::exit;

/// Arguments of `isthmus rule conflicts`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    request: RequestArgs,
    /// List at most this many conflicts, newest first. A site remembers the last 1,000.
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
}

/// Prints the conflicts. Exit code: 0 with or without conflicts; 2 if they are unknown.
pub async fn run(args: &Args) -> u8 {
    let request = call(&args.request.socket, api::LIST_CONFLICTS);
    let pairs = or_report!(request.query(&[("limit", &args.limit.to_string())]).send().await);
    if args.request.output.is_data() {
        output::data(args.request.output, &pairs);
        return exit::OK;
    }
    let conditional = pairs.iter().filter(|pair| pair.is_conditional()).count();
    let unknown = pairs.iter().filter(|pair| kind(pair) == UNKNOWN).count();
    match pairs.len() {
        0 => say!("NONE  no conflicts seen"),
        n if conditional > 0 => say!(
            "CONFLICTS  {n} shown, newest first. In {conditional} of them, conditional writes succeeded at two sites, so a \
             commit or lock may be lost. Recover the older version, and check `isthmus status` and \
             conditionalWrites in the rules."
        ),
        n if unknown > 0 => say!(
            "CONFLICTS  {n} shown, newest first. In {unknown} of them, a version cannot be read, so it is not known whether \
             both writes were conditional."
        ),
        n => say!("CONFLICTS  {n} shown, newest first. Both versions are kept; no action is needed."),
    }
    let row = |c: &ConflictReport| {
        let seen = output::utc(c.seen_millis);
        vec![
            output::object(&c.bucket, &c.key),
            describe_version(&c.later),
            describe_version(&c.earlier),
            ordering_reason(c).into(),
            seen,
            kind(c).into(),
        ]
    };
    let head = ["OBJECT", "NEWER VERSION", "OLDER VERSION", "DECIDED BY", "SEEN", "KIND"];
    say!("\n{}", output::table(&head, pairs.iter().map(row).collect()));
    exit::OK
}

/// The kind of a conflict whose versions the store cannot describe.
const UNKNOWN: &str = "unknown";

/// Returns the kind of a conflict. One write that is known to be unconditional makes it an ordinary one.
fn kind(pair: &ConflictReport) -> &'static str {
    if pair.is_conditional() {
        "conditional"
    } else if pair.is_ordinary() {
        "concurrent"
    } else {
        UNKNOWN
    }
}

fn describe_version(version: &VersionMark) -> String {
    let gone = if version.is_purged == Some(true) { " (since deleted)" } else { "" };
    match &version.origin {
        Some(origin) => format!("{} from {origin}{gone}", version.version_id),
        None => format!("{}{gone}", version.version_id),
    }
}

/// Why one version reads as the newer: versions are ordered by clock, then origin, then version id.
fn ordering_reason(pair: &ConflictReport) -> &'static str {
    match (pair.later.born_millis, pair.earlier.born_millis) {
        (Some(later), Some(earlier)) if later > earlier => "later timestamp",
        (Some(_), Some(_)) => "tie-break (counter, site, ID)",
        _ => "unknown (version no longer stored)",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_conflict_is_ordinary_only_if_one_write_is_known_to_be_unconditional() {
        let stored = |is_conditional| VersionMark { born_millis: Some(1), is_conditional, ..VersionMark::default() };
        let of = |later, earlier| kind(&ConflictReport { later, earlier, ..ConflictReport::default() });
        assert_eq!(of(stored(true), stored(true)), "conditional");
        assert_eq!(of(stored(false), VersionMark::default()), "concurrent");
        assert_eq!(of(stored(true), VersionMark::default()), UNKNOWN);
    }
}
