//! Black-box tests of the CLI: the complete demo with real processes, and the handling of invalid input.
use crate::harness::isthmus;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

mod demo;
mod help;
mod many_links;
mod old_site;
mod progress;
pub mod screen;
mod status;
mod terminal;

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// A configuration with these drives and parity.
fn config(dir: &Path, drives: &str, extra: &str) -> String {
    fs::create_dir_all(dir.join("rules")).expect("make the rule folder");
    fs::write(dir.join("secret-key"), "a-secret-key").expect("write the secret key");
    let text = format!(
        "store:\n  drives: [{drives}]\n  s3_listen: \"127.0.0.1:0\"\n  users: [{{access_key: demo, secret_key_file: secret-key}}]\n{extra}rules_dir: rules\nrefs_dir: refs\njournal: journal.sqlite\npeer_listen: \"127.0.0.1:0\"\nadmin_listen: \"127.0.0.1:0\"\n"
    );
    fs::write(dir.join("site.yaml"), text).expect("write the configuration");
    "site.yaml".into()
}

#[test]
#[ignore = "slow"]
fn the_demo_converges_through_a_kill() {
    let dir = tempfile::tempdir().expect("make a directory");
    for i in 0..120 {
        let folder = dir.path().join(format!("d{}", i % 7));
        fs::create_dir_all(&folder).expect("make a folder");
        fs::write(folder.join(format!("file {i}.txt")), vec![b'a' + (i % 26) as u8; 1 + i * 311])
            .expect("write a file");
    }
    let output = isthmus(dir.path(), &["demo", "-o", "json"]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    let last = stdout.lines().last().unwrap_or_default();
    let verdict: serde_json::Value =
        serde_json::from_str(last).unwrap_or_else(|e| panic!("{e}: {stdout}\n{}", stderr(&output)));
    assert_eq!(verdict["verdict"], "converged", "{verdict}\n{}", stderr(&output));
    assert_eq!(output.status.code(), Some(0));
    assert_eq!(verdict["mismatches"], 0);
    assert!(verdict["failover"]["lost"] == 0 && verdict["failover"]["writes"].as_u64() > Some(1), "{verdict}");
    assert!(verdict["versions"].as_u64() > Some(180), "{verdict}");
    assert!(verdict["conflicts"].as_u64() > Some(0), "keys written on two sites at once conflict: {verdict}");
}

#[test]
#[ignore = "slow"]
fn the_demo_on_three_nodes_loses_nothing_when_the_primary_is_killed() {
    let dir = tempfile::tempdir().expect("create a directory");
    for i in 0..20 {
        fs::write(dir.path().join(format!("file {i}")), vec![i as u8; 1 << i]).expect("write a file");
    }
    let output = isthmus(dir.path(), &["demo", "--nodes", "3", "-o", "json"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    let verdict: serde_json::Value = serde_json::from_slice(&output.stdout).expect("a JSON verdict");
    assert!(verdict["verdict"] == "converged" && verdict["nodes"] == 3 && verdict["lost_versions"] == 0, "{verdict}");
    assert!(verdict["versions"].as_u64() >= Some(80), "{verdict}");
    assert!(verdict["longest_outage_seconds"].as_f64() > Some(0.0), "{verdict}");
    assert_eq!(isthmus(dir.path(), &["demo", "--nodes", "2"]).status.code(), Some(64));
}

#[test]
fn an_unknown_key_is_refused_before_anything_starts() {
    let dir = tempfile::tempdir().expect("make a directory");
    let file = config(dir.path(), "d0, d1, d2, d3", "  drvies: 4\n");
    let output = isthmus(dir.path(), &["serve", "--config", &file]);
    assert_eq!(output.status.code(), Some(64), "{}", stderr(&output));
    assert!(stderr(&output).contains("drvies"), "{}", stderr(&output));
    assert!(!dir.path().join("d0").exists(), "no drive is touched");
}

#[test]
fn a_verb_whose_reader_is_gone_ends_without_a_word() {
    let dir = tempfile::tempdir().expect("make a directory");
    let (reader, writer) = std::io::pipe().expect("make a pipe");
    drop(reader);
    let mut verb = crate::harness::command();
    let output = verb.current_dir(dir.path()).args(["tools", "crds", "--dir", "."]).stdout(writer).output();
    let output = output.expect("run isthmus");
    assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(141), ""));
}

#[test]
fn an_impossible_layout_is_refused() {
    let dir = tempfile::tempdir().expect("make a directory");
    let file = config(dir.path(), "d0, d1, d2, d3", "  parity: 4\n");
    let output = isthmus(dir.path(), &["serve", "--config", &file]);
    assert_eq!(output.status.code(), Some(64), "{}", stderr(&output));
    assert!(stderr(&output).contains("parity"), "{}", stderr(&output));
}

#[test]
fn the_statement_that_decides_about_an_access_is_named() {
    let dir = tempfile::tempdir().expect("make a directory");
    let more = r#"  policies: [{name: own, document: {"Version": "2012-10-17", "Statement": [{"Sid": "Own", "Effect": "Allow",
    "Action": "s3:GetObject", "Resource": "arn:aws:s3:::logs/${aws:username}/*"}]}}]
