//! Tests the verdict on a site for each state of its drives and their redundancy.
use super::*;
use crate::fixture::{site, store, with_lost_versions};
use crate::verdict::headline;

fn reasons(report: &SiteReport) -> String {
    report.findings().iter().map(|finding| finding.code.word()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_site_is_healthy_only_with_full_redundancy() {
    for (drives, tolerated, expected) in [
        ("........", Some(4), ""),
        (".", Some(0), ""),
        ("........", Some(3), "RedundancyReduced"),
        ("........", None, "RedundancyUnknown"),
        ("????????", None, "RedundancyUnknown"),
        ("???.....", Some(1), "RedundancyReduced"),
        ("ccc.....", Some(1), "RedundancyReduced DriveHealing"),
        ("x.......", Some(3), "RedundancyReduced DriveOffline"),
        // The drive failed after the number was computed.
        ("x.......", Some(4), "DriveOffline"),
        ("r.......", Some(4), "DriveHealing"),
    ] {
        assert_eq!(reasons(&site(store(drives, tolerated))), expected, "{drives} {tolerated:?}");
    }
    let reduced = headline(&site(store("ccc.....", Some(1))));
    assert!(reduced.starts_with(
        "DEGRADED  site fra: redundancy is reduced: the data survives the loss of 1 more drive instead of 4"
    ));
}

#[test]
fn a_slow_drive_and_writes_of_the_last_seconds_leave_the_site_healthy() {
    assert_eq!(headline(&site(store("c?......", Some(4)))), "HEALTHY  site fra, 0 links\n\n");
    assert_eq!(headline(&site(store("...s....", Some(4)))), "HEALTHY  site fra, 0 links; drive 3 is slow\n\n");
    assert!(headline(&site(store("xs.s....", Some(3)))).ends_with("; drives 1, 3 are slow\n\n"));
}

#[test]
fn lost_versions_keep_the_site_degraded_even_without_parity() {
    for drives in ["........", "."] {
        let report = site(with_lost_versions(drives, 16));
        assert_eq!(headline(&report), "DEGRADED  site fra: 16 versions are lost: isthmus storage lost\n\n");
        assert_eq!((report.findings()[0].code.word(), report.findings()[0].count), ("VersionsLost", 16));
    }
}

#[test]
fn a_store_is_called_read_only_or_unavailable_only_if_it_is() {
    let first_reason = |drives| site(store(drives, Some(0))).findings().remove(0).message;
    assert!(first_reason("xxxx....").starts_with("the store is read-only: 4 of 8 drives accept writes, and 5 are"));
    assert!(first_reason("ffff....").starts_with("the store is read-only except for deletes: 4 of 8"));
    for drives in ["xxxxx...", "rrrrx..."] {
        assert!(first_reason(drives).starts_with("the store is unavailable: 3 of 8 drives are online, and 4 are"));
    }
    // New drives accept writes while they are rebuilt.
    assert_eq!(reasons(&site(store("rrrr....", Some(0)))), "RedundancyReduced DriveHealing");
    assert_eq!(reasons(&site(store("rxxx....", Some(0)))), "RedundancyReduced DriveOffline DriveHealing");
}

#[test]
fn a_store_that_is_too_full_for_large_objects_is_not_healthy() {
    assert_eq!(reasons(&site(store("nnnn", Some(2)))), "DriveFull");
}

#[test]
fn a_store_that_has_not_answered_is_not_healthy() {
    let silent = SiteReport { store_unknown: Some("the store did not answer".into()), ..SiteReport::default() };
    assert_eq!(reasons(&silent), "RedundancyUnknown");
    let unreachable = SiteReport { store_error: Some("connection refused".into()), ..site(store("....", Some(2))) };
    assert_eq!(reasons(&unreachable), "StoreUnreachable");
    assert_eq!(unreachable.safety(), Some(Safety::Unknown { why: "connection refused" }));
}

#[test]
fn a_store_that_leaves_out_its_redundancy_is_not_healthy() {
    assert_eq!(reasons(&site(storage_protocol::health::StoreHealth::default().into())), "RedundancyUnknown");

    let mut report = serde_json::json!(store("....", Some(2)));
    report.as_object_mut().unwrap().remove("redundancy");
    assert!(serde_json::from_value::<StoreReport>(report).is_err());
}

#[test]
fn the_explanation_of_the_store_is_shown() {
    let explained = |tolerated| {
        let mut store = store("x...", tolerated);
        store.redundancy.reason = Some("drive 0 is offline".into());
        store.redundancy_details()
    };
    assert_eq!(
        explained(Some(1)),
        "redundancy is reduced: the data survives the loss of 1 more drive instead of 2 (drive 0 is offline); one more failure stops writes"
    );
    assert_eq!(explained(None), "redundancy is unknown: drive 0 is offline; one more failure stops writes");
}
