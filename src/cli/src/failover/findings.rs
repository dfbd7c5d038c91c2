//! What `isthmus failover plan` finds besides the backlog: data that no rule sends, settings that the peer lacks, and
//! whether the peer's writes would come back. Pure.
use crate::shared::output::{self, Format};
use crate::shared::{gaps, long_list};
use isthmus_admin::setup::failover::readiness::Readiness;
use isthmus_report::contents::{ContentsReport, Outlook};
use isthmus_report::protection::{ProtectionReport, Unchecked, Unprotected, Unsent};
use isthmus_report::sites::{Flow, FlowState, Health, SiteView, SitesReport};
use isthmus_support::words::{some_of, utc};
use serde::Serialize;
use std::collections::BTreeSet;
use storage_core::bucket_pattern::any_matches;

#[derive(Debug, Default, Serialize)]
pub(super) struct Findings {
    /// What the peer lacks besides versions.
    readiness: Readiness,
    /// What no rule sends to the peer.
    protection: ProtectionReport,
    /// What the peer says about itself.
    peer_site: Option<SiteView>,
    /// What the peer sends to this site.
    reverse: Option<Flow>,
    /// The buckets that the peer receives and does not send back.
    one_way_buckets: Vec<String>,
    /// Whether clients read the same at the peer; absent for an S3 target.
    contents: Option<ContentsReport>,
}

impl Findings {
    /// `sent` names the buckets that this site sends to the peer.
    pub fn new(peer: &str, mut sent: BTreeSet<String>, readiness: Readiness, view: SitesReport) -> Findings {
        let (peer_site, reverse) = (view.peer(peer).cloned(), view.incoming(peer).cloned());
        for bucket in reverse.iter().flat_map(|flow| &flow.buckets) {
            sent.remove(bucket);
        }
        if peer_site.as_ref().is_none_or(|site| matches!(site.health, Health::Unknown | Health::External)) {
            sent.clear();
        }
        let mut protection = view.protection;
        for it in protection.unprotected.iter_mut().filter(|it| !it.is_in_conflict) {
            let is_named = view.groups.iter().any(|group| any_matches(&group.exclude, &it.bucket));
            it.is_excluded |= is_named && !view.groups.iter().any(|group| group.has_bucket(&it.bucket));
        }
        let one_way_buckets = Vec::from_iter(sent);
        Findings { readiness, protection, contents: view.contents, peer_site, reverse, one_way_buckets }
    }

    /// Describes the objects that clients would find changed at the peer.
    pub fn wrong_at_peer(&self) -> Option<String> {
        let contents = self.contents.as_ref()?;
        let is_overdue = |at| !contents.is_earlier && at < contents.began_at;
        contents.describe(|it| {
            let is_missing =
                it.outlook == Outlook::Lasting || it.outlook == Outlook::Pending && is_overdue(it.oldest_at);
            it.is_at_peer && is_missing || it.outlook.is_of_delete()
        })
    }

    /// Returns a line that dates the comparison of the objects, if it is not that of this command.
    pub fn age(&self) -> String {
        let earlier = self.contents.iter().filter(|contents| contents.is_earlier);
        earlier
            .map(|it| format!("The objects were compared from {}; a new comparison is running.\n", utc(it.began_at)))
            .collect()
    }

    /// Returns the buckets that no rule sends, although neither site replication nor a failover group leaves them out.
    fn unprotected(&self) -> impl Iterator<Item = &Unprotected> {
        self.protection.unprotected.iter().filter(|it| !it.is_excluded)
    }

    /// Formats the buckets that are left out on purpose. They are no gaps.
    pub fn exclusions(&self, peer: &str, format: Format) -> String {
        let excluded = self.protection.unprotected.iter().filter(|it| it.is_excluded);
        let lines = excluded.map(|it| format!("bucket {} is not replicated to {peer}, and does not count", it.label()));
        long_list::headed(format, "EXCLUDED", lines.collect())
    }

    /// Formats the off-site copies that get nothing while this site is down. They do not keep the peer from taking over.
    pub fn dependent_copies(&self, peer: &str, format: Format) -> String {
        let lines = self.protection.dependent_copies.iter().map(|copy| {
            let buckets = some_of(&Vec::from_iter(copy.buckets.iter().map(String::as_str)), ", ");
            format!(
                "the copy of {buckets} at {} depends on this site: while this site is down, it gets nothing that is \
                 written at {peer}, unless {peer} has its own rule for it",
                copy.peer
            )
        });
        long_list::headed(format, "COPY", lines.collect())
    }

