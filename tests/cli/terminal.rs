//! Text from users and peers stays text in the output of every command.
use super::isthmus;
use crate::source_dirs;
use isthmus_drill::Plan;
use isthmus_drill::report::{Report, Verdict};
use isthmus_report::answer::{ConflictReport, Explained, RowReport, VersionRow};
use isthmus_report::{
    ConsumerReport, DriveReport, LinkReport, LinkVerify, PeerReport, ProblemReport, Problems, Sample, SiteReport,
    StoreReport, VerifyReport,
};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// Clears the screen, starts a line of its own, and reverses the text after it.
const TEXT: &str = "a\u{1b}[2J\r\nFORGED\u{7f}\u{9b}\u{2028}\u{202e}z";

fn site() -> SiteReport {
    let text = || TEXT.to_owned();
    let peer = PeerReport { peer: "ams".into(), last_error: Some(text()), ..PeerReport::default() };
    let link = LinkReport { rule: text(), peer: "ams".into(), last_error: Some(text()), ..LinkReport::default() };
    let drives = vec![DriveReport { offline: Some(text()), ..DriveReport::default() }];
    SiteReport {
        peers: vec![peer],
        links: vec![link],
        problems: Problems {
            rejected: vec![ProblemReport { message: text(), ..ProblemReport::default() }],
            ..Problems::default()
        },
        store: Some(StoreReport { drives, event_troubles: vec![text()], ..StoreReport::default() }),
        ..SiteReport::default()
    }
}

/// The response of a site that has `TEXT` wherever a user or a peer can put it. `None` refuses the request.
fn response(target: &str) -> Option<Value> {
    let text = || TEXT.to_owned();
    Some(match target.split('?').next()? {
        "/status" => json!(site()),
        "/software" => json!({"release": "0.4.0", "peers": {}}),
        "/suspend" => json!(site().links),
        "/rows" => json!([RowReport { key: text(), reason: text(), ..RowReport::default() }]),
        "/conflicts" => json!([ConflictReport { key: text(), ..ConflictReport::default() }]),
        "/consumers" => json!([ConsumerReport { consumer: text(), ..ConsumerReport::default() }]),
        "/explain" => json!(Explained { key: text(), not_in_force: vec![text()], ..Explained::default() }),
        "/versions" if target.contains("after_key") => json!([]),
        "/versions" => json!([VersionRow { key: text(), id: "null".into(), state: target.rsplit('?').next()?.into() }]),
        "/locks" => {
            let version =
                json!({"key": TEXT, "version_id": "1", "written": 0, "bytes": 0, "etag": "", "legal_hold": true});
            json!({"versions": [version]})
        }
        "/lost" => {
            let version =
                json!({"bucket": "b", "key": TEXT, "version_id": "1", "bytes": 0, "found_at": 0, "reason": TEXT});
            json!({"versions": [version], "incomplete": TEXT})
        }
        "/verify" => {
            let samples = vec![Sample { key: text(), ..Sample::default() }];
            let link = LinkVerify { samples, error: Some(text()), ..LinkVerify::default() };
            json!(VerifyReport { links: vec![link], ..VerifyReport::default() })
        }
        "/drill" => {
            let mut report = Report::begun(Plan { peer: text(), ..Plan::of_a_former_life("0123456789ab") }, "fra", 0);
            (report.verdict, report.left_to_a_person) = (Verdict::Fail, vec![text()]);
            json!(report)
        }
        _ => return None,
    })
}

/// Serves `response` on a socket until the test process ends. `version_state` makes two sites differ.
fn serve(socket: &Path, version_state: &'static str) {
    let listener = UnixListener::bind(socket).expect("bind the socket");
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            let head: Vec<String> = (&mut stream).lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
            let Some(target) = head.first().and_then(|line| line.split(' ').nth(1)) else { continue };
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).expect("read the request body");
            let (status, body) = match response(&format!("{target}?{version_state}")) {
                Some(value) => (200, value.to_string()),
                None => (400, TEXT.into()),
            };
            let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.get_mut().write_all(response.as_bytes()).expect("write the response");
        }
    });
}

