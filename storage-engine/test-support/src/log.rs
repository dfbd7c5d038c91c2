//! Lets a test read what it has logged.
use tracing::Dispatch;
use tracing::subscriber::{DefaultGuard, NoSubscriber};

/// Captures what this thread logs at the level `info` and above.
pub struct Log {
    file: tempfile::NamedTempFile,
    _default: DefaultGuard,
    /// While only one subscriber exists, `tracing` disables a call site that a thread without a subscriber reaches first.
    _second: Dispatch,
}

impl Log {
    pub fn capture() -> Log {
        let _second = Dispatch::new(NoSubscriber::new());
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(file.reopen().unwrap()).finish();
        Log { file, _default: tracing::subscriber::set_default(subscriber), _second }
    }

    pub fn lines_with(&self, text: &str) -> Vec<String> {
        let all = std::fs::read_to_string(self.file.path()).unwrap();
        all.lines().filter(|line| line.contains(text)).map(String::from).collect()
    }
}
