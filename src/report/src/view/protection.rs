//! The notes on data that no other site has, on deletes that may have been mistakes, and on what can still be recovered.
use super::Note;
use crate::protection::{ProtectionReport, Unchecked, Unsent};
use crate::recoverable::RecoverableReport;
use crate::sites::{Health, SitesReport};
use crate::space;
use std::collections::BTreeSet;

/// The data that this site holds and does not send, by cause. Each cause has another remedy.
#[derive(Default)]
pub struct Gaps {
    /// The buckets, with their sizes, whose replication a conflict stops.
    pub in_conflict: Vec<String>,
    /// The buckets, with their sizes, that site replication leaves out on purpose.
    pub excluded: Vec<String>,
    /// The other buckets without a rule, with their sizes.
    pub without_rule: Vec<String>,
    /// The versions of replicated buckets that are not sent, although that does not degrade the site.
    pub unsent: Vec<String>,
    /// What could not be checked. Each phrase begins with "whether".
    pub unchecked: Vec<String>,
}

impl Gaps {
    pub fn of(report: &ProtectionReport) -> Gaps {
        let mut gaps = Gaps {
            unsent: report.lasting().filter(|it| !it.is_fault()).map(Unsent::message).collect(),
            unchecked: report.unchecked.iter().filter(|it| it.is_likely).map(Unchecked::message).collect(),
            ..Gaps::default()
        };
        for bucket in &report.unprotected {
            if bucket.is_in_conflict {
                gaps.in_conflict.push(bucket.label());
            }
            if bucket.is_excluded {
                gaps.excluded.push(bucket.label());
            }
            if !bucket.is_in_conflict && !bucket.is_excluded {
                gaps.without_rule.push(bucket.label());
            }
        }
        gaps
    }
}

/// Names the replicated buckets whose old versions only a lifecycle rule would remove, unless they are known to have none.
///
/// A window without a time limit keeps everything on purpose.
pub fn growing_buckets(sites: &SitesReport) -> Vec<String> {
    let RecoverableReport { buckets, space, .. } = &sites.recoverable;
    let without_old = space.iter().flatten().filter(|it| it.old.is_some_and(|old| old.count == 0));
    let mut exempt = BTreeSet::from_iter(without_old.map(|it| &it.bucket));
    exempt.extend(buckets.iter().filter(|it| it.is_unlimited).map(|it| &it.bucket));
    sites.protection.unbounded_history.iter().flatten().filter(|bucket| !exempt.contains(bucket)).cloned().collect()
}

/// Returns the gaps with the commands that close them. `list` joins the names of buckets, and may leave some out.
pub fn gap_notes(sites: &SitesReport, list: impl Fn(&[String]) -> String) -> [Note; 5] {
    let report = &sites.protection;
    let gaps = Gaps::of(report);
    let listed = |names: &[String]| (!names.is_empty()).then(|| list(names));

    // The command can be pasted if there is only one site to choose.
    let own_sites = sites.sites.iter().filter(|site| site.health != Health::External);
    let peers = Vec::from_iter(own_sites.filter_map(|site| site.peer.as_deref()));
    let peer = if peers.len() == 1 { peers[0] } else { "PEER" };

    let in_conflict = listed(&gaps.in_conflict)
        .map(|names| format!("a conflict stops the replication of {names}: see CONFLICT in isthmus status"));
    let without_rule = listed(&gaps.without_rule).map(|names| {
        let others = "or --all for every bucket; for an archive, use --to or --from instead of --with";
        format!("no rule replicates {names}: isthmus replicate BUCKET --with {peer}, {others}")
    });
    let excluded = listed(&gaps.excluded).map(|names| format!("site replication leaves out {names}"));
    let unknown = report.unknown.iter().map(|why| format!("whether every bucket is replicated: {why}"));
    let growing = growing_buckets(sites);
    let history = listed(&growing).map(|names| {
        let bucket = if growing.len() == 1 { growing[0].as_str() } else { "BUCKET" };
        let remedy = format!("isthmus bucket expire {bucket} --noncurrent 30d");
        format!("deletes and overwrites free no space in {names}, because old versions never expire: {remedy}")
    });
    [
        Note::new("UNPROTECTED", in_conflict.into_iter().chain(without_rule)),
        Note::new("EXCLUDED", excluded),
        Note::new("NOT SENT", report.lasting().map(Unsent::message)),
        Note::new("UNCHECKED", unknown.chain(gaps.unchecked)),
        Note::new("HISTORY", history),
    ]
}

