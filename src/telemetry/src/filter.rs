//! Keeps libraries from logging secrets, whatever `ISTHMUS_LOG` asks for.
//!
//! At `debug` and `trace`, HTTP, S3, SQL and broker libraries print whole messages, with the keys and tokens in them. Only the
//! targets listed here may use those levels, so a new dependency is safe by default.
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;

/// The prefixes of the project's own targets.
const OWN: [&str; 2] = ["isthmus", "storage_"];
/// The log target that is always silenced. The `s3s` library prints parts of requests even in its errors.
const SILENCED: &str = "s3s";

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
            storage_core::warn!(
                library = target,
                "ISTHMUS_LOG cannot enable this library's details, which may contain secrets."
            );
        }
    }
}
