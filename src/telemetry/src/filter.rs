//! Reads `ISTHMUS_LOG`, and keeps libraries from logging secrets whatever it asks for.
//!
//! At `debug` and `trace`, HTTP, S3, SQL and broker libraries print whole messages, with the keys and tokens in them. Only the
//! targets listed here may use those levels, so a new dependency is safe by default.
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Targets;

/// The default filter. openraft logs every step of an election, and every message that a stopped node misses.
const DEFAULT: &str = "info,openraft=error";
/// The prefixes of the project's own targets.
const OWN: [&str; 2] = ["isthmus", "storage_"];
/// The log target that is always silenced. The `s3s` library prints parts of requests even in its errors.
const SILENCED: &str = "s3s";

/// Parses the value of `ISTHMUS_LOG`, or returns the default filter if there is no valid one.
///
/// A line's target is its module's path, such as `storage_s3::server`. The manual names the store `storage_engine` and the other
/// parts `isthmus::PART`, so these names become prefixes of the crates' names.
pub(super) fn parse(directives: Option<&str>) -> EnvFilter {
    let directives = directives.unwrap_or(DEFAULT).replace("isthmus::", "isthmus_");
    let directives = directives.replace("storage_engine::", "storage_").replace("storage_engine", "storage_");
    EnvFilter::try_new(directives).unwrap_or_else(|_| EnvFilter::new(DEFAULT))
}

/// Returns the most that each target may log. Nothing is above `wanted`, so that disabled events stay cheap.
pub(super) fn ceiling(wanted: LevelFilter) -> Targets {
    Targets::new()
        .with_default(wanted.min(LevelFilter::INFO))
        .with_target(SILENCED, LevelFilter::OFF)
        .with_targets(OWN.map(|prefix| (prefix, wanted)))
}

/// Warns about the directives that name a target and ask for more than it may log.
pub(super) fn warn_about_limited(directives: &str) {
    let allowed = ceiling(LevelFilter::TRACE);
    for (target, wanted) in directives.split(',').filter_map(|it| it.parse::<Targets>().ok()).flatten() {
        if wanted.into_level().is_some_and(|level| !allowed.would_enable(&target, &level)) {
            tracing::warn!(
                library = target,
                "ISTHMUS_LOG cannot enable this library's details, which may contain secrets."
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    /// Whether the replicator, the journal, a drive and the S3 API log at `debug`.
    fn parts_with_details(directives: Option<&str>) -> [bool; 4] {
        tracing::subscriber::with_default(tracing_subscriber::registry().with(parse(directives)), || {
            [
                tracing::enabled!(target: "isthmus_replicator::outbound", Level::DEBUG),
                tracing::enabled!(target: "isthmus_journal", Level::DEBUG),
                tracing::enabled!(target: "storage_drive::state", Level::DEBUG),
                tracing::enabled!(target: "storage_s3::server", Level::DEBUG),
            ]
        })
    }

    #[test]
    fn the_filters_of_the_manual_select_their_parts() {
        let replicator = "info,openraft=error,isthmus::replicator=debug";
        assert_eq!(parts_with_details(Some(replicator)), [true, false, false, false]);
        assert_eq!(parts_with_details(Some("storage_engine=debug")), [false, false, true, true]);
        assert_eq!(parts_with_details(Some("storage_engine::s3=debug")), [false, false, false, true]);
        assert_eq!(parts_with_details(Some("debug")), [true; 4]);
        assert_eq!(parts_with_details(None), [false; 4]);
    }
}
