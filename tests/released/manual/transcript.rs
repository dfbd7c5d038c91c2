//! Reads the commands of a code block, and compares the output that it shows with the real one.
use super::Block;
use anyhow::{Context, Result};
use regex::Regex;
use std::sync::LazyLock;

/// What differs between runs: times, sizes, IDs, keys and the outcome of elections.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"\d{4}-\d\d-\d\d[T ][\d:.]+Z|[\d.]+[KMGT]iB|[0-9a-f]{32,}|ISTK\w+|node\d is the primary in term \d+";
    Regex::new(pattern).expect("a valid pattern")
});

/// One command of a block.
pub struct Step {
    pub command: String,
    /// The exit code that the command's comment announces, or 0.
    pub exit_code: u8,
    /// The lines below the command in a `console` block.
    pub shown: String,
}

impl Step {
    pub fn new(line: &str) -> Step {
        let (command, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let codes = [("REFUSED", isthmus_support::exit::USAGE), ("exits with 1", 1)];
        let exit_code = codes.into_iter().find(|(start, _)| comment.starts_with(*start)).map_or(0, |(_, code)| code);
        Step { command: single_spaced(command), exit_code, shown: String::new() }
    }

    /// Whether the command only reports a state, so that a reader would repeat it until it prints what the page shows.
    pub fn is_repeated(&self) -> bool {
        let has = |words: &[&str]| self.command.split(' ').any(|word| words.contains(&word));
        let is_report = has(&["status", "list", "nodes", "verify", "plan", "late-writes"]);
        let is_history = self.command.starts_with("isthmus bucket restore ");
        !self.shown.is_empty() && (is_report || is_history) && !has(&["--to", "--accept"])
    }
}

pub fn steps(block: &Block) -> Vec<Step> {
    let prompt = if block.language == "console" { "$ " } else { "" };
    let mut steps: Vec<Step> = Vec::new();
    for line in block.text.replace("\\\n", " ").replace("|\n", "| ").replace("[\n", "[").lines() {
        match line.strip_prefix(prompt) {
            Some(command) => steps.push(Step::new(command)),
            None => steps.last_mut().expect("a command precedes its output").shown += &format!("{line}\n"),
        }
    }
    steps
}

fn single_spaced(line: &str) -> String {
    Vec::from_iter(line.split_whitespace()).join(" ")
}

/// Checks that each shown line begins a printed one, in order. Returns each variable value with the real one.
pub fn compare(shown: &str, printed: &str) -> Result<Vec<(String, String)>> {
    let masked = |line: &str| single_spaced(&VARIABLE.replace_all(line, "#"));
    let variables = |line: &str| Vec::from_iter(VARIABLE.find_iter(line).map(|found| found.as_str().to_owned()));
    let mut remaining = printed.lines();
    let mut values = Vec::new();
    for line in shown.lines().filter(|line| !line.is_empty()) {
        let start = masked(line.trim_end_matches("..."));
        let real = remaining.find(|real| masked(real).starts_with(&start));
        let real = real.with_context(|| format!("no line {line:?} in:\n{printed}"))?;
        values.extend(variables(line).into_iter().zip(variables(real)));
    }
    Ok(values)
}

#[test]
fn times_may_differ_but_words_counts_and_order_may_not() {
    let printed = "DONE  2 keys at 2030-05-06T07:08:09.010Z, and more\n\nNOTE  last\n";
    let values = compare("DONE 2 keys at 2027-01-02T03:04:05.006Z ...\nNOTE", printed).expect("the lines match");
    assert_eq!(values, [("2027-01-02T03:04:05.006Z".to_owned(), "2030-05-06T07:08:09.010Z".to_owned())]);
    for shown in ["FAILED  2 keys", "DONE  3 keys", "NOTE\nDONE"] {
        assert!(compare(shown, printed).is_err(), "{shown}");
    }
}
