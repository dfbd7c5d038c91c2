//! Completes the commands that a message suggests with `--site`, because a site cannot know how the user reaches it.
use clap::Command;
use std::sync::OnceLock;

const PROGRAM: &str = "isthmus ";
/// What ends a command within a sentence, apart from a final full stop.
const ENDINGS: [&str; 11] = ["\n", "`", ";", ")", ", ", ". ", ".\n", ": ", "  ", " (", " or "];
/// How many words before a command can name its site, as in "run this at ams first".
const LEAD_WORDS_MAX: usize = 5;

/// Describes the whole command line. `parse` supplies it, because it depends on every command that prints a hint.
static GRAMMAR: OnceLock<fn() -> Command> = OnceLock::new();

pub(crate) fn use_grammar(describe: fn() -> Command) {
    GRAMMAR.get_or_init(|| describe);
}

/// Where a message tells the user to run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place<'a> {
    /// At the site that the user has asked.
    Here,
    Named(&'a str),
    /// At another site, which the words next to the command do not name.
    There,
}

/// Appends `option_for` its place to each command in `text` that takes `--site` and lacks it.
pub(crate) fn complete(text: &str, option_for: impl Fn(Place<'_>) -> String) -> String {
    let Some(&describe) = GRAMMAR.get() else { return text.into() };
    let mut parser = None;
    let (mut completed, mut copied, mut searched) = (String::new(), 0, 0);
    while let Some(start) = text[searched..].find(PROGRAM).map(|offset| searched + offset) {
        let (words, length) = read_command(&text[start..]);
        let end = start + length;
        let option = option_for(place(&text[..start], &text[end..]));

        // Prose can follow the program's name too, so the parser decides what a command is.
        if !option.is_empty() && lacks_site(parser.get_or_insert_with(describe), words) {
            completed += &text[copied..end];
            completed += &option;
            (copied, searched) = (end, end);
        } else {
            searched = start + PROGRAM.len();
        }
    }
    completed + &text[copied..]
}

/// Returns the words of the command with which `text` begins, as a shell would read them, and its length.
fn read_command(text: &str) -> (Vec<String>, usize) {
    let (mut words, mut word) = (Vec::new(), String::new());
    let (mut is_quoted, mut is_escaped, mut length) = (false, false, text.len());
    for (at, character) in text.char_indices() {
        let rest = &text[at..];
        let is_literal = is_quoted || is_escaped;
        if character == '\n' || !is_literal && (rest == "." || ENDINGS.iter().any(|ending| rest.starts_with(ending))) {
            length = at;
            break;
        }
        match character {
            '\'' if !is_escaped => is_quoted = !is_quoted,
            ' ' if !is_literal => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
        is_escaped = !is_literal && character == '\\';
    }
    words.push(word);
    (words, length)
}

/// Whether these words are a valid command once `--site` selects a running site.
fn lacks_site(parser: &mut Command, mut words: Vec<String>) -> bool {
    words.push("--site=any".into());
    let Ok(matches) = parser.try_get_matches_from_mut(words) else { return false };
    let mut leaf = &matches;
    while let Some((_, below)) = leaf.subcommand() {
        leaf = below;
    }
    leaf.try_contains_id("selected").unwrap_or(false)
}

/// Reads from the words around a command where it is to be run.
fn place<'a>(before: &'a str, after: &'a str) -> Place<'a> {
    let bare = |word: &'a str| word.trim_end_matches([':', ',', ';', '.', ')']);
    let named = |first: &'a str, second: Option<&'a str>| match (bare(first), second.map(bare)) {
        ("there", _) => Some(Place::There),
        ("at" | "At", Some("this")) => Some(Place::Here),
        ("at" | "At", Some(site)) => Some(Place::Named(site)),
        _ => None,
    };

    let mut following = after.strip_prefix("` ").unwrap_or_default().split_whitespace();
    if let Some(place) = following.next().and_then(|first| named(first, following.next())) {
        return place;
    }

    // In "waiting for space at ams: isthmus ...", the site belongs to the problem, and not to the command.
    let lead = before.trim_end_matches(['`', ' ', '\n']);
    let clause = ["\n", "; ", ". ", "  "].iter().fold(lead, |text, end| text.rsplit(*end).next().unwrap_or(text));
    let words = Vec::from_iter(clause.split(' '));
    let introduces = |word: &str| word.ends_with(',') || ["run", "Run", "this", "command"].contains(&word);
    let last_words = (words.len().saturating_sub(LEAD_WORDS_MAX)..words.len()).rev();
    let near = last_words.filter(|at| *at == 0 || introduces(words[at - 1]));

    // In "at ams, empty and remove it, or run isthmus ...", the site applies to the whole clause.
    let opens_with_site = matches!(words[..], ["at" | "At", site, ..] if site.ends_with(','));
    let mut candidates = near.chain(opens_with_site.then_some(0));
    candidates.find_map(|at| named(words[at], words.get(at + 1).copied())).unwrap_or(Place::Here)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Completes a text in which `@` and `%` mark where the options for this site and for ams belong.
    #[track_caller]
    fn check(marked: &str) {
        use_grammar(crate::command);
        let completed = complete(&marked.replace(['@', '%'], ""), |place| match place {
            Place::Here => "@".into(),
            Place::Named("ams") => "%".into(),
            Place::Named(_) | Place::There => String::new(),
        });
        assert_eq!(completed, marked);
    }

    #[test]
    fn every_command_of_a_message_gets_the_site() {
        check("Next: isthmus rule backlog --parked@, fix the cause, then isthmus rule retry --all@");
        check("if it is lost, run `isthmus failover force --lost fra@`. See isthmus status@.");
        check("run isthmus rule retry logs@ or isthmus rule resume logs@ (isthmus peer explain ams@)\nmore");
        check(r"run: isthmus bucket restore logs --to 1h --prefix='a; it'\''s, isthmus status. ' --yes@");
        check("no free space at ams: isthmus rule backlog --failed@");
    }

    #[test]
    fn a_command_for_another_site_never_gets_this_one() {
        check("upgrade it if it is older, and run at ams: isthmus replicate --all --recovery-window 30d%");
        check("Run this at ams first:\n\nisthmus replicate photos --from fra%");
        check("isthmus failover switch ams@; if this site is lost, at ams: isthmus failover force --lost fra%");
        check("run `isthmus peer explain fra%` at ams, or `isthmus status` there");
        check(
            "at ams, it has a backlog; see `isthmus rule backlog --failed%` at ams; to go on anyway, add --skip logs",
        );
        check("to match fra, run there: isthmus failover allow fra");
        check("once, at each site: isthmus failover allow --confirm-start");
        check("drills are not allowed; at the remote site, run: isthmus peer allow fra drills");
        check("run isthmus status at ams");
        check("ams has kept its copy; at ams, empty and remove it, or run `isthmus bucket resolve photos --keep%`");
    }

    #[test]
    fn prose_and_commands_without_a_running_site_stay_as_they_are() {
        check("ams is not an isthmus site; isthmus rule verify scans for them");
        check("isthmus status --site fra, `isthmus replicate --help`, isthmus serve ams, `isthmus install`");
    }
}
