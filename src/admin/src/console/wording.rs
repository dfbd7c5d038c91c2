//! Rewrites the messages of status reports, which are written for the command line, for the console's pages. Pure.
use regex::Regex;
use std::sync::LazyLock;

/// Patterns and their replacements. A command stays in a message if the console has no equivalent.
const REWRITES: &[(&str, &str)] = &[
    (r" \(os error \d+\)", ""),
    (r"\b(node \S+): it is down", "$1 is down"),
    (r#"^([a-z ]+ "[^"]*") already exists;.*"#, "The $1 already exists."),
    ("WHY column", "Replication page"),
    ("STORE section", "Storage page"),
    ("SCANS section", "output of isthmus status"),
    (r": isthmus peer explain [\w.-]+", ": see the Sites page"),
    (r": (see )?isthmus storage (lost|nodes|status)", ": see the Storage page"),
    (": isthmus rule lag", ": see the Replication page"),
    (r": isthmus (rule|peer) resume [^;]+", ": resume them on the Replication page"),
    (r"see `?isthmus rule backlog( --\w+)?`?", "see Needs attention"),
    ("run isthmus rule retry --all", "retry them"),
    (r"run isthmus rule suspend [\w.-]+", "suspend the rule"),
    (r"^isthmus (rule|peer) suspend .*", "An administrator has suspended the $1."),
    ("(see|run) `isthmus failover late-writes ?[^`]*`", "see Failover > Late writes"),
    ("run `isthmus failover active-active`", "make all sites active"),
    (r"run: isthmus peer allow (\S+) drills", "open Replication > Sites and choose Allow drills for $1"),
    ("with --scope site --through URL", "with a drill of the whole site, from the command line"),
    (r"^ReplicationRule/\S+ spec\.recoveryPointObjective:", "The lag objective"),
    (r"^ReplicationRule/\S+ spec\.bandwidthLimit:", "The bandwidth limit"),
    (r"run: isthmus bucket quota \S+( --\w+ \d+)+", "raise it in the bucket's settings"),
    ("see `isthmus status` there", "see the overview there"),
];

static PATTERNS: LazyLock<Vec<(Regex, &str)>> = LazyLock::new(|| {
    REWRITES.iter().map(|(pattern, text)| (Regex::new(pattern).expect("the patterns are valid"), *text)).collect()
});

/// Returns a message without error numbers, and with pages and buttons in the place of commands.
pub fn for_browser(message: &str) -> String {
    PATTERNS.iter().fold(message.to_owned(), |text, (pattern, new)| pattern.replace_all(&text, *new).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages are read from their source, so that a new or reworded reference is noticed too.
    #[test]
    fn no_reason_refers_to_a_part_of_the_status_command() {
        let refers_to_cli = |line: &str| {
            let mut before = [" section", " column"].into_iter().filter_map(|part| line.split_once(part));
            before.any(|(text, _)| text.ends_with(|last: char| last.is_ascii_uppercase()))
        };
        let source = include_str!("../../../report/src/health.rs");
        let messages: Vec<&str> = source.lines().filter(|line| line.contains('"') && refers_to_cli(line)).collect();
        assert!(!messages.is_empty());
        for message in messages {
            assert!(!refers_to_cli(&for_browser(message)), "{message}");
        }
    }
}
