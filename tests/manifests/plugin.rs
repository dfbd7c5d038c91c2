//! Tests `bin/kubectl-isthmus` with a stand-in for kubectl that prints its arguments.
use super::root;
use std::fs::{self, File};
use std::process::Command;

/// Lists the pods in `$PODS` on standard output and its arguments on standard error. Other calls exit with 7.
const KUBECTL: &str = r#"#!/bin/sh
case "$*" in *"get pods"*) echo "$*" >&2; printf '%s' "$PODS"; exit ;; esac
printf '%s|' "$@"
case "$*" in *--stdin*) cat ;; esac
exit 7
"#;

struct Outcome {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn run(pods: &str, args: &[&str]) -> Outcome {
    let dir = tempfile::tempdir().expect("create a directory");
    fs::write(dir.path().join("input"), "the input").expect("write the input");
    // Another process writes the script, because a file that a forked test thread holds open cannot be executed.
    let write = ["-c", r#"printf '%s' "$0" > kubectl && chmod +x kubectl"#, KUBECTL];
    assert!(Command::new("sh").args(write).current_dir(dir.path()).status().expect("run sh").success());
    let output = Command::new(root().join("bin/kubectl-isthmus"))
        .args(args)
        .env("PATH", format!("{}:/usr/bin:/bin", dir.path().display()))
        .env("PODS", pods)
        .stdin(File::open(dir.path().join("input")).expect("open the input"))
        .output()
        .expect("run the plugin");
    let text = |bytes| String::from_utf8(bytes).expect("UTF-8");
    Outcome { code: output.status.code(), stdout: text(output.stdout), stderr: text(output.stderr) }
}

fn plugin(line: &str) -> Outcome {
    run("pod-0 True \n", &line.split_whitespace().collect::<Vec<_>>())
}

#[test]
#[ignore = "slow"]
fn every_command_reaches_the_pod_unchanged_and_returns_its_exit_code() {
    let cli = isthmus_cli::command();
    let mut queue = vec![(Vec::new(), &cli)];
    while let Some((path, command)) = queue.pop() {
        queue.extend(command.get_subcommands().map(|sub| ([&path[..], &[sub.get_name()]].concat(), sub)));
        if !command.has_subcommands() && path != ["object", "download"] {
            let args = [&path[..], &["photos/a b*", "", "--", "-n"]].concat();
            let outcome = run("pod-0 True \n", &args);
            let is_for_nodes = matches!(path[..], ["storage", "nodes" | "move-primary" | "recover"]);
            let component = if is_for_nodes { "store" } else { "replicator" };
            assert!(outcome.stderr.contains(&format!("component={component} ")), "{path:?}: {}", outcome.stderr);
            let expected = format!(
                "--namespace=isthmus|exec|--container={component}|pod-0|--|/usr/bin/isthmus|{}|",
                args.join("|")
            );
            assert_eq!((outcome.code, outcome.stdout), (Some(7), expected));
        }
    }
}

#[test]
fn the_cluster_and_namespace_are_chosen_in_any_position() {
    for line in [
        "--context fra --kubeconfig file -n storage rule lag",
        "rule --context=fra --kubeconfig=file lag --namespace storage",
        "rule lag -nstorage --context fra --kubeconfig file",
        "-n=storage rule lag --context fra --kubeconfig file",
    ] {
        let Outcome { stdout, stderr, .. } = plugin(line);
        assert!(stderr.starts_with("--context=fra --kubeconfig=file --namespace=storage get pods"), "{line}: {stderr}");
        assert!(stdout.starts_with("--context=fra|--kubeconfig=file|--namespace=storage|exec|"), "{line}: {stdout}");
        assert!(stdout.ends_with("/usr/bin/isthmus|rule|lag|"), "{line}: {stdout}");
    }
    for line in ["", "status -n", "status --context=", "status --context -n storage"] {
        assert_eq!(plugin(line).code, Some(64), "{line}");
    }
}

#[test]
fn standard_input_reaches_the_commands_that_read_it() {
    for line in ["user import - --from fra", "user add app --secret-key-file=-", "check /dev/stdin"] {
        assert!(plugin(line).stdout.ends_with("|the input"), "{line}");
    }
}

#[test]
fn a_download_into_the_pod_is_refused() {
    let Outcome { code, stdout, stderr } = plugin("object download photos/cat.jpg .");
    assert_eq!((code, stdout.as_str()), (Some(64), ""));
    assert!(stderr.contains("would stay in the pod"), "{stderr}");
    assert!(plugin("object download --help").stdout.ends_with("|object|download|--help|"));
}

#[test]
fn a_ready_pod_is_preferred() {
    assert!(
        run("old True 2030-01-01T00:00:00Z\nwaiting False \nready True \n", &["status"]).stdout.contains("|ready|")
    );
    assert!(run("waiting False \n", &["status"]).stdout.contains("|waiting|"));
    assert!(plugin("status --pod other").stdout.contains("|other|"));
    assert_eq!(run("", &["status"]).code, Some(2));
}

#[test]
fn drill_shows_the_resources() {
    assert_eq!(plugin("drill").stdout, "--namespace=isthmus|get|failoverdrills|");
    assert_eq!(plugin("drill weekly -o yaml").stdout, "--namespace=isthmus|get|failoverdrills|weekly|-o|yaml|");
}