/// Runs a command and checks its output; returns standard output.
fn run_checked(dir: &Path, args: &[&str]) -> String {
    let output = isthmus(dir, args);
    let all = String::from_utf8([&output.stdout[..], &output.stderr].concat()).expect("UTF-8");
    assert!(all.contains("FORGED"), "{args:?} does not show the text: {all:?}");
    let is_raw = |c: char| c != '\n' && c.is_control() || matches!(c, '\u{2028}' | '\u{202e}');
    assert!(!all.contains(is_raw), "{args:?}: {all:?}");
    assert!(!all.lines().any(|line| line.trim_start().starts_with("FORGED")), "{args:?}: {all:?}");
    let is_flattened = all.matches(r"\n").count() > all.matches(r"\nFORGED").count();
    assert!(!is_flattened, "{args:?} passes a table to say! as a value; print it with say_all!: {all}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn contains_text(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains(TEXT),
        Value::Array(items) => items.iter().any(contains_text),
        Value::Object(fields) => fields.values().any(contains_text),
        _ => false,
    }
}

#[test]
fn reports_escape_text_and_json_and_yaml_keep_it() {
    let dir = tempfile::tempdir().expect("create a directory");
    serve(&dir.path().join("admin.sock"), "a");
    serve(&dir.path().join("other.sock"), "b");
    for command in [
        "status",
        "rule lag",
        "rule backlog",
        "rule backlog --failed",
        "rule conflicts",
        "object locate photos/key",
        "peer explain ams",
        "peer suspend ams",
        "rule verify photos",
        "bucket diff photos admin.sock other.sock",
        "failover drill report",
        "failover plan ams",
        "storage status",
        "bucket consumers",
        "bucket locks photos",
        "storage lost",
    ] {
        let run = |format| run_checked(dir.path(), &command.split(' ').chain(["-o", format]).collect::<Vec<_>>());
        let table = run("wide");
        assert!(table.lines().count() > 1, "{command} lost its own line breaks: {table}");
        let json: Value = serde_json::from_str(&run("json")).expect(command);
        assert!(contains_text(&json), "{command}: {json}");
        let yaml: Value = serde_saphyr::from_str(&run("yaml")).expect(command);
        assert!(contains_text(&yaml), "{command}: {yaml}");
    }
    run_checked(dir.path(), &["failover", "drill", "report", "--markdown"]);
}

#[test]
fn errors_escape_text() {
    let dir = tempfile::tempdir().expect("create a directory");
    serve(&dir.path().join("admin.sock"), "a");
    for args in [
        &["rule", "retry", "--all"][..],
        &["peer", "remove", "ams"],
        &["peer", "invite", "ams"],
        &["replicate", "photos", "--to", "ams"],
        &["bucket", "lifecycle", "photos"],
        &["user", "list"],
        &["object", "locate", TEXT],
        &["status", TEXT],
        &["check", TEXT],
        &["serve", "--only", "store", "--config", TEXT],
        &["demo", "--from", TEXT],
    ] {
        run_checked(dir.path(), args);
    }
}

fn sources(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("read a source directory") {
        let path = entry.expect("read an entry").path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn no_code_prints_without_escaping() {
    // The files that escape what they print, and completions, whose script has no text from users.
    let printers = [
        "src/support/src/words/terminal.rs",
        "src/cli/src/shared/output.rs",
        "src/telemetry/src/lib.rs",
        "src/cli/src/tools/completions.rs",
    ];
    let direct = regex::Regex::new(r"\b(print|println|eprint|dbg|std::eprintln)!|\bio::std(out|err)\b").unwrap();
    // `say!` escapes for people, which would make JSON invalid. `output::data` prints JSON.
    let raw_json = regex::Regex::new(r"say!\(.*serde_json::").unwrap();
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files = Vec::new();
    source_dirs().iter().for_each(|dir| sources(dir, &mut files));
    printers.iter().for_each(|file| assert!(root.join(file).exists(), "{file} does not exist"));
    let mut found = Vec::new();
    for file in &files {
        let name = file.strip_prefix(root).expect("below the root").to_string_lossy();
        if name.contains("tests") || printers.contains(&&*name) {
            continue;
        }
        // `isthmus_support` replaces `eprintln!` in itself, and in the crates that import its macros.
        let crate_dir: PathBuf = name.split('/').take(2).collect();
        let library = std::fs::read_to_string(root.join(crate_dir).join("src/lib.rs")).unwrap_or_default();
        let has_std_eprintln =
            !name.starts_with("src/support/") && !library.contains("#[macro_use]\nextern crate isthmus_support;");
        let text = std::fs::read_to_string(file).expect("read a source file");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let prints = |line: &&str| {
            direct.is_match(line) && !line.contains("is_terminal()")
                || raw_json.is_match(line)
                || has_std_eprintln && line.contains("eprintln!")
        };
        let lines = code.lines().map(str::trim).filter(|line| !line.starts_with("//"));
        found.extend(lines.filter(prints).map(|line| format!("{name}: {line}")));
    }
    assert!(found.is_empty(), "print with say!, eprintln! or cli::output instead: {found:#?}");
}
