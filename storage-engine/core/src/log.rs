//! Logging macros whose targets do not change when a module moves to another crate or directory.
//!
//! Users filter and search logs by target, such as `ISTHMUS_LOG=storage_engine::s3=debug`. The macros are those of
//! `tracing`, with a target that is computed at compile time from the module's path and its crate's `LOG_TARGETS`.

/// Pairs of a module's path after the crate's name, and its target. The first that starts a path is replaced in it.
pub type Targets = &'static [(&'static str, &'static str)];

const TARGET_BYTES_MAX: usize = 96;

/// The log target of a module.
pub struct Target([u8; TARGET_BYTES_MAX], usize);

impl Target {
    /// # Panics
    /// If no pair matches, or the target is too long. In the macros, that is a compile error.
    pub const fn of(module_path: &str, mut targets: Targets) -> Target {
        let mut path = module_path.as_bytes();
        while let [first, rest @ ..] = path
            && *first != b':'
        {
            path = rest;
        }
        while let [(module, target), others @ ..] = targets {
            if let Some(rest @ ([] | [b':', ..])) = strip_prefix(path, module.as_bytes()) {
                let mut bytes = [0; TARGET_BYTES_MAX];
                let (head, tail) = bytes.split_at_mut(target.len());
                head.copy_from_slice(target.as_bytes());
                tail.split_at_mut(rest.len()).0.copy_from_slice(rest);
                return Target(bytes, target.len() + rest.len());
            }
            targets = others;
        }
        panic!("LOG_TARGETS must end with a pair for the empty path")
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.0.split_at(self.1).0) {
            Ok(target) => target,
            Err(_) => panic!("a target consists of two strings"),
        }
    }
}

const fn strip_prefix<'a>(text: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    match (text, prefix) {
        (_, []) => Some(text),
        ([a, text @ ..], [b, prefix @ ..]) if *a == *b => strip_prefix(text, prefix),
        _ => None,
    }
}

/// Logs an event at the named level, with the calling module's target.
#[macro_export]
#[allow(clippy::crate_in_macro_def)] // The table is that of the calling crate.
macro_rules! log_at {
    ($level:ident, $($event:tt)+) => {{
        const TARGET: &str = $crate::log::Target::of(module_path!(), crate::LOG_TARGETS).as_str();
        ::tracing::event!(target: TARGET, ::tracing::Level::$level, $($event)+)
    }};
}

#[macro_export]
macro_rules! debug { ($($event:tt)+) => { $crate::log_at!(DEBUG, $($event)+) }; }

#[macro_export]
macro_rules! info { ($($event:tt)+) => { $crate::log_at!(INFO, $($event)+) }; }

#[macro_export]
macro_rules! warn { ($($event:tt)+) => { $crate::log_at!(WARN, $($event)+) }; }

#[macro_export]
macro_rules! error { ($($event:tt)+) => { $crate::log_at!(ERROR, $($event)+) }; }

#[cfg(test)]
mod tests {
    use super::*;
    use storage_test_support::log::Log;

    #[test]
    fn a_target_replaces_whole_segments_of_a_path() {
        const TARGETS: Targets = &[("::group", "old::part"), ("", "old")];
        for (path, target) in [("new", "old"), ("new::group::a::b", "old::part::a::b"), ("new::groups", "old::groups")]
        {
            assert_eq!(Target::of(path, TARGETS).as_str(), target);
        }
    }

    #[test]
    fn an_event_has_the_released_target() {
        let log = Log::capture();
        crate::warn!(key = 1, "Moved.");
        assert_eq!(log.lines_with("WARN storage_engine::log::tests: Moved. key=1").len(), 1);
    }
}
