//! Checks backward compatibility with everything that has been released.
//!
//! `offered.txt` lists everything that scripts, manifests or alerts may depend on, one item per line, and is
//! append-only. The test fails if a listed item is missing from the product, or if the product offers an item that is
//! not listed.
//!
//! The items are extracted from the product's CLI, output, responses and source code.
mod admin;
mod binary;
mod configuration;
mod fields;
mod generated_files;
mod manual;
mod source_code;

use isthmus_support::exit;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The list, from the root of the repository.
const LIST: &str = "tests/released/offered.txt";
/// If this environment variable is set, the test adds the missing lines to the list.
const ADD_VARIABLE: &str = "ADD_OFFERED";

/// Facts of the form `SUBJECT: WHAT`, or a subject alone. The last word of a subject, after a dot or a space, is its
/// own name; the words before it are its owner.
type Facts = BTreeSet<String>;

/// Marks what people must specify. A release may drop this mark, because files and scripts that specify it still work.
const REQUIRED: &str = ", required";

/// Runs isthmus in `dir` and returns its output, whatever the exit code. It must print no errors.
fn isthmus(dir: &Path, args: &[&str]) -> String {
    let output = crate::harness::command().current_dir(dir).args(args).output().expect("run isthmus");
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(err.is_empty(), "isthmus {args:?}: {err}");
    out.into_owned()
}

/// Adds a verb with its arguments, and the verbs below it.
fn add_verbs(verb: &clap::Command, called: &str, facts: &mut Facts) {
    facts.insert(called.into());
    for argument in verb.get_arguments() {
        let name = match (argument.get_long(), argument.get_short(), argument.get_index()) {
            (Some(long), _, _) => format!("{called} --{long}"),
            (None, Some(short), _) => format!("{called} -{short}"),
            (None, None, place) => format!("{called} <{}>", place.expect("no option, so it has a place")),
        };
        let takes = if argument.get_action().takes_values() { "a value" } else { "no value" };
        let required = if argument.is_required_set() { REQUIRED } else { "" };
        facts.insert(format!("{name}: {takes}{required}"));
        if argument.get_num_args().is_some_and(|values| values.max_values() > 1)
            || matches!(argument.get_action(), clap::ArgAction::Append)
        {
            facts.insert(format!("{name}: more than one"));
        }
        facts.extend(argument.get_possible_values().iter().map(|value| format!("{name}: takes {}", value.get_name())));
        let short = argument.get_short().filter(|_| argument.get_long().is_some()).into_iter();
        let short =
            short.chain(argument.get_all_short_aliases().into_iter().flatten()).map(|short| format!("-{short}"));
        let long = argument.get_all_aliases().into_iter().flatten().map(|long| format!("--{long}"));
        facts.extend(short.chain(long).map(|other| format!("{name}: also {other}")));
    }
    for below in verb.get_subcommands() {
        let names = [below.get_name()].into_iter().chain(below.get_all_aliases());
        names.for_each(|name| add_verbs(below, &format!("{called} {name}"), facts));
    }
}

/// Everything the product offers.
async fn offered() -> Facts {
    let mut facts = Facts::new();
    let mut command = isthmus_cli::command();
    // This numbers the positional arguments. It also adds `help` everywhere, which is left out again below.
    command.build();
    add_verbs(&command, "command isthmus", &mut facts);
    facts.retain(|fact| !fact.contains(" help") && !fact.contains(" --help"));
    facts.extend(exit::ALL.map(|(code, meaning)| {
        let word = meaning.split([',', ':']).next().unwrap_or_default();
        format!("exit code {code}: {word}")
    }));
    generated_files::add_definitions(&mut facts);
    generated_files::add_metrics(&mut facts);
    source_code::add_variables(&mut facts);
    configuration::add_keys(&mut facts);
    admin::add_routes(&mut facts).await;
    facts
}

/// The subject of a fact.
fn subject(fact: &str) -> &str {
    fact.split(": ").next().unwrap_or_default()
}