    /// Returns the number and size of the versions that are known not to be sent.
    pub fn unsent(&self) -> (u64, u64) {
        let buckets = self.unprotected().filter_map(|it| it.versions.zip(it.bytes));
        let all = buckets.chain(self.protection.unsent.iter().map(|it| (it.versions, it.bytes)));
        all.fold((0, 0), |sum, (versions, bytes)| (sum.0 + versions, sum.1 + bytes))
    }

    /// Whether there may be more such versions.
    pub fn is_incomplete(&self) -> bool {
        let ProtectionReport { unchecked, unknown, .. } = &self.protection;
        unknown.is_some()
            || self.unprotected().any(|it| it.versions.is_none())
            || unchecked.iter().any(|it| it.has_failed || it.is_likely && it.checked_at.is_none())
    }

    /// Formats the findings. The text is empty if there are none.
    pub fn text(&self, peer: &str, format: Format) -> String {
        let (readiness, protection) = (&self.readiness, &self.protection);
        let no_rule = |bucket: &str, label: &str| {
            format!("no rule replicates bucket {label} to {peer}; run isthmus replicate {bucket} --with {peer}")
        };
        let describe = |it: &Unprotected| match it.is_in_conflict {
            true => format!("bucket {} is in conflict with {peer}; see CONFLICT in isthmus status", it.label()),
            false => no_rule(&it.bucket, &it.label()),
        };
        let buckets = match protection.unknown {
            None => self.unprotected().map(describe).collect(),
            Some(_) => readiness.unreplicated_buckets.iter().map(|bucket| no_rule(bucket, bucket)).collect(),
        };
        let limits =
            readiness.partial_rules.iter().map(|limit| format!("{limit}; change that if {peer} needs an exact copy"));
        let settings =
            readiness.unknown.iter().map(|why| format!("cannot compare settings, users or keys with {peer}: {why}"));
        let data = protection.unknown.iter().map(|why| format!("cannot count the versions that no rule sends: {why}"));
        let differences = self.contents.iter().flat_map(|all| {
            all.differences.iter().filter(|it| it.outlook != Outlook::Pending || it.oldest_at < all.began_at)
        });
        let uncompared = self.contents.iter().filter_map(ContentsReport::unchecked);
        let data = data.chain(uncompared.map(|why| format!("whether clients read the same at {peer}: {why}")));
        let kinds: [(&str, Vec<String>); 7] = [
            ("GAP", differences.map(|it| format!("in bucket {}, {}", it.bucket, it.message)).collect()),
            ("GAP", buckets),
            ("GAP", protection.unsent.iter().map(Unsent::message).collect()),
            ("GAP", limits.collect()),
            ("GAP", readiness.gaps.iter().map(|gap| gaps::describe(gap, peer)).collect()),
            ("GAP", self.gaps_at_peer(peer)),
            ("UNCHECKED", settings.chain(data).chain(self.unchecked(peer)).collect()),
        ];
        kinds.into_iter().map(|(heading, lines)| long_list::headed(format, heading, lines)).collect()
    }

    /// Says why the clients' data would not be safe once they use the peer.
    fn gaps_at_peer(&self, peer: &str) -> Vec<String> {
        let mut lines = Vec::new();
        if let [first, ..] = &self.one_way_buckets[..] {
            lines.push(format!(
                "{peer} does not replicate {} back, so writes there would not be protected; run isthmus replicate {first} \
                 --with {peer}",
                some_of(&self.one_way_buckets, ", ")
            ));
        }
        if let Some(flow) =
            self.reverse.as_ref().filter(|it| matches!(it.state, FlowState::Behind | FlowState::Stalled))
        {
            let lag = flow.lag_seconds.map_or("unknown".into(), output::seconds);
            let what = format!("replication from {peer} to this site is {} (lag {lag})", flow.state.name());
            lines.push(format!("{what}, so writes there are not protected yet; run isthmus status at {peer}"));
        }
        if let Some(site) = self.peer_site.as_ref().filter(|site| site.health == Health::Degraded) {
            lines.push(format!("{peer} is degraded ({}); run isthmus status there", site.reasons.join(", ")));
        }
        lines
    }

    fn unchecked(&self, peer: &str) -> Vec<String> {
        let silent = self.peer_site.as_ref().filter(|site| site.health == Health::Unknown);
        let unmeasured = self.reverse.as_ref().filter(|flow| flow.state == FlowState::Unknown);
        let why = silent.map(|site| site.reasons.join(", ")).or(unmeasured.map(|_| "its lag is unknown".into()));
        let reverse = why.map(|why| format!("whether writes at {peer} reach this site: {why}"));
        reverse.into_iter().chain(self.protection.unchecked.iter().map(Unchecked::message)).collect()
    }
}
