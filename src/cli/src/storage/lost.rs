//! `isthmus storage lost`: lists the versions whose data the drives can no longer reconstruct.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::{output, socket};
use isthmus_report::lost::{LostReport, LostVersionReport};
use isthmus_support::exit;

/// Prints the lost versions. Exit code: 0 if there is none, 1 if there are some, 2 if unknown.
pub async fn run(request: &RequestArgs) -> u8 {
    let report = match all_pages(request).await {
        Ok(report) => report,
        Err(e) => return e.report(),
    };
    let (code, headline) = verdict(&report);
    output::data_or(request.output, &report, || {
        say!("{headline}");
        if !report.versions.is_empty() {
            let head = ["BUCKET", "KEY", "VERSION", "SIZE", "FOUND", "NOT RESTORED BECAUSE"];
            say!("\n{}", output::table(&head, report.versions.iter().map(row).collect()));
            say!(
                "\nThe site restores a version by itself if a peer has it. Otherwise upload the object again from a backup,"
            );
            say!("and delete the lost version: aws s3api delete-object --bucket BUCKET --key KEY --version-id VERSION");
        }
        if report.versions.iter().any(|version| version.bucket.is_empty()) {
            say!("A row without a bucket is internal data. If it is a part of a multipart upload, abort that upload.");
        }
    });
    code
}

async fn all_pages(request: &RequestArgs) -> Result<LostReport, socket::Error> {
    let mut report = LostReport::default();
    loop {
        let query: Vec<_> = report.next.iter().map(|after| ("after", after.as_str())).collect();
        let page = call(&request.socket, api::LIST_LOST_VERSIONS).query(&query).send().await?;
        report.versions.extend(page.versions);
        report.incomplete = report.incomplete.or(page.incomplete);
        report.next = page.next;
        if report.next.is_none() {
            report.versions.sort_by(|a, b| (&a.bucket, &a.key).cmp(&(&b.bucket, &b.key)));
            return Ok(report);
        }
    }
}

/// Returns the exit code and the first line of the output.
fn verdict(report: &LostReport) -> (u8, String) {
    let lost = output::count(report.versions.len(), "lost version");
    match (report.versions.is_empty(), &report.incomplete) {
        (true, None) => (exit::OK, "OK  no version is known to be lost".into()),
        (true, Some(why)) => (exit::UNKNOWN, format!("UNKNOWN  cannot tell whether versions are lost: {why}")),
        (false, None) => (exit::DEGRADED, format!("DEGRADED  {lost}")),
        (false, Some(why)) => (exit::DEGRADED, format!("DEGRADED  {lost}, and there may be more: {why}")),
    }
}

fn row(version: &LostVersionReport) -> Vec<String> {
    vec![
        if version.bucket.is_empty() { "-".into() } else { version.bucket.clone() },
        version.key.clone(),
        version.version_id.clone(),
        output::bytes(version.bytes),
        output::utc(version.found_at),
        version.reason.clone().unwrap_or("-".into()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_empty_and_complete_list_is_ok() {
        let of = |lost: usize, incomplete: Option<&str>| {
            let versions = vec![LostVersionReport::default(); lost];
            verdict(&LostReport { versions, incomplete: incomplete.map(String::from), next: None })
        };
        assert_eq!(of(0, None).0, exit::OK);
        assert_eq!(of(0, Some("starting")).0, exit::UNKNOWN);
        assert_eq!(of(2, None), (exit::DEGRADED, "DEGRADED  2 lost versions".into()));
        assert_eq!(of(1, Some("starting")).0, exit::DEGRADED);
    }
}
