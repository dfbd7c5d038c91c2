//! Gauges of a store's pools and drains, and of when it will be full.
use isthmus_report::{PoolReport, StoreReport};
use prometheus_client::encoding::{DescriptorEncoder, MetricEncoder};
use prometheus_client::metrics::MetricType::Gauge;
use std::fmt;
use storage_object::pools::PoolState::{Active, Drained, Draining, Joining, Removed};

/// Encodes the gauges. A value that is unknown is left out.
pub(super) fn encode(store: &StoreReport, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut states = to.encode_descriptor("store_pool_state", "1 for the pool's current state", None, Gauge)?;
    for pool in store.pools.iter().filter(|pool| pool.state != Removed) {
        for state in [Joining, Active, Draining, Drained] {
            let labels = [("pool", pool.id.to_string()), ("state", state.to_string())];
            states.encode_family(&labels)?.encode_gauge(&i64::from(pool.state == state))?;
        }
    }
    let help = "1 if the store refuses all requests because it lacks a pool";
    let is_missing = i64::from(store.pools_problem.is_some());
    to.encode_descriptor("store_pool_missing", help, None, Gauge)?.encode_gauge(&is_missing)?;

    let by_pool = |mut gauge: MetricEncoder<'_>, value: fn(&PoolReport) -> Option<u64>| {
        store.pools.iter().try_for_each(|pool| {
            let Some(value) = value(pool) else { return Ok(()) };
            gauge.encode_family(&[("pool", pool.id.to_string())])?.encode_gauge(&signed(value))
        })
    };
    let help = "Object data that the empty pool can hold";
    by_pool(to.encode_descriptor("store_pool_usable_bytes", help, None, Gauge)?, |pool| pool.usable_bytes)?;
    let help = "Object data that still fits into the pool";
    by_pool(to.encode_descriptor("store_pool_free_bytes", help, None, Gauge)?, |pool| pool.free_bytes)?;
    let versions = to.encode_descriptor("store_drain_left_versions", "Versions yet to be moved", None, Gauge)?;
    by_pool(versions, |pool| Some(pool.drain.as_ref()?.versions_left))?;
    let bytes = to.encode_descriptor("store_drain_left_bytes", "Object data yet to be moved", None, Gauge)?;
    by_pool(bytes, |pool| Some(pool.drain.as_ref()?.bytes_left))?;
    let seconds = to.encode_descriptor("store_drain_left_seconds", "Estimated time to finish", None, Gauge)?;
    by_pool(seconds, |pool| pool.drain.as_ref()?.seconds_left)?;

    if let Some(rate) = store.forecast.and_then(|forecast| forecast.growth_bytes_per_day) {
        let help = "Current growth of the store per day";
        to.encode_descriptor("store_daily_growth_bytes", help, None, Gauge)?.encode_gauge(&signed(rate))?;
    }
    if let Some(left) = store.forecast.and_then(|forecast| forecast.seconds_until_full) {
        let help = "Time until the store is full at the current rate";
        to.encode_descriptor("store_until_full_seconds", help, None, Gauge)?.encode_gauge(&signed(left))?;
    }
    Ok(())
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{registry, text};
    use isthmus_report::fixture::pooled;
    use storage_object::CapacityForecast;

    #[derive(Debug)]
    struct Gauges(StoreReport);

    impl prometheus_client::collector::Collector for Gauges {
        fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
            encode(&self.0, &mut to)
        }
    }

    #[test]
    fn only_known_values_are_exported() {
        let mut store = pooled(&[(Removed, ""), (Draining, "...."), (Active, "")]);
        store.forecast = Some(CapacityForecast { seconds_until_full: Some(0), ..CapacityForecast::default() });
        let mut registry = registry("fra");
        registry.register_collector(Box::new(Gauges(store)));
        let scrape = text(&[&registry]);
        for line in [
            r#"pool_state{site="fra",pool="2",state="draining"} 1"#,
            r#"drain_left_versions{site="fra",pool="2"} 5"#,
            r#"drain_left_seconds{site="fra",pool="2"} 90"#,
            r#"until_full_seconds{site="fra"} 0"#,
        ] {
            assert!(scrape.contains(&format!("isthmus_store_{line}\n")), "no {line} in\n{scrape}");
        }
        for absent in [r#"pool="1""#, r#"pool="3"}"#, "daily_growth"] {
            assert!(!scrape.contains(absent), "{absent} in\n{scrape}");
        }
    }
}
