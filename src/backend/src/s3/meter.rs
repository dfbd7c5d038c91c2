//! Counts the requests that this process sends to each external endpoint, because providers charge for them.
use isthmus_report::requests::RequestRate;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::time::Instant;

/// The minutes over which a rate is measured.
const WINDOW_MINUTES: u64 = 60;

/// The meters by URL. The URLs come from the configuration, so there are few.
static METERS: Mutex<BTreeMap<String, Arc<Meter>>> = Mutex::new(BTreeMap::new());

/// The requests to one endpoint, from all of its clients.
#[derive(Debug)]
pub(super) struct Meter {
    started: Instant,
    /// The recent minutes since the start that had requests, each with their number.
    minutes: Mutex<VecDeque<(u64, u64)>>,
}

impl Meter {
    pub fn of(url: &str) -> Arc<Meter> {
        let new = || Arc::new(Meter { started: Instant::now(), minutes: Mutex::default() });
        METERS.lock().entry(url.into()).or_insert_with(new).clone()
    }

    pub fn count(&self) {
        let mut minutes = self.minutes.lock();
        let now = self.started.elapsed().as_secs() / 60;
        if let Some((_, requests)) = minutes.back_mut().filter(|(minute, _)| *minute == now) {
            *requests += 1;
        } else {
            minutes.retain(|(minute, _)| minute + WINDOW_MINUTES >= now);
            minutes.push_back((now, 1));
        }
    }
}

/// Returns the rate at each endpoint that has had recent requests.
pub fn rates() -> Vec<RequestRate> {
    let rate = |(url, meter): (&String, &Arc<Meter>)| {
        let age_seconds = meter.started.elapsed().as_secs();
        let first = (age_seconds / 60).saturating_sub(WINDOW_MINUTES);
        let requests = meter.minutes.lock().iter().filter(|(minute, _)| *minute >= first).map(|(_, count)| count).sum();
        let endpoint = storage_core::redact::redact_url(url);
        RequestRate { endpoint, requests, seconds: (age_seconds - first * 60).max(1) }
    };
    METERS.lock().iter().map(rate).filter(|rate| rate.requests > 0).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_rate_covers_the_last_hour() {
        let meter = Meter::of("http://metered");
        (0..1000).for_each(|_| meter.count());
        for _ in 0..360 {
            meter.count();
            tokio::time::advance(std::time::Duration::from_secs(20)).await;
        }
        let rate = rates().into_iter().find(|rate| rate.endpoint == "http://metered").unwrap();
        assert_eq!((rate.requests, rate.seconds, rate.per_month()), (180, 3600, 129_600));
    }
}
