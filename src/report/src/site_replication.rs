//! The report on whole-site replication: what this site shares with each member, and what keeps them apart.
use super::{Code, Condition};
use isthmus_support::words::{count, seconds, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How long buckets, settings or accounts may differ from a member's before the site counts as degraded.
pub(crate) const LAG_MAX_SECONDS: f64 = 30.0;

/// The state of the site's SiteReplication resources. It is empty if there are none.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteReplicationReport {
    /// One entry for each peer that a SiteReplication or a BucketClass names, ordered by name.
    pub members: Vec<MemberReport>,
}

/// What this site shares with one peer.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberReport {
    /// The name of the Peer resource.
    pub peer: String,
    /// The peer's site ID.
    pub site: String,
    /// The names of the SiteReplication resources that name the peer.
    pub resources: Vec<String>,
    /// The names of the BucketClass resources that name the peer.
    pub classes: Vec<String>,
    pub state: MemberState,
    /// Why the state is not `Ready`, and what to do.
    pub message: Option<String>,
    /// What this site allows.
    pub here: Allowed,
    /// What the peer allows, from its own point of view; absent until it has answered.
    pub there: Option<Allowed>,
    /// When the two sites last compared their buckets, in Unix milliseconds.
    pub compared_at: Option<u64>,
    /// The age of the oldest change to a bucket or its settings that the peer has not confirmed; absent if unknown.
    pub settings_lag_seconds: Option<f64>,
    /// How long the accounts may have differed; absent if that is unknown or they are not shared.
    pub accounts_lag_seconds: Option<f64>,
    /// Why the last exchange of accounts failed.
    pub accounts_error: Option<String>,
    /// The buckets that both sites have as the same bucket.
    pub shared: Vec<String>,
    /// The buckets that are selected, but whose creation, settings or deletion have not taken effect at both sites.
    pub pending: Vec<BucketNote>,
    /// The buckets that need an operator's decision.
    pub conflicts: Vec<BucketNote>,
    /// The buckets of classes that are in conflict, or have a setting that a site cannot apply. They do not degrade the site.
    pub team_conflicts: Vec<BucketNote>,
    /// The selected buckets that the store uses itself, that are being migrated, or that the peer does not select.
    pub skipped: Vec<BucketNote>,
    /// The shared buckets with a setting that has another effect here than at the peer.
    pub warnings: Vec<BucketNote>,
    /// The buckets among `warnings` that a class shares.
    pub differing_team_buckets: Vec<String>,
    /// The shared buckets that a ReplicationRule sends to the peer instead of the template.
    pub overridden: Vec<String>,
}

/// Whether two sites exchange their buckets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum MemberState {
    /// The sites have not yet confirmed an exchange in each direction.
    #[default]
    Starting,
    /// Both sites consent, and each has reached the other. Single buckets may still be pending or in conflict.
    Ready,
    /// The peer has no SiteReplication that matches this site's.
    AwaitingConsent,
    Unreachable,
    /// The SiteReplication, the Site or the Peer is suspended.
    Suspended,
    /// The store of one of the sites does not support what they are to share.
    Unsupported,
    /// A store could not take part in the last exchange.
    Failing,
}

/// What a site's resources allow with one peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Allowed {
    pub sends: bool,
    pub receives: bool,
    pub settings: bool,
    pub accounts: bool,
    /// Whether permanent deletes are sent and accepted even where they cannot be undone, or with a site of release 0.4.0.
    pub version_deletes: bool,
    /// Whether the site keeps or hides what is permanently deleted in every shared bucket, and so takes such deletes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_deleted: bool,
    /// The days of the recovery window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_days: Option<u32>,
    /// Whether a BucketClass lists the peer. The other fields describe only the SiteReplication.
    pub classes: bool,
    /// Whether the site runs on an external store, which can have neither shared accounts nor a recovery window.
    pub is_external: bool,
}

impl Allowed {
    /// Adds the directions in which the buckets of classes may travel.
    pub fn with_classes(self) -> Allowed {
        Allowed { sends: self.sends || self.classes, receives: self.receives || self.classes, ..self }
    }
}

/// A bucket, and the reason why it is listed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BucketNote {
    pub bucket: String,
    pub message: String,
}

/// Returns the beginning of the message that site replication with a peer does not work. `diagnosis` recognises it by this text.
pub(crate) fn not_ready(peer: &str) -> String {
    format!("site replication with {peer} is not ready: ")
}

/// Returns the part of the condition on pending buckets that names the peer.
pub(crate) fn pending_for(peer: &str) -> String {
    format!(" pending for {peer} (")
}

impl SiteReplicationReport {
    /// Returns the member whose Peer resource has this name.
    pub fn member(&self, peer: &str) -> Option<&MemberReport> {
        self.members.iter().find(|member| member.peer == peer)
    }

    /// Returns the conditions that degrade the site.
    pub fn conditions(&self) -> Vec<Condition> {
        self.members.iter().flat_map(MemberReport::conditions).collect()
    }
}

