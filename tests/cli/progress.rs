//! A progress line fits the terminal, and leaves nothing behind.
use super::screen::{COLUMNS, Screen};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixListener;

/// How often the site reports that the restore is still waiting.
const WAITS: usize = 3;

/// Runs a restore that waits with a note of several rows, until the site answers with the list of restores `last`.
fn restore(term: &str, last: Value) -> Screen {
    let waiting = json!({"id": "1", "state": "waiting", "behind": ["ams has not confirmed it yet; ".repeat(8)]});
    let mut answers = vec![waiting.clone()];
    answers.extend(vec![json!([waiting]); WAITS - 1]);
    answers.push(last);

    let dir = tempfile::tempdir().expect("create a directory");
    let listener = UnixListener::bind(dir.path().join("admin.sock")).expect("bind the socket");
    std::thread::spawn(move || {
        let mut answers = answers.into_iter();
        for stream in listener.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            let head: Vec<String> = (&mut stream).lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
            if head.is_empty() {
                continue;
            }
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).expect("read the request body");

            let software = head[0].starts_with("GET /software").then(|| json!({"release": "0.4.0", "peers": {}}));
            let Some(answer) = software.or_else(|| answers.next()) else { return };
            let body = answer.to_string();
            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.get_mut().write_all(response.as_bytes()).expect("write the response");
        }
    });
    Screen::of(dir.path(), term, "bucket restore photos --to 1h --yes --site ./admin.sock")
}

fn restored() -> Value {
    json!([{"id": "1", "state": "restored"}])
}

#[test]
#[ignore = "slow"]
fn a_wide_progress_line_is_cut_and_erased() {
    let screen = restore("xterm", restored());
    assert!(screen.exit_code == Some(0) && screen.text().starts_with("RESTORED"), "{}", screen.text());

    assert_eq!(screen.erased.len(), WAITS, "{:#?}", screen.erased);
    for row in &screen.erased {
        assert!(row.starts_with("0 reverted") && row.len() >= COLUMNS - 2, "{row}");
    }
}

#[test]
#[ignore = "slow"]
fn an_error_replaces_the_progress_line() {
    let screen = restore("xterm", json!([]));
    let text = screen.text();
    assert!(text.contains("the site has lost the job") && !text.contains("reverted"), "{text}");
    assert_eq!(screen.erased.len(), WAITS, "{:#?}", screen.erased);
}

#[test]
#[ignore = "slow"]
fn a_dumb_terminal_gets_no_progress_line() {
    let screen = restore("dumb", restored());
    assert!(screen.erased.is_empty() && screen.text().contains("RESTORED"), "{}", screen.text());
}
