//! The view of all sites: their health and roles, and the replication between them in each direction.
use super::contents::ContentsReport;
use super::failover::GroupReport;
use super::protection::ProtectionReport;
use super::received::ReceivedReport;
use super::recoverable::RecoverableReport;
use super::{Code, LinkReport, SiteReport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The highest lag of a link that has caught up. A busy link always has some backlog.
const CURRENT_LAG_MAX_SECONDS: f64 = 5.0;

/// This site and its peers. A peer reports only on the buckets that it shares with this site.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SitesReport {
    /// This site, and then its peers.
    pub sites: Vec<SiteView>,
    /// One entry for each direction between two sites.
    pub flows: Vec<Flow>,
    /// What this site holds and does not send.
    pub protection: ProtectionReport,
    /// What this site keeps for its recovery windows.
    pub recoverable: RecoverableReport,
    /// How current this site's copies are; absent if the store has not answered.
    pub received: Option<ReceivedReport>,
    /// The failover groups of this site.
    pub groups: Vec<GroupReport>,
    /// Whether clients read the same at the peer; only in a fresh report on one peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub contents: Option<ContentsReport>,
}

/// The health and the roles of one site.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteView {
    /// The site ID, or the Peer's name for an external S3 store.
    pub site: String,
    /// The name of the Peer resource; absent for this site.
    pub peer: Option<String>,
    pub health: Health,
    /// Whether this site has no connection to the peer. Its health is unknown then.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unreachable: bool,
    /// The reason codes of a degraded site, or why its health is unknown.
    pub reasons: Vec<String>,
    /// The site's role in each failover group. A site without groups takes writes.
    pub roles: BTreeMap<String, String>,
}

word_enum! {
    /// The verdict on one site.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum Health {
        Healthy = "healthy",
        Degraded = "degraded",
        /// The peer is an S3 store that answers, but reports nothing about itself.
        External = "external",
        #[default]
        #[serde(other)]
        Unknown = "unknown",
    }
    pub fn name;
}

/// The replication from one site to another, over all links. A figure is absent if it is unknown for any link.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Flow {
    pub from: String,
    pub to: String,
    pub state: FlowState,
    /// The buckets, by their names at this site if it is one of the two.
    pub buckets: Vec<String>,
    pub lag_seconds: Option<f64>,
    pub backlog_versions: Option<u64>,
    pub backlog_bytes: Option<u64>,
    /// Whether new buckets and their settings follow.
    pub has_settings: bool,
    pub settings_lag_seconds: Option<f64>,
    /// Whether accounts follow.
    pub has_accounts: bool,
    pub accounts_lag_seconds: Option<f64>,
}

word_enum! {
    /// The state of the worst link in one direction.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "snake_case")]
    pub enum FlowState {
        /// The existing objects have been sent, and the lag is at most 5 seconds.
        Current = "current",
        Behind = "behind",
        /// A link cannot send, or holds versions that need manual action.
        Stalled = "stalled",
        #[default]
        #[serde(other)]
        Unknown = "unknown",
    }
    pub fn name;
}

impl FlowState {
    pub(crate) fn of(link: &LinkReport) -> FlowState {
        let is_stopped = link.measured_at > 0 && !link.is_standby() && !link.is_running();
        let is_copying = link.compares || link.existing_versions.is_some_and(|versions| versions > 0);
        match link.lag_seconds {
            _ if Code::PeerLostData.affects(link) && !is_stopped => FlowState::Behind,
            _ if is_stopped || link.is_held() || Code::VersionsParked.affects(link) => FlowState::Stalled,
            None => FlowState::Unknown,
            Some(lag) if is_copying || lag > CURRENT_LAG_MAX_SECONDS => FlowState::Behind,
            Some(_) => FlowState::Current,
        }
    }
}

impl Flow {
    /// Whether this direction lags although nothing is left to send. An external bucket without events is as old as its last
    /// scan.
    pub fn awaits_scan(&self) -> bool {
        let is_old = self.lag_seconds.is_some_and(|lag| lag > CURRENT_LAG_MAX_SECONDS);
        self.state == FlowState::Behind && self.backlog_versions == Some(0) && is_old
    }

    /// Adds up the links of one direction.
    pub fn of(from: &str, to: &str, links: &[&LinkReport]) -> Flow {
        let mut worst_first = [FlowState::Stalled, FlowState::Unknown, FlowState::Behind].into_iter();
        let state = worst_first.find(|state| links.iter().any(|link| FlowState::of(link) == *state));
        Flow {
            from: from.into(),
            to: to.into(),
            state: state.unwrap_or(FlowState::Current),
            buckets: BTreeSet::from_iter(links.iter().map(|link| link.bucket.clone())).into_iter().collect(),
            lag_seconds: links.iter().try_fold(0.0, |worst, link| Some(f64::max(worst, link.lag_seconds?))),
            backlog_versions: links.iter().map(|link| link.backlog_versions).sum(),
            backlog_bytes: links.iter().map(|link| link.backlog_bytes).sum(),
            ..Flow::default()
        }
    }
}

impl SiteView {
    pub fn of(report: &SiteReport, groups: &[GroupReport]) -> SiteView {
        let reasons = Vec::from_iter(report.findings().iter().map(|finding| finding.code.word().to_owned()));
        let health = if reasons.is_empty() { Health::Healthy } else { Health::Degraded };
        let roles = groups.iter().map(|it| (it.group.clone(), it.role.name().to_owned())).collect();
        SiteView { site: report.site.clone(), health, reasons, roles, ..SiteView::default() }
    }

    /// Describes the site's roles, with the names of the groups if there are several.
    pub fn role(&self) -> String {
        match (self.health, &Vec::from_iter(&self.roles)[..]) {
            (Health::Unknown, _) => "unknown".into(),
            (Health::External, _) => "-".into(),
            (_, []) => "active".into(),
            (_, [(group, role)]) if group.as_str() == super::failover::DEFAULT_GROUP => role.to_string(),
            (_, roles) => Vec::from_iter(roles.iter().map(|(group, role)| format!("{group}: {role}"))).join(", "),
        }
    }
}

impl SitesReport {
    /// Returns the site whose Peer resource has this name.
    pub fn peer(&self, peer: &str) -> Option<&SiteView> {
        self.sites.iter().find(|site| site.peer.as_deref() == Some(peer))
    }

    /// Returns what a peer sends to this site.
    pub fn incoming(&self, peer: &str) -> Option<&Flow> {
        let (from, to) = (&self.peer(peer)?.site, &self.sites.first()?.site);
        self.flows.iter().find(|flow| flow.from == *from && flow.to == *to)
    }
}
