//! An erasure as a job: what it erases, what each site has answered, and for which sites it still waits.
use crate::finding::{Code, Condition};
use crate::recoverable::RemovalStep;
use isthmus_support::words::{count, shell_word, some_of};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An unfinished or recent erasure of some keys of one bucket.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErasureReport {
    pub id: String,
    pub request: ErasureRequest,
    pub progress: ErasureProgress,
}

/// What operators have asked of an erasure.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErasureRequest {
    pub bucket: String,
    /// The keys or prefixes.
    pub keys: BTreeSet<String>,
    pub is_prefix: bool,
    /// What was written after this time stays, in Unix milliseconds. Without a time, the versions are only counted.
    pub through_millis: Option<u64>,
    /// The ID of the site that runs the erasure.
    pub site: String,
    /// The site IDs and Peer names of those that may have had the data when the erasure began.
    pub peers: BTreeMap<String, String>,
    /// How often the erasure has been requested.
    pub number: u32,
    /// The sites for which it does not wait, because an operator has taken them over.
    pub released: BTreeSet<String>,
    /// When an operator last changed the request, in Unix milliseconds.
    pub changed_at: u64,
}

/// What an erasure has achieved.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErasureProgress {
    /// The `number` of the request for which all sites have been tried, or 0 while they are being tried.
    pub answered: u32,
    /// The result at each site, by site ID.
    pub sites: BTreeMap<String, SiteErasure>,
    /// When the sites were last tried, in Unix milliseconds.
    pub tried_at: u64,
}

/// What an erasure has achieved at one site.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteErasure {
    /// What has been erased so far and what stays, or the count of a site that only counts.
    pub found: RemovalStep,
    /// Why the last attempt has no result.
    pub failure: Option<ErasureFailure>,
}

/// Why an erasure has no result from a site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErasureFailure {
    /// The site is down, or cannot erase at the moment.
    Unavailable(String),
    /// The site cannot be asked from here, for example because it is an external store.
    Refused(String),
    /// Only a peer knows the site.
    NotAPeer,
}

/// Why a site may still have the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Unavailable,
    /// A drive or a tier may have the data, or versions keep arriving.
    Traces,
    NeedsAdministrator,
    Locked,
}

impl SiteErasure {
    /// Says why the site may still have the data, if it may.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let found = &self.found;
        match self.failure {
            Some(ErasureFailure::Unavailable(_)) => Some(Obstacle::Unavailable),
            Some(_) => Some(Obstacle::NeedsAdministrator),
            None if found.needs_administrator && found.has_found() => Some(Obstacle::NeedsAdministrator),
            None if !found.remaining.is_empty() => Some(Obstacle::Traces),
            None => (found.locked > 0).then_some(Obstacle::Locked),
        }
    }
}

impl Obstacle {
    /// Whether a later attempt can be expected to succeed.
    pub fn is_temporary(self) -> bool {
        matches!(self, Obstacle::Unavailable | Obstacle::Traces)
    }

    /// Returns a clause to follow the site's name. A site's own words could name a key, which a status must not.
    fn clause(self) -> &'static str {
        match self {
            Obstacle::Unavailable => "which was unavailable at the last attempt and is tried again while connected",
            Obstacle::Traces => "whose drives or tiers may still have the data",
            Obstacle::NeedsAdministrator => "where only its own administrator can erase",
            Obstacle::Locked => "where Object Lock protects versions",
        }
    }
}

impl ErasureReport {
    /// Whether every site has been tried since the last request.
    pub fn is_answered(&self) -> bool {
        self.progress.answered >= self.request.number
    }

    /// Lists the sites for which the erasure waits.
    pub fn awaited(&self) -> Vec<(&str, Obstacle)> {
        let sites = self.progress.sites.iter().filter(|(site, _)| !self.request.released.contains(*site));
        sites.filter_map(|(site, result)| Some((site.as_str(), result.obstacle()?))).collect()
    }

    pub fn is_finished(&self) -> bool {
        self.is_answered() && self.awaited().is_empty()
    }
}

/// Returns the command that ends the wait of all erasures for a site. It erases nothing.
pub fn end_wait_command(site: &str) -> String {
    format!("isthmus object erase --assume-erased {} --yes", shell_word(site))
}

/// Describes the unfinished erasures of the Site with this name: those that are working, and those that wait for each site.
pub fn conditions(name: &str, erasures: &[ErasureReport]) -> Vec<Condition> {
    let mut buckets_by_cause = BTreeMap::<Option<(&str, Obstacle)>, Vec<&str>>::new();
    for erasure in erasures.iter().filter(|it| !it.is_finished()) {
        let awaited = erasure.awaited();
        if awaited.is_empty() {
            buckets_by_cause.entry(None).or_default().push(&erasure.request.bucket);
        }
        for cause in awaited {
            buckets_by_cause.entry(Some(cause)).or_default().push(&erasure.request.bucket);
        }
    }

    let mut conditions = Vec::new();
    for (cause, mut buckets) in buckets_by_cause {
        let (erasures, verb) = (count(buckets.len(), "erasure"), if buckets.len() == 1 { "is" } else { "are" });
        buckets.sort_unstable();
        buckets.dedup();
        let subject = format!("{erasures} in {} {verb}", some_of(&buckets, ", "));
        let message = match cause {
            None => format!("{subject} still running"),
            Some((site, obstacle)) => format!(
                "{subject} waiting for {site}, {}; if that site is gone, or you will erase the data there yourself, run: {}",
                obstacle.clause(),
                end_wait_command(site)
            ),
        };
        conditions.push(Condition::new(&format!("Site/{name}"), Code::ErasureUnfinished, message));
    }
    conditions
}

#[cfg(test)]
mod tests {
    use super::*;

    fn golden() -> ErasureReport {
        let request = r#"{"bucket":"people","keys":["ann"],"is_prefix":false,"through_millis":9,"site":"fra",
            "peers":{"ams":"ams"},"number":1,"released":[],"changed_at":9}"#;
        let progress = r#"{"answered":1,"tried_at":10,"sites":{"fra":{"found":{"versions":2},"failure":null},
            "ams":{"found":{},"failure":{"unavailable":"cannot read ann"}}}}"#;
        let (request, progress) = (serde_json::from_str(request).unwrap(), serde_json::from_str(progress).unwrap());
        ErasureReport { id: "1".into(), request, progress }
    }

    #[test]
    fn the_golden_erasure_waits_for_a_site_until_that_is_released() {
        let mut erasure = golden();
        assert_eq!((erasure.awaited(), erasure.is_finished()), (vec![("ams", Obstacle::Unavailable)], false));
        erasure.request.released.insert("ams".into());
        assert!(erasure.is_finished());
        erasure.request.number += 1;
        assert!(!erasure.is_finished());
    }

    #[test]
    fn a_status_names_the_awaited_site_and_no_key() {
        let all = conditions("fra", &[golden(), golden()]);
        let [Condition { message, .. }] = &all[..] else { panic!("{all:?}") };
        assert!(message.starts_with("2 erasures in people are waiting for ams, which was unavailable"), "{message}");
        assert!(message.ends_with("--assume-erased ams --yes") && !message.contains("ann"), "{message}");
    }
}
