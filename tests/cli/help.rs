//! How `--help` lists the commands, and what other spellings do.
use super::{isthmus, stderr};

#[test]
fn help_lists_each_command_once_under_a_heading() {
    let dir = tempfile::tempdir().expect("create a directory");
    let cli = isthmus_cli::command();
    let help = String::from_utf8(isthmus(dir.path(), &["--help"]).stdout).expect("UTF-8");
    assert!(help.contains("\nManage access:\n  user ") && help.contains("-s, --site"), "{help}");
    for command in cli.get_subcommands() {
        let listed = help.matches(&format!("\n  {} ", command.get_name())).count();
        assert_eq!(listed, 1, "{}:\n{help}", command.get_name());
    }
    cli.debug_assert();
}

#[test]
fn a_wrong_guess_creates_nothing_and_gets_a_hint() {
    let dir = tempfile::tempdir().expect("create a directory");
    for (line, hint) in [
        ("site list --listen 127.0.0.1:0", "isthmus peer list"),
        ("serve status --listen 127.0.0.1:0", "--name status"),
        ("serve fra --only store", "cannot be used with"),
        ("serve --kubeconfig none", "--only replicator"),
        ("-s fra check .", "unexpected argument '-s'"),
        ("status fra", "expected a profile, a directory or a URL"),
        ("stor", "'storage'"),
        ("bucket remove photos/cat.jpg", "lower-case letters"),
    ] {
        let output = isthmus(dir.path(), &Vec::from_iter(line.split(' ')));
        let text = stderr(&output);
        assert!(output.status.code() == Some(64) && text.contains(hint) && !text.contains("'store'"), "{line}: {text}");
    }
    assert_eq!(dir.path().read_dir().expect("list the directory").count(), 0);
}

#[test]
fn synonyms_and_global_options_run_the_same_command() {
    let dir = tempfile::tempdir().expect("create a directory");
    let run = |command: &str| isthmus(dir.path(), &command.split(' ').collect::<Vec<_>>());
    for (documented, guessed, code) in [
        ("--version", "version", 0),
        ("rule suspend photos", "rule pause photos", 2),
        ("user list --site ./none", "-s ./none user -ojson ls", 2),
        ("status --workers --output json", "--json status --workers", 2),
    ] {
        let output = run(documented);
        assert_eq!(output.status.code(), Some(code), "{documented}: {}", stderr(&output));
        assert_eq!(run(guessed), output, "{guessed}");
    }
}

#[test]
fn a_removed_spelling_is_refused() {
    let dir = tempfile::tempdir().expect("create a directory");
    for line in [
        "failover --peer ams --hand-over",
        "failover switch --peer ams",
        "status --socket ./none",
        "store user list",
        "store run --config store.yaml",
        "verify photos",
    ] {
        let output = isthmus(dir.path(), &Vec::from_iter(line.split(' ')));
        assert!(output.status.code() == Some(64) && stderr(&output).contains("Usage:"), "{line}: {output:?}");
    }
}

#[test]
fn the_removed_variable_does_not_send_a_command_to_the_default_site() {
    let mut remove = crate::harness::command();
    remove.args(["user", "remove", "ann"]).env("ISTHMUS_PROFILE", "ams");
    assert!(crate::harness::ended(&remove.output().expect("run isthmus"), 64).contains("set ISTHMUS_SITE"));
}
