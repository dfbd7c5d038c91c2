//! The rows for all sites, and for the replication between them in each direction.
use super::{EMPTY, lag_or_unknown};
use crate::Code;
use crate::sites::{Flow, SiteView};
use crate::state::{Badge, State};
use isthmus_support::words::bytes;
use serde::Serialize;

/// One site, by its own verdict.
#[derive(Serialize)]
pub struct SiteRow<'a> {
    pub report: &'a SiteView,
    pub state: Badge<'static>,
    pub role: String,
    /// The reason codes of a degraded site, or why its health is unknown.
    pub why: String,
    /// The meanings of the site's reason codes, for those that this release knows.
    pub problems: Vec<&'static str>,
}

impl<'a> SiteRow<'a> {
    pub fn of(site: &'a SiteView) -> Self {
        let state = if site.is_unreachable { State::Unreachable } else { State::of_site(site.health) };
        let codes = Code::all().filter(|code| site.reasons.iter().any(|word| word == code.word()));
        SiteRow {
            report: site,
            state: state.badge(),
            role: site.role(),
            why: if site.reasons.is_empty() { EMPTY.into() } else { site.reasons.join(", ") },
            problems: codes.map(Code::what).collect(),
        }
    }
}

/// The replication from one site to another.
#[derive(Serialize)]
pub struct FlowRow {
    /// The report on this direction, without the names of the buckets, of which there can be thousands.
    pub report: Flow,
    pub buckets: usize,
    pub state: Badge<'static>,
    pub lag: String,
    pub backlog: String,
    pub settings_lag: String,
    pub accounts_lag: String,
}

impl FlowRow {
    pub fn of(flow: &Flow) -> Self {
        let lag_if = |is_shared, lag_seconds| if is_shared { lag_or_unknown(lag_seconds) } else { EMPTY.into() };
        let backlog = match flow.backlog_versions.zip(flow.backlog_bytes) {
            None => "unknown".into(),
            Some((0, _)) => "0".into(),
            Some((versions, size)) => format!("{versions} / {}", bytes(size)),
        };
        FlowRow {
            report: Flow { buckets: Vec::new(), ..flow.clone() },
            buckets: flow.buckets.len(),
            state: State::of_flow(flow.state).badge(),
            lag: lag_or_unknown(flow.lag_seconds),
            backlog,
            settings_lag: lag_if(flow.has_settings, flow.settings_lag_seconds),
            accounts_lag: lag_if(flow.has_accounts, flow.accounts_lag_seconds),
        }
    }
}
