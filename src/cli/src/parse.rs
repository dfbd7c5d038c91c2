//! Parses the command line: the tree of commands, with its global options, aliases and synonyms.
use super::{RequestArgs, help, tree};
use crate::shared::hints;
use clap::{Arg, ArgAction, Args as _, Command, CommandFactory, FromArgMatches};
use std::ffi::OsString;

/// Other words for the verbs that most nouns have.
const SYNONYMS: [(&str, &[&str]); 3] = [("list", &["ls"]), ("add", &["create"]), ("remove", &["rm", "delete"])];

/// First words that stand for several, which an alias of clap cannot do. Users have copied manifests that run them.
const SHORTHANDS: [(&str, &[&str]); 3] = [
    ("store", &["serve", "--only", "store"]),
    ("replicator", &["serve", "--only", "replicator"]),
    ("create-secrets", &["tools", "create-secrets"]),
];

/// A parsed command line.
#[derive(Debug)]
pub struct Invocation(Box<tree::Command>);

impl Invocation {
    /// Runs the command and returns its exit code.
    pub async fn run(self) -> u8 {
        Box::pin(self.0.run()).await
    }
}

/// Describes the commands that the manual documents.
pub(super) fn documented() -> Command {
    let root = tree::Command::command();
    let global = RequestArgs::augment_args(Command::new("global"));
    let template = help::template(&root);
    root.args(global.get_arguments()).help_template(template)
}

/// Describes the documented commands with their synonyms.
pub fn command() -> Command {
    with_synonyms(documented())
}

/// Adds the [`SYNONYMS`], and `--json` for `--output json`.
fn with_synonyms(mut command: Command) -> Command {
    if let Some((_, synonyms)) = SYNONYMS.iter().find(|(verb, _)| *verb == command.get_name()) {
        command = command.aliases(*synonyms);
    }
    if command.get_arguments().any(|option| option.get_id() == "output") {
        let json = Arg::new("json").long("json").action(ArgAction::SetTrue).conflicts_with("output").hide(true);
        command = command.arg(json).mut_arg("output", |output| output.default_value_if("json", "true", "json"));
    }
    command.mut_subcommands(with_synonyms)
}

/// Parses a command line that begins with the program's name.
///
/// # Errors
/// The arguments are invalid, or ask for help or the version.
pub fn parse(words: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Invocation, clap::Error> {
    hints::use_grammar(command);
    let mut root = command();
    let mut words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    expand_first_word(&mut words);
    move_global_options(&root, &mut words);

    let matches = root.try_get_matches_from_mut(words)?;
    Box::from_arg_matches(&matches).map(Invocation).map_err(|error| error.format(&mut root))
}

/// Replaces `version`, or one of the [`SHORTHANDS`], with what it stands for.
fn expand_first_word(words: &mut Vec<OsString>) {
    let Some(first) = words.get(1) else { return };
    if first == "version" {
        words[1] = "--version".into();
        return;
    }

    // Left as it is, a guess such as `store status` gets clap's suggestion of `storage`.
    let is_option_next = words.get(2).is_some_and(|next| next.as_encoded_bytes().starts_with(b"-"));
    if is_option_next && let Some((_, meaning)) = SHORTHANDS.iter().find(|(word, _)| first == *word) {
        words.splice(1..2, meaning.iter().map(OsString::from));
    }
}

/// Moves the root's options behind the command. With clap's own global options, a command that has no use for one would
/// silently ignore it.
fn move_global_options(root: &Command, words: &mut [OsString]) {
    let mut command = root;
    let mut options = 1..1;
    while let Some(word) = words.get(options.end).map(|word| word.to_string_lossy()) {
        if let Some(below) = command.find_subcommand(&*word) {
            command = below;
            words[options.start..=options.end].rotate_right(1);
            options = options.start + 1..options.end + 1;
        } else if let Some(length) = root.get_arguments().find_map(|option| length_of(option, &word)) {
            options.end += length;
        } else {
            break;
        }
    }
}

/// Returns the number of words that an option and its value take, if `word` is that option.
fn length_of(option: &Arg, word: &str) -> Option<usize> {
    let value = match word.strip_prefix("--") {
        Some(long) => long.strip_prefix(option.get_long()?).filter(|rest| rest.is_empty() || rest.starts_with('='))?,
        None => word.strip_prefix('-')?.strip_prefix(option.get_short()?)?,
    };
    Some(1 + usize::from(value.is_empty() && option.get_action().takes_values()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(line: &str) -> String {
        let invocation = parse(["isthmus"].into_iter().chain(line.split(' ')));
        format!("{:?}", invocation.unwrap_or_else(|error| panic!("{line}: {error}")))
    }

    #[test]
    fn the_systemd_unit_and_the_manifests_of_0_4_0_run_the_same_commands() {
        let of_store = "--config /etc/isthmus/store.yaml --create-drive-directories --wait-for-replicator";
        let of_hook = "--site=fra --trust-domain=example.org --site-certificates --peer-host=fra.example.org \
                       --s3-certificate --s3-host=s3.example.org --admin --console --user=ann";
        for (shipped, documented, options) in [
            ("site", "serve", "--config site.yaml"),
            ("store", "serve --only store", of_store),
            ("store", "serve --only store", "--config /etc/isthmus/store.yaml --new-store"),
            ("replicator", "serve --only replicator", "--config /etc/isthmus/replicator.yaml"),
            ("create-secrets", "tools create-secrets", of_hook),
        ] {
            assert_eq!(parsed(&format!("{shipped} {options}")), parsed(&format!("{documented} {options}")));
        }
    }

    #[test]
    fn a_shorthand_takes_no_subcommand() {
        let error = parse(["isthmus", "store", "pool", "list"]).expect_err("only storage has pools");
        assert!(error.to_string().contains("'storage'"), "{error}");
    }
}
