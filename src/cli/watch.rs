//! `--watch`: repeats a verb until Ctrl-C. `main.rs` wraps it around the verbs that show a state.
use std::time::Duration;

/// Pause between two answers.
const EVERY: Duration = Duration::from_secs(2);

/// Whether to ask once.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Watch {
    /// Ask again every 2 s, until Ctrl-C; the exit code is that of the last answer.
    #[arg(short, long)]
    watch: bool,
}

impl Watch {
    /// Asks and prints, once or until Ctrl-C.
    pub async fn run(self, once: impl AsyncFn() -> u8) -> u8 {
        if !self.watch {
            return once().await;
        }
        let mut stop = std::pin::pin!(tokio::signal::ctrl_c());
        let mut code = crate::exit::UNKNOWN;
        loop {
            super::output::clear_screen();
            tokio::select! {
                _ = &mut stop => return code,
                answered = once() => code = answered,
            }
            tokio::select! {
                _ = &mut stop => return code,
                () = tokio::time::sleep(EVERY) => {}
            }
        }
    }
}
