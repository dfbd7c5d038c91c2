//! Tests conditional writes across sites and `synchronous` with real processes over a delayed network link.
//!
//! `delta` and `opentofu` use real clients from `target/tables`, which `.ci/run` and `just guarantees` install.
mod automatic;
mod conditional;
mod crashes;
mod delta;
mod distance;
mod latency;
mod layouts;
mod lost_journal;
mod moves;
mod opentofu;
mod reports;
mod s3;
mod sites;
mod synchronous;
mod unmet;

use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::Command;

/// Returns the rule option that makes `site` decide conditional writes.
fn decided_by(site: &str) -> Json {
    json!({"conditionalWrites": {"decidingSite": site}})
}

/// Returns the rule option that lets each site decide its own conditional writes.
fn within_site() -> Json {
    json!({"conditionalWrites": {"exclusive": "WithinSite"}})
}

/// Returns the rule option for synchronous replication.
fn synchronous(peers: &str, timeout: &str, on_timeout: &str) -> Json {
    json!({"synchronous": {"peers": peers, "timeout": timeout, "onTimeout": on_timeout}})
}

/// Returns both options: `fra` decides, and one peer confirms each write. The timeout is ample for a busy machine.
fn both_options() -> Json {
    json!({"conditionalWrites": {"decidingSite": "fra"}, "synchronous": {"peers": "One", "timeout": "60s"}})
}

/// Returns the options for a test with a real client. `ISTHMUS_WITHOUT_OPTIONS=1` removes them, which shows whether the
/// test notices.
fn client_options() -> Json {
    if std::env::var_os("ISTHMUS_WITHOUT_OPTIONS").is_some() { within_site() } else { both_options() }
}

/// Returns the number in an environment variable, or `default`.
fn size(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |text| text.parse().expect(variable))
}

/// Returns the path of a client program, which must be installed.
fn installed(program: &str) -> PathBuf {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/tables/bin").join(program);
    assert!(path.exists(), "{} is missing; run `just guarantees`", path.display());
    path
}

/// Prepares a client program that runs in `dir`, and that has the test's credentials and none of the user's settings.
fn client_command(program: &Path, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command.current_dir(dir).stdin(Stdio::null()).kill_on_drop(true);
    command.env_clear().env("HOME", dir).env("PATH", std::env::var_os("PATH").unwrap_or_default());
    command.envs([
        ("AWS_ACCESS_KEY_ID", s3::WRITER),
        ("AWS_SECRET_ACCESS_KEY", s3::SECRET_KEY),
        ("AWS_REGION", "us-east-1"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    command
}
