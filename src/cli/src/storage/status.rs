//! `isthmus storage status`: shows how many drives may fail, the health of each drive and the progress of rebuilds.
//!
//! The store heals its drives automatically; this command only reports. Use `--watch` to follow a rebuild.
use crate::RequestArgs;
use crate::shared::client::{api, call, fresh_status, store_alone};
use crate::shared::output::{self, Format, or_dash};
use crate::shared::socket::Error;
use crate::shared::unchecked::UncheckedSections;
use isthmus_report::health::node_findings;
use isthmus_report::redundancy::Safety;
use isthmus_report::view::store::{DriveRow, lacks_primary};
use isthmus_report::{Code, DriveReport, StoreReport, locations};
use isthmus_support::exit;

/// Prints the drives. Exit code: 0 if redundancy is full and every drive is online, 1 if not, 2 if the store does not answer.
pub async fn run(request: &RequestArgs) -> u8 {
    let store = or_report!(store_report(request).await);
    let (code, headline) = verdict(&store);
    match request.output {
        format @ (Format::Json | Format::Yaml) => output::data(format, &store.drives),
        Format::Table | Format::Wide => {
            let mut unchecked = UncheckedSections::default();
            let places = unchecked.read("disks and zones", call(&request.socket, api::GET_LOCATIONS)).await;
            let mut head = vec!["DRIVE", "STATE", "DONE", "ETA", "FREE", "ERROR"];
            let mut rows: Vec<_> = store.drives.iter().map(|drive| row(&store, drive)).collect();
            if places.drives.iter().any(|place| !place.node.is_empty()) {
                head.splice(5..5, ["NODE", "PATH"]);
                for (row, drive) in rows.iter_mut().zip(&store.drives) {
                    let place =
                        places.drives.iter().find(|place| place.drive == drive.drive).cloned().unwrap_or_default();
                    row.splice(5..5, [place.node, place.path.unwrap_or("unknown".into())]);
                }
            }
            let shared = locations::shared_disks(&places).map(|shared| format!("; but {shared}")).unwrap_or_default();
            let headline = crate::shared::target::hinted(&headline);
            say!("{headline}{shared}\n\n{}", output::table(&head, rows));
            say_all!(unchecked);
        }
    }
    code
}

/// Asks the site for the current state of its store.
pub(crate) async fn store_report(request: &RequestArgs) -> Result<StoreReport, Error> {
    let report = match fresh_status(&request.socket).send().await {
        Ok(report) => report,
        Err(error) => return store_alone(&request.socket).await.ok_or(error),
    };
    let external = report.external_store.map(|_| Safety::External.to_string());
    report.store.ok_or_else(|| no_report_error(external.or(report.store_error).or(report.store_unknown)))
}

/// Prints that the store's state could not be determined, with the reason `why`, and returns the exit code.
pub fn unknown(why: Option<String>) -> u8 {
    no_report_error(why).report()
}

fn no_report_error(why: Option<String>) -> Error {
    Error::Unknown(anyhow::Error::msg(why.unwrap_or("the store has not reported its state".into())))
}

/// Returns the exit code and the first line of the output.
fn verdict(store: &StoreReport) -> (u8, String) {
    if let Some(problem) = &store.pools_problem {
        return (exit::DEGRADED, format!("DEGRADED  {problem}"));
    }
    let all = store.drives.len();
    let healing = store.drives.iter().filter(|d| store.healing_of(d).is_some()).count();
    let in_sync = store.drives.iter().filter(|d| d.offline.is_none() && store.healing_of(d).is_none()).count();
    let slow = store.slow_drives().map_or(String::new(), |slow| format!("; {slow}"));
    let details = store.redundancy_details() + &slow;
    let offline = match all - in_sync - healing {
        0 => String::new(),
        n if store.cluster.is_some() => format!(", {n} offline: check the nodes and their disks"),
        n => format!(", {n} offline: check the disk, and remount or replace it"),
    };
    // The number can fall before a drive changes its state, for example right after a disk was swapped.
    let drives = if in_sync == all {
        String::new()
    } else {
        format!("{in_sync} of {all} drives in sync, {healing} healing{offline}; ")
    };
    let headline = match store.safety() {
        Safety::Full { .. } if in_sync == all && !lacks_primary(store) => {
            return (exit::OK, format!("WHOLE  {all} drives in sync; {details}"));
        }
        _ if let Some(set) = store.sets().iter().find(|set| !set.is_readable()) => format!(
            "DEGRADED  {} of {} drives online{}, and a rebuild needs {}: bring the original disks back, and do not \
             erase them; {details}",
            set.online(),
            set.drives.len(),
            set.location,
            set.needed_to_read
        ),
        safety if lacks_primary(store) => {
            // Only a primary compares the drives.
            let details = if matches!(safety, Safety::Full { .. }) { "redundancy is unknown" } else { &details };
            format!(
                "DEGRADED  nothing is healed while the store has no primary (see `isthmus storage nodes`); {details}"
            )
        }
        Safety::Lost { .. } => format!("DEGRADED  {drives}{details}"),
        _ => format!("HEALING  {drives}{details}"),
    };
    let down = store.cluster.iter().flat_map(node_findings).find(|reason| reason.code == Code::NodeDown);
    let cause = down.map_or("  ".into(), |down| format!("  {}; ", down.message));
    (exit::DEGRADED, headline.replacen("  ", &cause, 1))
}