"#;
    let file = config(dir.path(), "d0, d1, d2, d3", more);
    let text = fs::read_to_string(dir.path().join(&file)).expect("read it back");
    let text = text.replace("users: [", "users: [{access_key: ann, secret_key_file: secret-key, policies: [own]}, ");
    fs::write(dir.path().join(&file), text).expect("write the configuration");
    let policy = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
        "Resource": "arn:aws:s3:::logs/*", "Condition": {"IpAddress": {"aws:SourceIp": "10.0.0.0/8"}}}]}"#;
    fs::write(dir.path().join("bucket.json"), policy).expect("write the policy");
    let explain = |args: &[&str]| {
        let output = isthmus(dir.path(), &[&["policy", "check", "--config", &file], args].concat());
        (output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned(), stderr(&output))
    };
    let (code, said, _) = explain(&["ann", "s3:GetObject", "logs/ann/x"]);
    assert_eq!((code, said.as_str()), (Some(0), "allowed by Own of own"));
    assert_eq!(explain(&["ann", "s3:PutObject", "logs/ann/x"]).0, Some(1));
    assert_eq!(explain(&["demo", "s3:PutObject", "logs/x"]).0, Some(0));
    let from = |address| {
        explain(&["--bucket-policy", "bucket.json", "--condition", address, "anonymous", "s3:GetObject", "logs/x"])
    };
    assert_eq!(from("aws:SourceIp=10.1.2.3").1, "allowed by statement 1 of the policy of the bucket");
    assert_eq!(from("aws:SourceIp=11.1.2.3").0, Some(1));
    let open = ["--object-acl", "public-read", "anonymous", "s3:GetObject", "logs/x"];
    assert_eq!(explain(&open).1, "allowed by READ of the ACL of the object");
    let printed = r#"{"Owner": {"ID": "demo"}, "Grants": [{"Grantee": {"ID": "ann", "Type": "CanonicalUser"}, "Permission": "READ"}]}"#;
    fs::write(dir.path().join("acl.json"), printed).expect("write the ACL");
    assert_eq!(explain(&["--bucket-acl", "acl.json", "ann", "s3:ListBucket", "logs"]).0, Some(0));
    assert_eq!(explain(&["--bucket-acl", "acl.json", "anonymous", "s3:ListBucket", "logs"]).0, Some(1));
    assert_eq!(explain(&["--bucket-owner", "ann", "ann", "s3:DeleteBucket", "logs"]).0, Some(0));
    for (args, named) in [(["bob", "s3:GetObject", "logs"], "bob"), (["ann", "GetObject", "logs"], "s3:GetObject")] {
        let (code, _, said) = explain(&args);
        assert!(code == Some(64) && said.contains(named), "{said}");
    }
}

#[test]
fn wrong_usage_is_64() {
    let dir = tempfile::tempdir().expect("make a directory");
    assert_eq!(isthmus(dir.path(), &["nonsense"]).status.code(), Some(64));
    assert_eq!(isthmus(dir.path(), &["--help"]).status.code(), Some(0));
}

#[test]
fn a_process_that_is_not_there_is_unknown_not_healthy() {
    let dir = tempfile::tempdir().expect("make a directory");
    let output = isthmus(dir.path(), &["status", "--site", "./no.sock"]);
    assert_eq!(output.status.code(), Some(2));
    assert!(stderr(&output).contains("no.sock"));
}

