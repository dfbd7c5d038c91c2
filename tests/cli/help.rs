//! How `--help` lists the commands, and the earlier names of renamed commands.
use super::{isthmus, stderr};

#[test]
fn help_lists_each_visible_command_once_under_a_heading() {
    let dir = tempfile::tempdir().expect("create a directory");
    let cli = isthmus_cli::command();
    let help = String::from_utf8(isthmus(dir.path(), &["--help"]).stdout).expect("UTF-8");
    assert!(help.contains("\nManage access:\n  user ") && help.contains("-s, --site"), "{help}");
    for command in cli.get_subcommands() {
        let listed = help.matches(&format!("\n  {} ", command.get_name())).count();
        assert_eq!(listed, usize::from(!command.is_hide_set()), "{}:\n{help}", command.get_name());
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
fn renamed_commands_work_under_both_names() {
    let dir = tempfile::tempdir().expect("create a directory");
    let run = |command: &str| isthmus(dir.path(), &command.split(' ').collect::<Vec<_>>());
    for (old, new, code) in [
        ("metrics --dir .", "metrics-reference --dir .", 0),
        ("release photos", "release-deletes photos", 2),
        ("store heal", "store heal-status", 2),
        ("failover --dry-run --peer ams", "failover-plan --peer ams", 2),
        ("--version", "version", 0),
        ("failover --peer ams --hand-over", "failover hand-over ams", 2),
        ("drill run --peer ams", "failover drill run ams", 2),
        ("suspend --rule photos", "rule suspend photos", 2),
        ("verify --rule photos", "rule verify photos", 2),
        ("store user list --socket ./none", "-s ./none user -ojson ls", 2),
        ("workers --json", "--json status --workers", 2),
        ("diff ./a ./a --bucket photos", "bucket diff photos ./a ./a", 2),
    ] {
        let output = run(old);
        assert_eq!(output.status.code(), Some(code), "{old}: {}", stderr(&output));
        assert_eq!(run(new), output, "{new}");
    }
    assert_eq!(run("failover --peer ams").status.code(), Some(64), "it must not seem to have failed over");
}
