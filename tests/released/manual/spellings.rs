//! Checks that messages and the manual name only the commands and options that `--help` shows.
use super::super::source_code::read_sources;
use super::{pages, read, root};
use clap::Command;
use regex::Regex;
use std::path::Path;
use std::sync::LazyLock;

/// What precedes `isthmus` where it must be a command, rather than the product in a sentence.
const BEFORE_COMMANDS: [&str; 8] = ["`", "<code>", "<pre>", "run: ", "Next: ", "with: ", "kubectl ", "-- "];
/// An alias that only copies of an earlier systemd unit should use.
const SITE_ALIAS: &str = "site";

/// Returns the mentions of hidden or unknown commands in a text.
fn wrong_mentions(cli: &Command, text: &str) -> Vec<String> {
    static CONTINUATION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r" \\\n\s*").expect("a valid pattern"));
    let text = CONTINUATION.replace_all(text, " ");
    let mut wrong = Vec::new();
    let mut is_shell = false;
    for line in text.lines().map(str::trim) {
        if let Some(language) = line.strip_prefix("```") {
            is_shell = ["sh", "bash"].contains(&language);
        }
        for (at, name) in line.match_indices("isthmus ") {
            let before = &line[..at];
            let is_command = (is_shell && at == 0) || BEFORE_COMMANDS.iter().any(|start| before.ends_with(start));
            let mention = line[at + name.len()..].split(|c| "`\"<|;,)#".contains(c)).next().unwrap_or_default();
            let words = Vec::from_iter(mention.split(' ').take_while(|word| *word != "isthmus"));
            let first = words.first().copied().unwrap_or_default();
            let is_known = cli.get_subcommands().any(|it| it.get_name() == first);
            if (is_command || is_known) && !is_documented(cli, &words, is_command) {
                wrong.push(format!("isthmus {mention}"));
            }
        }
    }
    wrong
}

/// Follows the words down the tree. Unless `is_strict`, an unknown word is the rest of a sentence.
fn is_documented(command: &Command, words: &[&str], is_strict: bool) -> bool {
    let word = words.first().map_or("", |word| word.trim_end_matches([':', '.']));
    if command.has_subcommands() && word.starts_with(|c: char| c.is_ascii_lowercase()) && word != "help" {
        return match command.find_subcommand(word) {
            Some(below) => word != SITE_ALIAS && is_documented(below, &words[1..], is_strict),
            None => !is_strict,
        };
    }
    let mut options = words.iter().filter_map(|word| word.strip_prefix("--")?.split('=').next());
    !options.any(|name| command.get_arguments().any(|option| option.is_hide_set() && option.get_long() == Some(name)))
}

fn add_files(path: &Path, texts: &mut Vec<(String, String)>) {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.for_each(|entry| add_files(&entry.expect("read an entry").path(), texts)),
        Err(_) if path.extension().is_some_and(|extension| extension == "rs") => {}
        Err(_) => texts.extend(std::fs::read_to_string(path).map(|text| (path.display().to_string(), text))),
    }
}

#[test]
fn messages_and_the_manual_name_only_documented_commands() {
    let mut texts = Vec::from_iter(read_sources().into_iter().map(|(path, text)| (path.display().to_string(), text)));
    texts.extend(pages().iter().filter(|page| !page.ends_with("upgrading.md")).map(|page| (page.clone(), read(page))));
    for directory in ["src", "manifests", "crds"] {
        add_files(&root().join(directory), &mut texts);
    }
    let cli = isthmus_cli::command();
    let wrong = texts
        .iter()
        .flat_map(|(path, text)| wrong_mentions(&cli, text).into_iter().map(move |it| format!("{path}: {it}\n")));
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "these commands or options are hidden or unknown:\n{wrong}");
}

#[test]
fn hidden_and_unknown_commands_are_found_and_sentences_are_not() {
    let cli = isthmus_cli::command();
    for text in [
        "`isthmus site fra`",
        "run: isthmus \\\n    backlog",
        "Next: isthmus peer lists",
        "```sh\nisthmus nonsense\n```",
        "run isthmus status --json",
        "`isthmus store pool list`",
    ] {
        assert_eq!(wrong_mentions(&cli, text).len(), 1, "{text}");
    }
    let fine = "isthmus replicates to an isthmus site. Run `isthmus rule suspend logs --peer ams`.";
    assert_eq!(wrong_mentions(&cli, fine), [""; 0]);
}
