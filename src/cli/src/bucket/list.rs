//! `isthmus bucket list`: shows what each bucket holds, and its quota usage.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::storage::status;
use isthmus_report::BucketReport;
use isthmus_report::space::{self, BucketSpace};
use isthmus_support::exit;
use serde::Serialize;
use std::collections::BTreeMap;
use storage_core::clock::{Clock, SystemClock};

#[derive(Serialize)]
struct Listed<'a> {
    #[serde(flatten)]
    usage: &'a BucketReport,
    space: Option<&'a BucketSpace>,
}

/// Prints the usage. Exit code: 0 if every bucket is below its quota, 1 if one has reached it, 2 if unknown.
pub async fn run(request: &RequestArgs) -> u8 {
    let store = or_report!(status::store_report(request).await);
    if let Some(why) = &store.usage_error {
        return status::unknown(Some(format!("cannot determine the usage of the buckets: {why}")));
    }

    // A store without its replicator gives only the totals.
    let view = call(&request.socket, api::GET_SITES).query(&[("local", "true"), ("space", "true")]).read().await;
    let spaces = view.ok().and_then(|view| view.recoverable.space).unwrap_or_default();
    let by_name = BTreeMap::from_iter(spaces.iter().map(|it| (&it.bucket, it)));
    let listed = store.buckets.iter().map(|usage| Listed { usage, space: by_name.get(&usage.bucket).copied() });
    let listed = Vec::from_iter(listed);

    output::data_or(request.output, &listed, || {
        let head = ["BUCKET", "VERSIONS", "SIZE", "QUOTA", "USED", "CURRENT", "OLD", "RECOVERABLE", "UPLOADS"];
        let mut rows = Vec::from_iter(listed.iter().map(|it| [row(it.usage), space_cells(it.space)].concat()));
        for deleted in spaces.iter().filter(|it| it.is_deleted) {
            let usage = BucketReport { bucket: format!("{} (deleted)", deleted.bucket), ..BucketReport::default() };
            rows.push([row(&usage), space_cells(Some(deleted))].concat());
        }
        say!("{}", output::table(&head, rows));
        if let Some(caveat) = space::caveat(&spaces, SystemClock.now_millis()) {
            say!("SPACE  {caveat}");
        }
    });
    if store.buckets.iter().any(is_full) { exit::DEGRADED } else { exit::OK }
}

fn space_cells(space: Option<&BucketSpace>) -> Vec<String> {
    let parts = space.map_or([None; 4], |it| [it.current, it.old, Some(it.recoverable), it.uploads]);
    parts.map(|part| part.map_or("-".into(), |it| format!("{} ({})", output::bytes(it.bytes), it.count))).into()
}

fn is_full(bucket: &BucketReport) -> bool {
    bucket.used().is_some_and(|used| used >= 1.0)
}

fn row(bucket: &BucketReport) -> Vec<String> {
    let objects = bucket.quota_objects.map(|most| format!("{most} objects"));
    let quota: Vec<String> = bucket.quota_bytes.map(output::bytes).into_iter().chain(objects).collect();
    vec![
        bucket.bucket.clone(),
        bucket.objects.to_string(),
        output::bytes(bucket.bytes),
        if quota.is_empty() { "-".into() } else { quota.join(", ") },
        bucket.used().map_or("-".into(), |used| format!("{:.1} %", used * 100.0)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tighter_of_two_limits_counts() {
        let bucket = |quota_objects, quota_bytes| BucketReport {
            bucket: "logs".into(),
            objects: 50,
            bytes: 3 << 30,
            quota_objects,
            quota_bytes,
        };
        assert_eq!(row(&bucket(None, None)), ["logs", "50", "3.0GiB", "-", "-"]);
        assert_eq!(row(&bucket(Some(100), Some(4 << 30)))[3..], ["4.0GiB, 100 objects", "75.0 %"]);
        let full = |bucket| is_full(&bucket);
        assert!(full(bucket(Some(50), Some(4 << 30))) && !full(bucket(Some(51), None)) && !full(bucket(None, None)));
    }
}
