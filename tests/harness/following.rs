//! [`Following`]: reads the output of a command that does not end.
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_mins(1);
const PROBE_EVERY: Duration = Duration::from_millis(200);

/// A running command, which is killed when this is dropped.
pub struct Following {
    pub child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Following {
    pub fn start(mut command: Command) -> Following {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Following { child, lines }
    }

    /// Returns the output up to and including the next line that has `part`.
    pub async fn until(&mut self, part: &str) -> String {
        let mut text = String::new();
        loop {
            let Ok(Ok(Some(line))) = timeout(TIMEOUT, self.lines.next_line()).await else {
                panic!("no line has {part:?}:\n{text}");
            };
            text += &format!("{line}\n");
            if line.contains(part) {
                return text;
            }
        }
    }

    /// Repeats `probe` until the output has `part`, because the command may not be connected yet.
    pub async fn until_probed(&mut self, part: &str, probe: impl AsyncFn()) -> String {
        let probing = async {
            loop {
                probe().await;
                tokio::time::sleep(PROBE_EVERY).await;
            }
        };
        tokio::select! {
            text = self.until(part) => text,
            never = probing => never,
        }
    }
}
