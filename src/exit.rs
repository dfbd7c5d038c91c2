//! Process exit codes. Each code has the same meaning for every command, so scripts can rely on it.

/// Healthy, equal, pass.
pub const OK: u8 = 0;
/// Degraded, behind objective, different; or a checked document would not be in force as written.
pub const DEGRADED: u8 = 1;
/// Not known or not done: the process cannot be reached, or a file cannot be read.
pub const UNKNOWN: u8 = 2;
/// Bad configuration or usage.
pub const USAGE: u8 = 64;
/// Internal error.
pub const INTERNAL: u8 = 70;
/// The API server lacks the definitions, or gives too few rights.
pub const UNPREPARED: u8 = 78;

/// All codes with their meaning, for `--help` and the manual.
pub const ALL: [(u8, &str); 6] = [
    (OK, "healthy, equal, pass"),
    (
        DEGRADED,
        "degraded, lag above the objective, differences found, changes pending, a failed drill or a rejected resource",
    ),
    (UNKNOWN, "could not be found out or done: for example, the process is unreachable or a file is unreadable"),
    (USAGE, "bad configuration or usage"),
    (INTERNAL, "internal error"),
    (UNPREPARED, "the API server lacks the definitions, i.e. the CRDs, or the RBAC permissions are insufficient"),
];

pub(super) fn help() -> String {
    let line = |(code, meaning): &(u8, &str)| format!("  {code:>2}  {meaning}");
    format!("Exit codes:\n{}", ALL.iter().map(line).collect::<Vec<_>>().join("\n"))
}
