//! `--watch`: repeats a command until Ctrl-C.
use crate::RequestArgs;
use std::time::Duration;

/// The pause between two runs of the command.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);

/// Arguments of the commands that show a state and support `--watch`.
#[derive(clap::Args, Debug)]
pub struct WatchedArgs {
    #[command(flatten)]
    pub request: RequestArgs,
    #[command(flatten)]
    pub watch: Watch,
}

/// The `--watch` option.
#[derive(clap::Args, Clone, Copy, Debug)]
pub struct Watch {
    /// Refresh every 2 seconds until Ctrl-C, then exit with the code of the last result.
    #[arg(short, long)]
    watch: bool,
}

impl Watch {
    /// Runs the command `once`, and repeats it until Ctrl-C if `--watch` was given. Returns the last exit code.
    pub async fn run(self, once: impl AsyncFn() -> u8) -> u8 {
        if !self.watch {
            return once().await;
        }
        let mut stop = std::pin::pin!(tokio::signal::ctrl_c());
        let mut code = isthmus_support::exit::UNKNOWN;
        loop {
            super::output::clear_screen();
            tokio::select! {
                _ = &mut stop => return code,
                answered = once() => code = answered,
            }
            tokio::select! {
                _ = &mut stop => return code,
                () = tokio::time::sleep(REPEAT_INTERVAL) => {}
            }
        }
    }
}