/// Returns the deletes that may have been mistakes, and can still be undone.
pub fn delete_notes(sites: &SitesReport) -> [Note; 2] {
    let undo = |bucket: &str| format!("to see when, or to undo it: isthmus bucket restore {bucket}");
    let deleted = Vec::from_iter(sites.recoverable.buckets.iter().filter(|it| it.is_deleted && it.versions > 0));

    // A bucket must be emptied before it is deleted, which needs no second note.
    let emptied = sites.protection.mass_deletes.iter().filter(|bucket| deleted.iter().all(|it| it.bucket != **bucket));
    let emptied = emptied.map(|bucket| format!("much of {bucket} was deleted within the last hour; {}", undo(bucket)));
    let removed = deleted.iter().map(|it| format!("bucket {} was deleted; {}", it.bucket, undo(&it.bucket)));
    [Note::new("MASS DELETE", emptied), Note::new("DELETED", removed)]
}

/// Returns what the site stores, and what it keeps for each recovery window.
pub fn recovery_window_notes(report: &RecoverableReport, now_millis: u64) -> [Note; 2] {
    let stored = report.space.iter().filter(|all| !all.is_empty()).map(|all| space::summary(all, now_millis));

    let mut lines = Vec::from_iter(report.unknown.iter().map(|why| format!("unknown: {why}")));
    if let Some(command) = &report.adopt_with {
        lines.push(format!("permanent deletes cannot be undone at this site; to change that: {command}"));
    }
    for bucket in report.buckets.iter().filter(|it| it.is_at_limit).map(|it| &it.bucket) {
        let remedy = format!("raise its quota, or see what can be freed: isthmus bucket free {bucket}");
        lines.push(format!("{bucket} is at its limit, and refuses writes; {remedy}"));
    }
    for it in &report.buckets {
        lines.push(format!("{}{}: {}", it.bucket, if it.is_deleted { " (deleted)" } else { "" }, it.summary()));
    }
    [Note::new("STORED", stored), Note::new("RECOVERABLE", lines)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protection::Unprotected;
    use crate::recoverable::RecoverableBucket;
    use crate::space::{BucketSpace, SpaceUsed};

    #[test]
    fn a_bucket_without_old_versions_or_without_a_time_limit_needs_no_lifecycle_rule() {
        let counted = |name: &str, count| BucketSpace {
            bucket: name.into(),
            old: Some(SpaceUsed { count, bytes: 0 }),
            ..BucketSpace::default()
        };
        let backup = RecoverableBucket { bucket: "backup".into(), is_unlimited: true, ..RecoverableBucket::default() };
        let mut sites = SitesReport::default();
        sites.protection.unbounded_history = Some(["backup", "grows", "still", "uncounted"].map(String::from).into());
        sites.recoverable.space = Some(vec![counted("backup", 1), counted("grows", 1), counted("still", 0)]);
        sites.recoverable.buckets.push(backup);
        assert_eq!(growing_buckets(&sites), ["grows", "uncounted"]);
    }

    #[test]
    fn a_rule_is_not_the_remedy_for_a_bucket_that_is_in_conflict_or_excluded() {
        let bucket = |name: &str| Unprotected { bucket: name.into(), ..Unprotected::default() };
        let unprotected = vec![
            Unprotected { is_in_conflict: true, ..bucket("both") },
            Unprotected { is_excluded: true, ..bucket("scratch") },
            bucket("logs"),
        ];
        let gaps = Gaps::of(&ProtectionReport { unprotected, ..ProtectionReport::default() });
        assert_eq!([gaps.in_conflict, gaps.excluded, gaps.without_rule], [["both"], ["scratch"], ["logs"]]);
    }
}
