//! Runs MinIO's command-line client against a store, which has the alias `s`.
use crate::wait;
use anyhow::ensure;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::process::Command;
use tokio::time::timeout;

const PROGRAM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/target/everyday/bin/mc");
const TIMEOUT: Duration = Duration::from_mins(2);

pub struct Mc {
    dir: PathBuf,
    url: String,
    keys: String,
}

impl Mc {
    /// Returns a client that runs in `dir`, or `None` if it is not installed. `keys` is `ACCESS:SECRET[:TOKEN]`.
    pub fn new(dir: &Path, url: &str, keys: &str) -> Option<Mc> {
        if !Path::new(PROGRAM).exists() {
            return None;
        }
        Some(Mc { dir: dir.into(), url: url.into(), keys: keys.into() })
    }

    pub fn with_keys(&self, keys: &str) -> Mc {
        Mc { dir: self.dir.clone(), url: self.url.clone(), keys: keys.into() }
    }

    /// Prepares a command whose arguments are separated by spaces.
    pub fn command(&self, args: &str) -> Command {
        let mut command = Command::new(PROGRAM);
        command.args(["--config-dir", "mc", "--quiet"]).args(args.split(' ')).current_dir(&self.dir);
        command.env("MC_HOST_s", self.url.replace("://", &format!("://{}@", self.keys)));
        command
    }

    /// Runs a command, and returns its exit code and output.
    pub async fn run(&self, args: &str) -> (u16, String) {
        let output = timeout(TIMEOUT, self.command(args).kill_on_drop(true).output()).await.expect(args).unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        println!("mc {args}\n{text}");
        (u16::from(!output.status.success()), text)
    }

    /// Runs commands, each with its expected exit code and a part of its output.
    pub async fn expect(&self, commands: &[(&str, u16, &str)]) {
        for (args, expected, part) in commands {
            let (code, text) = self.run(args).await;
            assert!(code == *expected && text.contains(part), "mc {args}: expected {expected} with {part:?}: {text}");
        }
    }

    /// Repeats a command until it succeeds and prints all `parts`.
    pub async fn until(&self, args: &str, parts: &[&str]) {
        wait::within(TIMEOUT, async || {
            let (code, text) = self.run(args).await;
            ensure!(code == 0 && parts.iter().all(|part| text.contains(part)), "mc {args} lacks {parts:?}: {text}");
            Ok(())
        })
        .await
    }
}
