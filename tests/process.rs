//! Runs `isthmus` as a child process in a directory, with a log file there. The process is killed when its handle is
//! dropped.
use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::process::{Child, Command};

/// Starts it in `dir` with these arguments; what it says is added to the file `log` there.
pub fn spawn(dir: &Path, args: &[&str]) -> Child {
    spawn_with(dir, args, &[])
}

/// The same with these variables in its environment.
pub fn spawn_with(dir: &Path, args: &[&str], environment: &[(String, String)]) -> Child {
    let log = fs::OpenOptions::new().create(true).append(true).open(dir.join("log")).expect("open the log");
    Command::new(env!("CARGO_BIN_EXE_isthmus"))
        .args(args)
        .envs(environment.iter().map(|(name, value)| (name, value)))
        .current_dir(dir)
        .stdin(Stdio::null())
        .stdout(log.try_clone().expect("a second handle of the log"))
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .expect("start isthmus")
}

/// kill -9, and waits for the end.
pub async fn kill(mut child: Child) {
    child.start_kill().expect("kill -9");
    child.wait().await.expect("wait for the killed process");
}

/// The last lines of a log.
pub fn tail(log: &Path) -> String {
    let text = fs::read_to_string(log).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(12)..].join("\n")
}

/// Changes a file, which must hold what is replaced: it takes effect by itself.
#[track_caller]
pub fn rewrite(file: &Path, from: &str, to: &str) {
    let text = fs::read_to_string(file).expect("read a file of a site");
    assert!(text.contains(from), "{from} in {text}");
    fs::write(file, text.replace(from, to)).expect("write a file of a site");
}

/// Returns ports that are free, and that no other call in this process has returned.
///
/// They are below the range from which the kernel assigns ports to connections and to listeners on port 0. Tests that
/// run at the same time therefore cannot take one before its server starts, or while it restarts.
pub fn free_ports<const N: usize>() -> [u16; N] {
    const FIRST: u32 = 10_000;
    const COUNT: u32 = 14_000;
    static TRIED: AtomicU32 = AtomicU32::new(0);
    // Test processes that run at the same time begin far apart.
    let offset = std::process::id() % COUNT * 997;
    let next = || (FIRST + (offset + TRIED.fetch_add(1, Ordering::Relaxed)) % COUNT) as u16;
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    std::array::from_fn(|_| std::iter::repeat_with(next).take(COUNT as usize).find(is_free).expect("a free port"))
}

/// Posts JSON to an admin socket, with more patience than the CLI has. The error is the whole response.
pub async fn post<T: serde::de::DeserializeOwned>(
    socket: &Path,
    path: &str,
    body: &impl serde::Serialize,
) -> Result<T, String> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let body = serde_json::to_string(body).expect("JSON");
    let head = format!("POST {path} HTTP/1.0\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
    let mut stream = tokio::net::UnixStream::connect(socket).await.expect("connect to the admin socket");
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.expect("send the request");
    let mut response = String::new();
    let read = tokio::time::timeout(std::time::Duration::from_secs(90), stream.read_to_string(&mut response));
    read.await.expect("a response in time").expect("read the response");
    response.split_once("\r\n\r\n").and_then(|(_, body)| serde_json::from_str(body).ok()).ok_or(response)
}