impl MemberReport {
    /// Returns what both sites allow, from this site's point of view.
    pub fn agreed(&self) -> Allowed {
        let (here, there) = (self.here, self.there.unwrap_or_default());
        let keeps_deleted = here.keeps_deleted && there.keeps_deleted;
        Allowed {
            sends: here.sends && there.receives,
            receives: here.receives && there.sends,
            settings: here.settings && there.settings,
            accounts: here.accounts && there.accounts,
            version_deletes: keeps_deleted || here.version_deletes && there.version_deletes,
            keeps_deleted,
            recovery_days: here.recovery_days.min(there.recovery_days),
            classes: here.classes && there.classes,
            is_external: here.is_external || there.is_external,
        }
    }

    /// Whether buckets, settings and accounts were alike at the last exchange. The links report on the objects.
    pub fn is_in_sync(&self) -> bool {
        let has_accounts = !self.agreed().accounts || self.accounts_lag_seconds == Some(0.0);
        self.conditions().is_empty()
            && self.pending.is_empty()
            && self.settings_lag_seconds == Some(0.0)
            && has_accounts
    }

    /// Names what this site wants to send and the peer does not accept.
    fn unaccepted_offers(&self) -> Option<String> {
        let agreed = self.agreed();
        // A class can keep the member ready although the SiteReplications have no direction in common.
        if self.here.receives && !self.here.sends && !agreed.receives {
            return Some("sending".into());
        }
        // An archive may decline settings and accounts, which is what protects it.
        let is_archive = agreed.sends && !agreed.receives;
        let wants_deletes = self.here.version_deletes && self.here.recovery_days.is_none();
        let all = [
            (!agreed.sends, "receiving"),
            (self.here.settings && !agreed.settings && !is_archive, "settings"),
            (self.here.accounts && !agreed.accounts && !is_archive && !agreed.is_external, "accounts"),
            (wants_deletes && !agreed.version_deletes, "versionDeletes"),
        ];
        let names = Vec::from_iter(all.into_iter().filter_map(|(is_missing, name)| is_missing.then_some(name)));
        (self.here.sends && !names.is_empty()).then(|| names.join(" or "))
    }

    /// Returns the conflicts, including those of teams.
    pub fn all_conflicts(&self) -> impl Iterator<Item = &BucketNote> {
        self.conflicts.iter().chain(&self.team_conflicts)
    }

    /// Returns the conditions that degrade the site because of a member, the worst first.
    pub fn conditions(&self) -> Vec<Condition> {
        let peer = &self.peer;
        let list = |notes: &[BucketNote]| {
            some_of(&Vec::from_iter(notes.iter().map(|note| format!("{}: {}", note.bucket, note.message))), "; ")
        };
        let is_ready = self.state == MemberState::Ready;
        let is_late = |lag: Option<f64>| lag.is_none_or(|lag| lag > LAG_MAX_SECONDS);
        let mut found = Vec::new();
        if !is_ready {
            let why = self.message.as_deref().unwrap_or("the first exchange has not finished");
            found.push((Code::MemberNotReady, not_ready(peer) + why));
        } else if let Some(fields) = self.unaccepted_offers() {
            let message = format!("the SiteReplication at {peer} does not allow {fields}; make both resources agree");
            found.push((Code::MemberNotReady, message));
        } else if let Some(message) = self.missing_window() {
            found.push((Code::MemberNotReady, message));
        }
        if !self.conflicts.is_empty() {
            let buckets = count(self.conflicts.len(), "bucket");
            found
                .push((Code::BucketConflict, format!("{buckets} in conflict with {peer} ({})", list(&self.conflicts))));
        }
        if !self.pending.is_empty() && (!is_ready || is_late(self.settings_lag_seconds)) {
            let buckets = count(self.pending.len(), "bucket");
            found.push((Code::BucketsPending, format!("{buckets}{}{})", pending_for(peer), list(&self.pending))));
        }
        if is_ready && self.agreed().accounts && (self.accounts_error.is_some() || is_late(self.accounts_lag_seconds)) {
            let lag = || format!("the lag is {}", self.accounts_lag_seconds.map_or("unknown".into(), seconds));
            let why = self.accounts_error.clone().unwrap_or_else(lag);
            found.push((Code::AccountsLate, format!("the accounts may differ from those at {peer}: {why}")));
        }
        let resource = match self.classes.first().filter(|_| self.resources.is_empty()) {
            Some(class) => format!("BucketClass/{class}"),
            None => format!("SiteReplication/{}", self.resources.join(",")),
        };
        found.into_iter().map(|(code, message)| Condition::new(&resource, code, message)).collect()
    }

    /// Says what to do if this site has a recovery window, and a two-way peer does not follow its permanent deletes.
    pub fn missing_window(&self) -> Option<String> {
        let (agreed, peer) = (self.agreed(), &self.peer);
        let loses_deletes = agreed.sends && agreed.receives && !agreed.version_deletes;
        (self.here.recovery_days.is_some() && loses_deletes).then(|| {
            format!("{peer} or a store runs an earlier release, so permanent deletes stay at one site; upgrade it")
        })
    }
}
