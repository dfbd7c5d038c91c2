//! Describes when the store will be full, for `isthmus status` and the console.
use isthmus_support::words::{bytes, count};
use storage_protocol::forecast::{CapacityForecast, Outlook};

const HOUR_SECONDS: u64 = 3_600;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;
const YEAR_SECONDS: u64 = 365 * DAY_SECONDS;
/// A store that will be full within this time needs attention. The alert `IsthmusStoreFillingUp` uses the same limit.
const SOON_SECONDS: u64 = 14 * DAY_SECONDS;

/// Whether the store is full, or will be soon.
pub fn is_urgent(forecast: &CapacityForecast) -> bool {
    forecast.seconds_until_full.is_some_and(|left| left < SOON_SECONDS)
}

/// Says when the store will be full, or why there is no such time.
pub fn outlook(forecast: &CapacityForecast) -> String {
    match forecast.outlook {
        Outlook::TooLittleHistory => "too little history to say when the store will be full".into(),
        Outlook::NotGrowing => "the store is not growing".into(),
        Outlook::Full => "the store is full".into(),
        Outlook::Growing => format!(
            "the store will be full in {} at the current rate of {} a day",
            roughly(forecast.seconds_until_full.unwrap_or_default()),
            bytes(forecast.growth_bytes_per_day.unwrap_or_default())
        ),
    }
}

/// Formats the time until the store is full, no more exactly than it is known.
pub fn roughly(seconds: u64) -> String {
    let (unit_seconds, unit) = match seconds {
        ..HOUR_SECONDS => return "less than an hour".into(),
        _ if seconds < 2 * DAY_SECONDS => (HOUR_SECONDS, "hour"),
        _ if seconds < 2 * YEAR_SECONDS => (DAY_SECONDS, "day"),
        _ if seconds <= 10 * YEAR_SECONDS => (YEAR_SECONDS, "year"),
        _ => return "more than 10 years".into(),
    };
    format!("about {}", count(seconds / unit_seconds, unit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_is_no_more_exact_than_the_estimate() {
        for (seconds, expected, is_soon) in [
            (59, "less than an hour", true),
            (100_000, "about 27 hours", true),
            (2_000_000, "about 23 days", false),
            (u64::MAX, "more than 10 years", false),
        ] {
            let forecast = CapacityForecast {
                outlook: Outlook::Growing,
                seconds_until_full: Some(seconds),
                growth_bytes_per_day: Some(3 << 30),
                ..CapacityForecast::default()
            };
            let text = format!("the store will be full in {expected} at the current rate of 3.0GiB a day");
            assert_eq!((outlook(&forecast), is_urgent(&forecast)), (text, is_soon));
        }
    }
}
