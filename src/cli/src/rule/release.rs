//! `isthmus rule release`: lets a migration delete the versions that have vanished from its old store.
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::resource::{OneRule, for_rule};
use isthmus_support::exit;

/// Arguments of `isthmus rule release`.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    rule: OneRule,
}

/// Releases the vanished versions. Exit code: 0 on success or if there were none, 2 on failure, 64 if the rule is not a migration.
pub async fn run(args: &Args) -> u8 {
    let site = &args.rule.request.socket;
    let send = async |rule: &str| call(site, api::RELEASE_DELETES).query(&[("rule", rule)]).send().await;
    let report = or_report!(for_rule(site, &args.rule.name, send).await);
    output::data_or(args.rule.request.output, &report, || match report.deletes {
        0 => say!("NONE  no version has vanished from the old store of {}", args.rule.name),
        n => say!("RELEASED  {} will now replicate. Next: isthmus rule backlog", output::count(n, "delete")),
    });
    exit::OK
}