fn row(store: &StoreReport, drive: &DriveReport) -> Vec<String> {
    let DriveRow { state, healing, problem, .. } = DriveRow::of(store, drive);
    let healing = healing.as_ref();

    // This command follows healing, so it also names a mere check. A drive that is being healed needs no reason for being offline.
    let word = healing.map_or(state.word, |healing| healing.stage);
    let error = if healing.is_some() { drive.slow.as_deref() } else { problem };
    vec![
        drive.drive.to_string(),
        word.into(),
        or_dash(healing.map(|healing| format!("{:.1} %", healing.percent))),
        or_dash(healing.and_then(|healing| healing.seconds_left).map(|left| output::seconds(left as f64))),
        output::bytes(drive.free_bytes),
        or_dash(error.map(String::from)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::HealingReport;
    use isthmus_report::fixture::pooled;
    use isthmus_report::fixture::{store, with_lost_versions};
    use storage_object::cluster::ClusterReport;
    use storage_object::pools::PoolState;

    fn word(store: &StoreReport) -> (u8, String) {
        let (code, headline) = verdict(store);
        (code, headline.split(' ').next().unwrap().into())
    }

    #[test]
    fn a_store_is_whole_only_with_full_redundancy_and_every_drive_online() {
        let whole = "WHOLE  4 drives in sync; fully redundant: the data survives the loss of 2 drives";
        assert_eq!(verdict(&store("....", Some(2))), (exit::OK, whole.into()));
        assert_eq!(verdict(&store("c?..", Some(2))), (exit::OK, whole.into()), "only recent writes are missing");
        assert_eq!(verdict(&store("s...", Some(2))), (exit::OK, format!("{whole}; drive 0 is slow")));
        for (drives, tolerated) in [("....", None), ("....", Some(1)), ("x...", Some(2)), ("rr..", Some(0))] {
            assert_eq!(word(&store(drives, tolerated)), (exit::DEGRADED, "HEALING".into()), "{drives} {tolerated:?}");
        }
        assert!(verdict(&store("....", Some(1))).1.starts_with("HEALING  redundancy is reduced"));
        let lost = "DEGRADED  1 version is lost: isthmus storage lost";
        assert_eq!(verdict(&with_lost_versions("....", 1)), (exit::DEGRADED, lost.into()));
    }

    #[test]
    fn a_store_on_several_nodes_heals_only_with_a_primary() {
        let with = |primary| StoreReport {
            cluster: Some(ClusterReport { primary, ..ClusterReport::default() }),
            ..store("xr..", Some(0))
        };
        assert!(verdict(&with(Some("node1".into()))).1.contains("1 healing, 1 offline: check the nodes"));
        let read_only = with(None);
        assert_eq!(word(&read_only), (exit::DEGRADED, "DEGRADED".into()));
        assert_eq!(row(&read_only, &read_only.drives[1])[1], "waiting");
        let (code, headline) = verdict(&StoreReport { cluster: read_only.cluster.clone(), ..store("....", Some(2)) });
        assert!(code == exit::DEGRADED && headline.ends_with("redundancy is unknown"), "{headline}");
        let unreadable = StoreReport { cluster: read_only.cluster, ..store("xxx.", Some(0)) };
        assert!(verdict(&unreadable).1.contains("do not erase them"));
    }

    #[test]
    fn the_verdict_counts_the_drives_in_each_state() {
        let mixed = "HEALING  2 of 5 drives in sync, 2 healing, 1 offline: check the disk, and remount or replace it";
        assert!(verdict(&store("..x?r", Some(0))).1.starts_with(mixed));
    }

    #[test]
    fn no_rebuild_is_promised_while_too_few_drives_are_online() {
        let store = store("rxx.", Some(0));
        let (_, headline) = verdict(&store);
        assert!(headline.starts_with("DEGRADED  1 of 4 drives online, and a rebuild needs 2"), "{headline}");
        assert!(!headline.contains("replace it"), "{headline}");
        assert_eq!(row(&store, &store.drives[0])[1], "waiting");
    }

    #[test]
    fn a_rebuild_depends_only_on_the_drives_of_its_own_set() {
        let store = pooled(&[(PoolState::Active, "r... rxx.")]);
        assert!(verdict(&store).1.starts_with("DEGRADED  1 of 4 drives online in set 1 of pool 1, and a rebuild"));
        assert_eq!([0, 4].map(|drive| row(&store, &store.drives[drive]).remove(1)), ["rebuilding", "waiting"]);
    }

    #[test]
    fn a_row_shows_the_progress_or_the_error_of_its_drive() {
        let mut store = store("rxs.", Some(0));
        store.drives[0].healing =
            Some(HealingReport { stage: "filled".into(), percent: 12.34, seconds_left: Some(90) });
        let rows: Vec<_> = store.drives.iter().map(|drive| row(&store, drive)).collect();
        assert_eq!(rows[0][1..4], ["rebuilding", "12.3 %", "1m30s"]);
        assert_eq!([&rows[1][1], &rows[1][5]], ["offline", "/mnt/disk is gone"]);
        assert_eq!([&rows[2][1], &rows[2][5]], ["slow", "requests take 0.3 s"]);
    }
}
