//! Lists the commands in `--help` under headings. clap has no groups of subcommands, so this builds a help template.
use super::{StoreVerb, Verb};
use clap::{Command, Subcommand};
use std::fmt::Write;

/// Headings, each with the names of its commands.
type Groups = &'static [(&'static str, &'static [&'static str])];

const MAIN: Groups = &[
    ("Run a site", &["site", "store", "replicator", "install", "migrate", "demo"]),
    ("Set up replication", &["invite", "join", "replicate", "leave", "check", "certs"]),
    ("Monitor replication", &["status", "lag", "backlog", "conflicts", "explain", "verify", "diff", "workers"]),
    ("Control replication", &["suspend", "resume", "retry", "release-deletes"]),
    ("Prepare for failover", &["failover-plan", "failover", "drill"]),
];

const STORE: Groups = &[
    ("Run a store", &["run"]),
    ("Manage capacity", &["plan", "pool"]),
    ("Manage nodes", &["nodes", "move-primary", "recover"]),
    (
        "Manage drives and buckets",
        &["heal-status", "lost", "usage", "locks", "lifecycle", "consumers", "drop-consumer"],
    ),
    ("Manage access", &["user", "group", "policy", "key", "explain-access"]),
];

/// Returns the template of `isthmus --help`.
pub(super) fn main() -> String {
    template::<Verb>(MAIN)
}

/// Returns the template of `isthmus store --help`.
pub(super) fn store() -> String {
    template::<StoreVerb>(STORE)
}

/// Builds a template that lists every visible command. Those in no group come last.
fn template<Commands: Subcommand>(groups: Groups) -> String {
    let parent = Commands::augment_subcommands(Command::new("parent"));
    let visible: Vec<&Command> = parent.get_subcommands().filter(|command| !command.is_hide_set()).collect();
    let width = visible.iter().map(|command| command.get_name().len()).max().unwrap_or_default();
    let grouped = |name: &&str| groups.iter().any(|(_, names)| names.contains(name));
    let others: Vec<&str> = visible.iter().map(|command| command.get_name()).filter(|name| !grouped(name)).collect();

    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    let all = groups.iter().copied().chain([("Other commands", others.as_slice())]);
    for (heading, names) in all.filter(|(_, names)| !names.is_empty()) {
        _ = writeln!(text, "\n{heading}:");
        for command in names.iter().filter_map(|name| parent.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            let aliases: String = command.get_visible_aliases().map(|alias| format!(" [alias: {alias}]")).collect();
            _ = writeln!(text, "  {:width$}  {about}{aliases}", command.get_name());
        }
    }
    text + "\nOptions:\n{options}{after-help}"
}
