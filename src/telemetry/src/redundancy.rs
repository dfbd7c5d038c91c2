//! Gauges of how safe a store's data is. A process with a store reads them from it at each scrape (`store.rs`), and a
//! separate replicator exports the same names from its store's last report (`metrics.rs`).
use super::samples::Samples;
use isthmus_report::StoreReport;

/// Adds the gauges.
pub(super) fn add(all: &mut Samples, store: &StoreReport) {
    let redundancy = &store.redundancy;
    all.set("store_tolerated_drive_failures", &[], redundancy.tolerated_failures.map(i64::from));
    all.set("store_parity_drives", &[], i64::from(redundancy.parity));
    // Only a primary tracks damage and slow drives, so the zeros in another node's report mean unknown.
    if store.cluster.as_ref().is_some_and(|cluster| cluster.primary.is_none()) {
        return;
    }
    all.set("store_lost_versions", &[], redundancy.lost_versions);
    all.set("store_damaged_versions", &[], redundancy.damaged_versions);
    for drive in &store.drives {
        all.set("store_drive_slow", &[&drive.drive.to_string()], drive.is_slow());
    }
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
    }
}
