//! `isthmus store heal`: which drives lack something, and how far each is with getting it.
//!
//! The store heals by itself; this verb only shows it. With `--watch` it can be waited for.
use super::RequestArgs;
use super::output::{self, Format};
use super::socket::{self, Method};
use super::watch::Watch;
use crate::exit;
use crate::report::{DriveReport, SiteReport, StoreReport};

/// Whom to ask.
#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(flatten)]
    pub request: RequestArgs,
    #[command(flatten)]
    pub watch: Watch,
}

/// Asks and prints. Exit code: 0 every drive is whole, 1 one is not, 2 not known.
pub async fn run(request: &RequestArgs) -> u8 {
    let report: SiteReport = match socket::ask(&request.socket, Method::GET, "/status").await {
        Ok(report) => report,
        Err(e) => return e.report(),
    };
    let Some(store) = report.store else { return unknown(report.store_error) };
    match request.output {
        format @ (Format::Json | Format::Yaml) => output::data(format, &store.drives),
        Format::Table | Format::Wide => {
            let head = ["DRIVE", "STATE", "DONE", "LEFT", "FREE", "ERROR"];
            let headline = headline(&store);
            say!("{headline}\n\n{}", output::table(&head, store.drives.iter().map(row).collect()));
        }
    }
    if store.drives.iter().all(is_whole) { exit::OK } else { exit::DEGRADED }
}

/// Says that the store told nothing, and why.
pub fn unknown(why: Option<String>) -> u8 {
    eprintln!("UNKNOWN  {}", why.unwrap_or("the store does not tell its state".into()));
    exit::UNKNOWN
}

fn is_whole(drive: &DriveReport) -> bool {
    drive.offline.is_none() && drive.healing.is_none()
}

fn headline(store: &StoreReport) -> String {
    let all = store.drives.len();
    let (healing, whole) = (
        store.drives.iter().filter(|d| d.healing.is_some()).count(),
        store.drives.iter().filter(|d| is_whole(d)).count(),
    );
    let lost = match all - whole - healing {
        0 => String::new(),
        n => format!(", {n} offline: put the old disk or an empty one in place"),
    };
    match whole == all {
        true => format!("WHOLE  {all} drives"),
        false => format!("HEALING  {whole} of {all} drives are whole, {healing} on the way{lost}"),
    }
}

fn row(drive: &DriveReport) -> Vec<String> {
    let healing = drive.healing.as_ref();
    let state = match (&drive.offline, healing) {
        (_, Some(healing)) => healing.state().into(),
        (Some(_), None) => "offline".into(),
        (None, None) => "in sync".into(),
    };
    let left = healing.and_then(|healing| healing.seconds_left);
    vec![
        drive.drive.to_string(),
        state,
        healing.map_or("-".into(), |healing| format!("{:.1} %", healing.percent)),
        left.map_or("-".into(), |seconds| output::seconds(seconds as f64)),
        output::bytes(drive.free_bytes),
        drive.offline.clone().filter(|_| healing.is_none()).unwrap_or("-".into()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::HealingReport;

    #[test]
    fn a_store_is_whole_when_no_drive_lacks_anything_or_may_do_so() {
        let drive = |offline: Option<&str>, stage: Option<&str>| DriveReport {
            offline: offline.map(String::from),
            healing: stage.map(|stage| HealingReport { stage: stage.into(), percent: 12.34, seconds_left: Some(90) }),
            ..DriveReport::default()
        };
        let store = |drives: &[DriveReport]| StoreReport { drives: drives.to_vec(), ..StoreReport::default() };
        let (whole, lost) = (drive(None, None), drive(Some("gone"), None));
        let (compared, filled) = (drive(None, Some("compared")), drive(Some("it is being filled"), Some("filled")));
        assert_eq!(headline(&store(&[whole.clone(), whole.clone()])), "WHOLE  2 drives");
        assert!(!is_whole(&compared) && !is_whole(&filled) && !is_whole(&lost));
        assert_eq!(
            headline(&store(&[whole, lost.clone(), compared, filled.clone()])),
            "HEALING  1 of 4 drives are whole, 2 on the way, 1 offline: put the old disk or an empty one in place"
        );
        assert_eq!(row(&filled)[1..4], ["rebuilding", "12.3 %", "1m30s"]);
        assert_eq!((row(&lost)[1].as_str(), row(&lost)[5].as_str()), ("offline", "gone"));
    }
}
