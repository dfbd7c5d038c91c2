//! How `--help` lists the commands, and the earlier names of renamed commands.
use super::{isthmus, stderr};
use clap::CommandFactory;
use isthmus::cli::Cli;

#[test]
fn help_lists_each_visible_command_once_under_a_heading() {
    let dir = tempfile::tempdir().expect("create a directory");
    let main = Cli::command();
    let store = main.find_subcommand("store").expect("the store command");
    for (command, args, heading) in
        [(&main, &["--help"][..], "\nMonitor replication:\n"), (store, &["store", "--help"], "\nManage access:\n")]
    {
        let help = String::from_utf8(isthmus(dir.path(), args).stdout).expect("UTF-8");
        assert!(help.contains(heading), "{help}");
        for subcommand in command.get_subcommands() {
            let listed = help.matches(&format!("\n  {} ", subcommand.get_name())).count();
            assert_eq!(listed, usize::from(!subcommand.is_hide_set()), "{}:\n{help}", subcommand.get_name());
        }
    }
    for name in ["crds", "dashboards", "metrics"] {
        assert!(main.find_subcommand(name).expect(name).is_hide_set(), "{name}");
    }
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
    ] {
        let output = run(old);
        assert_eq!(output.status.code(), Some(code), "{old}: {}", stderr(&output));
        assert_eq!(run(new), output, "{new}");
    }
    assert_eq!(run("failover --peer ams").status.code(), Some(64), "it must not seem to have failed over");
}