/// Verbs of the command line, verbs of verbs too, by their words.
fn verbs(command: &clap::Command, words: &[String], all: &mut Vec<Vec<String>>) {
    for verb in command.get_subcommands() {
        let words = [words, &[verb.get_name().to_owned()]].concat();
        verbs(verb, &words, all);
        all.push(words);
    }
}

fn all_verbs() -> Vec<Vec<String>> {
    let mut all = Vec::new();
    verbs(&isthmus_cli::command(), &[], &mut all);
    assert!(all.len() > 20, "{all:?}");
    all
}

#[test]
fn completions_name_every_verb_and_their_shells_take_them() {
    let dir = tempfile::tempdir().expect("make a directory");
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = isthmus(dir.path(), &["tools", "completions", shell]);
        assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
        let script = String::from_utf8_lossy(&output.stdout);
        for verb in all_verbs() {
            assert!(script.contains(verb.last().expect("a word")), "{shell}: {verb:?}");
        }
    }
    assert_eq!(isthmus(dir.path(), &["tools", "completions", "dos"]).status.code(), Some(64));
}

#[test]
#[ignore = "needs zsh and fish"]
fn the_shells_parse_their_completion_scripts() {
    let dir = tempfile::tempdir().expect("make a directory");
    for shell in ["bash", "zsh", "fish"] {
        let file = dir.path().join(shell);
        fs::write(&file, isthmus(dir.path(), &["tools", "completions", shell]).stdout).expect("write the script");
        let parsed = Command::new(shell).arg("-n").arg(&file).output().expect(shell);
        assert!(parsed.status.success(), "{shell} -n: {}", stderr(&parsed));
    }
}

#[test]
fn the_manual_has_a_page_for_every_verb_and_says_the_exit_codes() {
    let dir = tempfile::tempdir().expect("make a directory");
    let output = isthmus(dir.path(), &["tools", "man", "--dir", "man1"]);
    assert_eq!(output.status.code(), Some(0), "{}", stderr(&output));
    for words in all_verbs().into_iter().chain([Vec::new()]) {
        let name = [vec!["isthmus".to_owned()], words].concat().join("-");
        let page = fs::read_to_string(dir.path().join("man1").join(format!("{name}.1")));
        let page = page.unwrap_or_else(|e| panic!("{name}: {e}"));
        assert!(page.contains(".TH") && page.contains(".SH SYNOPSIS") && page.len() > 200, "{name}:\n{page}");
    }
    let page = fs::read_to_string(dir.path().join("man1/isthmus.1")).expect("the first page");
    for (code, meaning) in isthmus_support::exit::ALL {
        assert!(page.contains(&format!("{code}  {meaning}")), "{code} {meaning}:\n{page}");
    }
}

#[test]
#[ignore = "release: many commands"]
fn whoever_cannot_be_reached_is_unknown_in_every_verb_that_asks() {
    let dir = tempfile::tempdir().expect("make a directory");
    let asking: [&[&str]; 13] = [
        &["status"],
        &["rule", "lag"],
        &["rule", "backlog"],
        &["rule", "conflicts"],
        &["object", "locate", "bucket/key"],
        &["rule", "retry", "rule"],
        &["rule", "suspend", "rule"],
        &["rule", "resume", "rule"],
        &["rule", "release", "rule"],
        &["rule", "verify", "rule"],
        &["failover", "drill", "list"],
        &["failover", "drill", "abort"],
        &["failover", "plan", "ams"],
    ];
    for verb in asking {
        for format in ["table", "wide", "json", "yaml"] {
            let output = isthmus(dir.path(), &[verb, &["--site", "./nobody.sock", "-o", format]].concat());
            assert_eq!(output.status.code(), Some(2), "{verb:?} {format}: {}", stderr(&output));
            assert!(
                stderr(&output).contains("nobody.sock") && output.stdout.is_empty(),
                "{verb:?}: {}",
                stderr(&output)
            );
        }
        let output = isthmus(dir.path(), &[verb, &["--site", "./nobody.sock", "-o", "xml"]].concat());
        assert_eq!(output.status.code(), Some(64), "{verb:?}");
    }
    assert_eq!(isthmus(dir.path(), &["certificates"]).status.code(), Some(64));
    assert_eq!(isthmus(dir.path(), &["--version"]).status.code(), Some(0));
}
