//! The fixtures that several suites share. [`Site`] runs one site, and [`pair`], [`mesh`] and [`fleet`] connect several.
//! This file runs `isthmus` as child processes, and hands out ports for them.
pub mod cores;
pub mod endpoint;
pub mod files;
pub mod fleet;
pub mod following;
mod handle;
pub mod http;
pub mod mesh;
pub mod objects;
pub mod pair;
pub mod rng;
pub mod servers;
mod site;
pub mod socket;
mod switches;

pub use handle::Process;
pub use site::{Layout, Site};

use crate::harness::endpoint::Endpoint;
use crate::wait;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use tokio::net::TcpSocket;

/// The binary under test.
pub const ISTHMUS: &str = env!("CARGO_BIN_EXE_isthmus");

thread_local! {
    /// The log files of the processes that this thread's test has started.
    static LOGS: RefCell<BTreeSet<PathBuf>> = const { RefCell::new(BTreeSet::new()) };
}

/// Returns a command for the binary under test. It does not inherit the developer's credentials or endpoints.
pub fn command() -> Command {
    isolated(Path::new(ISTHMUS))
}

fn isolated(program: &Path) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if ["ISTHMUS_", "AWS_", "OTEL_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    // The developer's default profile must not receive the commands of a test.
    command.env("ISTHMUS_PROFILES_FILE", "/nonexistent/profiles.yaml");
    command.env("AWS_EC2_METADATA_DISABLED", "true").stdin(Stdio::null());
    command
}

/// Like [`command`], for async tests. The process is killed when its handle is dropped.
pub fn async_command() -> tokio::process::Command {
    let mut command = tokio::process::Command::from(command());
    command.kill_on_drop(true);
    command
}

/// Appends the output of a command to a file that [`logs`] includes.
pub fn with_log(mut command: Command, log: &Path) -> Command {
    LOGS.with_borrow_mut(|logs| logs.insert(log.into()));
    let log = fs::OpenOptions::new().create(true).append(true).open(log).expect("open the log");
    command.stdout(log.try_clone().expect("a second handle of the log")).stderr(log);
    command
}

/// Returns the end of the log of each process that this test has started.
pub fn logs() -> String {
    LOGS.with_borrow(|logs| {
        Vec::from_iter(logs.iter().map(|log| format!("{}:\n{}", log.display(), tail(log)))).join("\n")
    })
}

/// Runs a command in `dir` to its end.
pub fn isthmus(dir: &Path, args: &[&str]) -> Output {
    without_panic(command().current_dir(dir).args(args).output().expect("run isthmus"))
}

/// Runs `isthmus` in a directory, with an endpoint's keys in the AWS variables. Returns the exit code, and the standard
/// output followed by the standard error.
pub async fn isthmus_with_keys(dir: &Path, keys: &Endpoint, args: &[&str]) -> (i32, String) {
    let mut command = async_command();
    command.args(args).current_dir(dir).envs(keys.environment());
    let output = tokio::time::timeout(2 * wait::DEADLINE, command.output()).await;
    let output = output.unwrap_or_else(|_| panic!("isthmus {args:?} does not end")).expect("run isthmus");
    (output.status.code().unwrap_or(-1), text(&output))
}

/// Returns the first lines of the first panic in the output of a process.
fn panic_in(output: &[u8]) -> Option<String> {
    let text = String::from_utf8_lossy(output);
    Some(Vec::from_iter(text[text.find("panicked at ")?..].lines().take(4)).join("\n"))
}

fn without_panic(output: Output) -> Output {
    assert_eq!(panic_in(&output.stderr), None);
    output
}

/// Returns the standard output followed by the standard error. It fails if the command has panicked.
pub fn text(output: &Output) -> String {
    assert_eq!(panic_in(&output.stderr), None);
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

/// Checks the exit code of a command, and returns its [`text`].
#[track_caller]
pub fn ended(output: &Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{}", text(output));
    text(output)
}

/// Runs a command line in `dir`, checks its exit code, and returns what it printed.
#[track_caller]
pub fn said(dir: &Path, line: &str, code: i32) -> String {
    let output = isthmus(dir, &line.split(' ').collect::<Vec<_>>());
    let said = text(&output);
    assert_eq!(output.status.code(), Some(code), "isthmus {line}: {said}");
    said
}

/// Returns the arguments that start a `site`, a `store` or a `replicator`. The role may be followed by flags.
pub fn serving<'a>(role: &'a str, config: &'a str) -> Vec<&'a str> {
    let mut words = role.split(' ').peekable();
    let serve: &[&str] = if words.next_if_eq(&"site").is_some() { &["serve"] } else { &["serve", "--only"] };
    serve.iter().copied().chain(words).chain(["--config", config]).collect()
}

/// Starts a [`Process`] with its defaults.
pub fn spawn(dir: &Path, args: &[&str]) -> Process {
    Process::new(dir, args).spawned()
}

/// Returns a size from `/proc/PID/status`.
pub fn memory_bytes(id: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{id}/status")).expect("the process runs");
    let kib = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1)?.parse::<u64>().ok());
    kib.expect(field) << 10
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

/// Returns the address of a loopback port.
pub fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Returns ports that are free, and that no other call in any running test process has returned.
///
/// They are below the range from which the kernel assigns ports to connections and to listeners on port 0. Tests that
/// run at the same time therefore cannot take one before its server starts, or while it restarts.
pub fn free_ports<const N: usize>() -> [u16; N] {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().expect("no panic while held");
    // The probe does not listen, so a child that another thread is starting cannot block the port by inheriting it.
    let is_free = |port: &u16| {
        let probe = TcpSocket::new_v4().expect("create a socket");
        probe.set_reuseaddr(true).and_then(|()| probe.bind((Ipv4Addr::LOCALHOST, *port).into())).is_ok()
    };
    std::array::from_fn(|_| {
        loop {
            match unused.find(is_free) {
                Some(port) => return port,
                None => *unused = claim_ports(),
            }
        }
    })
}

/// Claims a block of TCP ports until this process ends. The lock is a UDP socket on the block's first port.
fn claim_ports() -> Range<u16> {
    const FIRST: u32 = 10_000;
    const BLOCKS: u32 = 200;
    const SIZE: u16 = 50;
    // Processes begin at different blocks, so that a port is not reused as soon as its test has ended.
    for block in (0..BLOCKS).map(|offset| (std::process::id() + offset) % BLOCKS) {
        let first = (FIRST + block * u32::from(SIZE)) as u16;
        if let Ok(lock) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) {
            std::mem::forget(lock);
            return first..first + SIZE;
        }
    }
    panic!("all test ports are taken");
}