/// Facts that are listed, but that the product lacks.
fn find_missing<'a>(listed: &'a Facts, offered: &Facts) -> Vec<&'a str> {
    let is_offered =
        |fact: &str| offered.contains(fact) || fact.strip_suffix(REQUIRED).is_some_and(|eased| offered.contains(eased));
    listed.iter().map(String::as_str).filter(|fact| !is_offered(fact)).collect()
}

/// Facts that the product offers and that are not listed yet, in two parts. The first may be added to the list. The
/// second are new requirements for something that is listed: they would break what people have written.
fn find_new<'a>(listed: &Facts, offered: &'a Facts) -> (Vec<&'a str>, Vec<&'a str>) {
    let subjects: BTreeSet<&str> = listed.iter().map(|fact| subject(fact)).collect();
    let is_demand = |fact: &&str| {
        let owner = subject(fact).rfind([' ', '.']).map(|end| &subject(fact)[..end]);
        fact.ends_with(REQUIRED) && owner.is_some_and(|owner| subjects.contains(owner))
    };
    let new = offered.iter().map(String::as_str).filter(|fact| !listed.contains(*fact));
    let (demands, added) = new.partition(is_demand);
    (added, demands)
}

/// The facts as indented lines.
fn indent(facts: &[&str]) -> String {
    facts.iter().map(|fact| format!("  {fact}\n")).collect()
}

/// Reads the comment at the head of the list, and its facts.
fn read_list() -> (String, Facts) {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(LIST)).expect("read the list");
    let (head, facts): (Vec<&str>, Vec<&str>) = text.lines().partition(|line| line.starts_with('#'));
    assert!(facts.is_sorted(), "the facts in {LIST} are not sorted");
    (head.join("\n"), facts.into_iter().map(String::from).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn what_was_released_is_offered_and_what_is_offered_is_listed() {
    let ((head, mut listed), offered) = (read_list(), offered().await);
    let (gone, (new, demands)) = (find_missing(&listed, &offered), find_new(&listed, &offered));
    let mut wrong = String::new();
    if !gone.is_empty() {
        let gone = indent(&gone);
        wrong +=
            &format!("Released, and gone or changed; somebody uses it, so bring it back beside what is new:\n{gone}");
    }
    if !demands.is_empty() {
        let demands = indent(&demands);
        wrong += &format!("New, and required: what was written for a release lacks it; give it a default:\n{demands}");
    }
    if !new.is_empty() && std::env::var_os(ADD_VARIABLE).is_none() {
        let new = indent(&new);
        wrong +=
            &format!("New, and not listed; add these lines to {LIST}, for good, or let `just offer` do it:\n{new}");
    }
    assert!(wrong.is_empty(), "\n{wrong}");
    if !new.is_empty() {
        listed.extend(new.iter().map(|fact| (*fact).to_owned()));
        let text: String = [head].into_iter().chain(listed).map(|line| line + "\n").collect();
        fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join(LIST), text).expect("write the list");
        println!("Added to {LIST}:\n{}", indent(&new));
    }
}

#[test]
fn a_list_only_grows_and_a_demand_may_only_be_dropped() {
    let facts = |all: &[&str]| all.iter().map(|fact| (*fact).to_owned()).collect::<Facts>();
    let listed = facts(&["config site", "config site drives: a list, required", "config site parity: a whole number"]);
    assert_eq!(find_missing(&listed, &listed), [""; 0]);
    let eased = facts(&["config site", "config site drives: a list", "config site parity: text"]);
    assert_eq!(find_missing(&listed, &eased), ["config site parity: a whole number"]);
    let more =
        ["config site name: text", "config site zone: text, required", "config zone", "config zone id: text, required"];
    let more = facts(&more);
    let (added, demands) = find_new(&listed, &more);
    assert_eq!(demands, ["config site zone: text, required"]);
    assert_eq!(added, ["config site name: text", "config zone", "config zone id: text, required"]);
}
