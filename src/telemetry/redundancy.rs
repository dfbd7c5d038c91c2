//! Gauges of how safe a store's data is. A process with a store reads them from it at each scrape (`store.rs`), and a
//! separate replicator exports the same names from its store's last report (`metrics.rs`).
use isthmus_report::StoreReport;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use std::fmt;

/// The redundancy gauges of one report.
#[derive(Debug)]
pub(super) struct RedundancyGauges(pub StoreReport);

impl Collector for RedundancyGauges {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        encode(&self.0, &mut to)
    }
}

/// Encodes the gauges. An older store reports none of them.
pub(super) fn encode(store: &StoreReport, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let Some(redundancy) = &store.redundancy else { return Ok(()) };
    if let Some(tolerated) = redundancy.tolerated_failures {
        let help = "How many more drives may fail before an acknowledged version is lost; absent while unknown";
        to.encode_descriptor("store_tolerated_drive_failures", help, None, Gauge)?
            .encode_gauge(&i64::from(tolerated))?;
    }
    let help = "How many drives may fail when redundancy is full";
    to.encode_descriptor("store_parity_drives", help, None, Gauge)?.encode_gauge(&i64::from(redundancy.parity))?;
    // Only a primary tracks damage and slow drives, so the zeros in another node's report mean unknown.
    if store.cluster.as_ref().is_some_and(|cluster| cluster.primary.is_none()) {
        return Ok(());
    }
    let (help, lost) = ("Versions that the drives cannot reconstruct", redundancy.lost_versions.cast_signed());
    to.encode_descriptor("store_lost_versions", help, None, Gauge)?.encode_gauge(&lost)?;
    let (help, damaged) = ("Readable versions that await repair", redundancy.damaged_versions.cast_signed());
    to.encode_descriptor("store_damaged_versions", help, None, Gauge)?.encode_gauge(&damaged)?;
    let mut slow = to.encode_descriptor("store_drive_slow", "1 if the drive is online but slow", None, Gauge)?;
    for drive in &store.drives {
        let slot = drive.drive.to_string();
        slow.encode_family(&[("drive", slot.as_str())])?.encode_gauge(&i64::from(drive.is_slow()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::metrics::Metrics;
    use isthmus_report::StoreReport;
    use isthmus_report::fixture::{site, store, with_lost_versions};

    #[test]
    fn a_replicator_exports_the_redundancy_of_its_store_and_omits_an_unknown_number() {
        let scrape = |store| Metrics::of("fra").encode(&site(store));
        let reduced = scrape(store("xs..", Some(1)));
        for line in [
            r#"tolerated_drive_failures{site="fra"} 1"#,
            r#"parity_drives{site="fra"} 2"#,
            r#"damaged_versions{site="fra"} 0"#,
            r#"drive_slow{site="fra",drive="1"} 1"#,
            r#"drive_slow{site="fra",drive="2"} 0"#,
        ] {
            assert!(reduced.contains(&format!("isthmus_store_{line}\n")), "no {line} in\n{reduced}");
        }
        assert!(scrape(with_lost_versions("....", 7)).contains(r#"isthmus_store_lost_versions{site="fra"} 7"#));
        let unknown = scrape(store("????", None));
        assert!(unknown.contains("store_parity_drives{") && !unknown.contains("store_tolerated"), "{unknown}");
        let no_primary = scrape(StoreReport { cluster: Some(Default::default()), ..store("????", None) });
        assert!(no_primary.contains("store_parity_drives{") && !no_primary.contains("store_lost"), "{no_primary}");
        assert!(!scrape(StoreReport { redundancy: None, ..store("....", None) }).contains("isthmus_store_"));
    }
}
