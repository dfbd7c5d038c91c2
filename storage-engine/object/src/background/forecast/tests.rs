//! Tests the forecast on simulated histories, and the sampler on drives in memory.
use super::*;
use crate::fixture::Set;
use std::time::Duration;

const GIB: u64 = 1 << 30;
const STEPS_PER_HOUR: u64 = 6;
/// The rate of a store that grows by 1 GiB in each step.
const RATE: u64 = 24 * STEPS_PER_HOUR * GIB;

struct Store {
    history: History,
    now: Sample,
}

impl Store {
    fn new() -> Store {
        let drives = (0..4).map(|drive| (drive, 50 * RATE)).collect();
        let now = Sample { drives, usable_bytes: 100 * RATE, ..Sample::default() };
        let mut history = History::default();
        history.record(now.clone());
        Store { history, now }
    }

    /// Lets time pass. `change` gets the step, counted from the start, and returns the GiB that were added in it.
    fn run(&mut self, hours: u64, change: impl Fn(u64) -> i64) -> CapacityForecast {
        for _ in 0..hours * STEPS_PER_HOUR {
            let now = &mut self.now;
            now.at_seconds += 3_600 / STEPS_PER_HOUR;
            now.used_bytes =
                now.used_bytes.saturating_add_signed(change(now.at_seconds * STEPS_PER_HOUR / 3_600) << 30);
            now.free_bytes = now.usable_bytes.saturating_sub(now.used_bytes);
            self.history.record(now.clone());
        }
        self.history.forecast(&self.now)
    }
}

#[test]
fn steady_growth_is_extrapolated_and_a_change_of_the_rate_is_followed() {
    let mut store = Store::new();
    assert_eq!(store.run(1, |_| 1).growth_bytes_per_day, Some(RATE));
    let steady = store.run(71, |_| 1);
    assert_eq!((steady.seconds_until_full, steady.history_seconds), (Some(97 * DAY_SECONDS), HISTORY_MAX_SECONDS));
    assert_eq!(store.run(24, |_| 3).growth_bytes_per_day, Some(3 * RATE));
    assert_eq!(store.run(24, |_| 0).outlook, Outlook::NotGrowing);
    assert_eq!(store.run(24, |_| -1).seconds_until_full, None);
    assert_eq!(store.run(24, |_| 100).outlook, Outlook::Full);
}

#[test]
fn a_change_of_the_drives_is_neither_growth_nor_shrinkage() {
    let added_pool: fn(&mut Sample) = |now| now.drives.push((2000, RATE));
    let enlarged: fn(&mut Sample) = |now| now.drives[0].1 *= 2;
    let offline: fn(&mut Sample) = |now| now.drives.truncate(3);
    for change in [added_pool, enlarged, offline] {
        for jump in [-50, 500] {
            let mut store = Store::new();
            store.run(10, |_| 1);
            change(&mut store.now);
            store.now.used_bytes = store.now.used_bytes.saturating_add_signed(jump << 30);
            assert_eq!(store.run(2, |_| 1).growth_bytes_per_day, Some(RATE));
        }
    }
}

#[test]
fn a_drain_takes_room_but_is_no_growth() {
    let mut store = Store::new();
    store.run(24, |_| 1);
    store.now.incoming_bytes = Some(30 * RATE);
    let draining = store.run(24, |_| 20);
    assert_eq!((draining.growth_bytes_per_day, draining.seconds_until_full), (Some(RATE), Some(49 * DAY_SECONDS)));
    assert_eq!(store.run(7 * 24, |_| 0).outlook, Outlook::TooLittleHistory, "the old rate expires");
    store.now.incoming_bytes = None;
    assert_eq!(store.run(2, |_| 2).growth_bytes_per_day, Some(2 * RATE));
}

#[test]
fn a_sawtooth_neither_feigns_nor_hides_growth() {
    for period in [7, 24 * STEPS_PER_HOUR] {
        for growth in [0, 1] {
            let tooth = |step: u64| growth + 10 - if step.is_multiple_of(period) { 10 * period as i64 } else { 0 };
            let mut store = Store::new();
            store.run(48, tooth);
            for _ in 0..24 {
                let rate = store.run(1, tooth).growth_bytes_per_day.unwrap();
                let expected = growth as u64 * RATE;
                assert!(rate.abs_diff(expected) <= expected / 10, "period {period}: {rate} instead of {expected}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_health_report_has_a_forecast_after_an_hour_although_a_drive_was_away() {
    let set = Set::new();
    let objects = set.start();
    let fill = async {
        for minute in 0..90 {
            set.drives[0].set_offline((50..70).contains(&minute));
            set.drives.iter().for_each(|drive| drive.disk().set_free(Some((10_000 - minute) << 20)));
            if minute == 59 {
                assert_eq!(objects.store_health().forecast.unwrap().outlook, Outlook::TooLittleHistory);
            }
            tokio::time::sleep(Duration::from_mins(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = fill => {}
        () = objects.forecaster.sample_growth() => {}
    }
    let forecast = objects.store_health().forecast.unwrap();
    assert_eq!(forecast.growth_bytes_per_day, Some((2 * 24 * 60) << 20), "{forecast:?}");
}
