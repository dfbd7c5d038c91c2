//! Saves drill reports as `<id>.json` and `<id>.md` in a directory next to the journal, keeping only the newest ones. A
//! failed write is logged and does not stop the drill.
//!
//! While a drill runs, `<id>.unfinished` has the report that takes effect if the process ends before the drill does.
use isthmus_drill::is_id;
use isthmus_drill::report::Report;
use std::path::Path;
use std::{fs, io};
use storage_core::durable;

/// Most reports stored: nearly a year of weekly drills.
const REPORTS_MAX: usize = 50;
/// A report takes a few kilobytes; a larger file is not one of ours.
const REPORT_BYTES_MAX: u64 = 1 << 20;
const UNFINISHED: &str = "unfinished";

/// Saves the report that [`finish_interrupted`] keeps, unless [`keep`] gets another one first. It blocks.
pub(super) fn begin(directory: &Path, report: &Report) -> io::Result<()> {
    durable::create_dir_all(directory)?;
    let json = serde_json::to_vec_pretty(report).map_err(io::Error::other)?;
    durable::write(&directory.join(format!("{}.{UNFINISHED}", report.plan.id)), json, durable::ORDINARY)
}

/// Keeps the reports of the drills that an earlier process has not finished, and returns them. It blocks.
pub(super) fn finish_interrupted(directory: &Path, now: u64) -> io::Result<Vec<Report>> {
    let mut interrupted = Vec::new();
    for report in read_all(directory, UNFINISHED)? {
        // The process has ended between saving the result and removing this file.
        if let Some(result) = list(directory)?.iter().find(|it| it.plan.id == report.plan.id) {
            keep(directory, result)?;
            continue;
        }
        let report = Report { ended_at: Some(now), ..report };
        keep(directory, &report)?;
        interrupted.push(report);
    }
    Ok(interrupted)
}

/// Saves a drill report, and deletes the oldest reports if there are more than [`REPORTS_MAX`]. It blocks.
pub(super) fn keep(directory: &Path, report: &Report) -> io::Result<()> {
    durable::create_dir_all(directory)?;
    let json = serde_json::to_vec_pretty(report).map_err(io::Error::other)?;
    for (ending, bytes) in [("md", report.markdown().into_bytes()), ("json", json)] {
        let file = directory.join(format!("{}.{ending}", report.plan.id));
        durable::write(&file, bytes, durable::ORDINARY)?;
    }
    let unfinished = directory.join(format!("{}.{UNFINISHED}", report.plan.id));
    if unfinished.exists() {
        durable::remove_file(&unfinished)?;
    }

    for old in list(directory)?.into_iter().skip(REPORTS_MAX) {
        for ending in ["json", "md"] {
            durable::remove_file(&directory.join(format!("{}.{ending}", old.plan.id)))?;
        }
    }
    Ok(())
}

/// Returns the stored reports, newest first, and skips other files. It blocks.
pub(super) fn list(directory: &Path) -> io::Result<Vec<Report>> {
    read_all(directory, "json")
}

fn read_all(directory: &Path, ending: &str) -> io::Result<Vec<Report>> {
    let entries = match fs::read_dir(directory) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut all = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let is_report =
            name.to_str().and_then(|name| name.split_once('.')).is_some_and(|(id, it)| is_id(id) && it == ending);
        if !is_report || entry.metadata()?.len() > REPORT_BYTES_MAX {
            continue;
        }
        if let Ok(report) = serde_json::from_slice::<Report>(&fs::read(entry.path())?) {
            all.push(report);
        }
    }
    all.sort_by(|a, b| (b.began_at, &b.plan.id).cmp(&(a.began_at, &a.plan.id)));
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_drill::{Load, Objectives, Plan, Type};

    fn report(number: u64) -> Report {
        let plan = Plan {
            id: format!("{number:012}"),
            peer: "ams".into(),
            kind: Type::Partition,
            direction: Default::default(),
            duration_millis: 1000,
            deadline_millis: 2000,
            drain_millis: None,
            fails_back: true,
            load: Load::default(),
            objectives: Objectives::default(),
            rules: Vec::new(),
        };
        Report::refused(plan, "fra", number, "the peer is down".into())
    }

    #[test]
    fn only_a_drill_without_a_result_counts_as_interrupted_and_only_once() {
        let dir = tempfile::tempdir().unwrap();
        for number in [1, 2] {
            begin(dir.path(), &report(number)).unwrap();
        }
        keep(dir.path(), &report(1)).unwrap();
        assert_eq!(list(dir.path()).unwrap(), [report(1)]);

        let interrupted = Report { ended_at: Some(9), ..report(2) };
        assert_eq!(finish_interrupted(dir.path(), 9).unwrap(), std::slice::from_ref(&interrupted));
        assert_eq!(finish_interrupted(dir.path(), 10).unwrap(), []);
        assert_eq!(list(dir.path()).unwrap(), [interrupted, report(1)]);
    }

    #[test]
    fn the_newest_reports_are_kept_and_foreign_files_passed_over() {
        let dir = tempfile::tempdir().unwrap();
        let directory = dir.path().join("drills");
        assert_eq!(list(&directory).unwrap(), []);
        for number in 0..REPORTS_MAX as u64 + 2 {
            keep(&directory, &report(number)).unwrap();
        }
        fs::write(dir.path().join("drills/notes.json"), "mine").unwrap();
        fs::write(dir.path().join("drills/000000000099.json"), "half a rep").unwrap();
        let listed = list(&directory).unwrap();
        assert_eq!((listed.len(), listed[0].began_at), (REPORTS_MAX, REPORTS_MAX as u64 + 1));
        assert!(!dir.path().join("drills/000000000001.md").exists() && dir.path().join("drills/notes.json").exists());
        assert!(fs::read_to_string(dir.path().join("drills/000000000002.md")).unwrap().contains("REFUSED"));
    }

    #[test]
    fn the_golden_report_of_an_unfinished_drill_takes_effect() {
        let golden = r#"{"id":"000000000002","peer":"ams","type":"partition","duration_millis":1000,"deadline_millis":2000,
            "load":{"writes_per_second":20,"object_bytes":4096,"delete_percent":10},"objectives":{"rto_millis":60000},
            "site":"fra","verdict":"fail","reason":"why","began_at":2,"steps":[],"figures":{},
            "client":{"puts":0,"deletes":0,"bytes":0,"refused":0,"failed":0,"skipped":0,"served_there":0,"not_served_there":0},
            "checks":[],"left_to_a_person":[]}"#;
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("000000000002.unfinished"), golden).unwrap();

        let interrupted = finish_interrupted(dir.path(), 9).unwrap();
        let found = Vec::from_iter(interrupted.iter().map(|it| (it.verdict.word(), it.reason.as_deref(), it.ended_at)));
        assert_eq!(found, [("FAIL", Some("why"), Some(9))]);
    }
}
