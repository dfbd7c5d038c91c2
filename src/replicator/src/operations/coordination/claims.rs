//! Learns from the store which prefixes have had a conditional write at some site. Only their links join those whose rules have
//! an option, so the other two-way buckets cause no heartbeats and no exchange of views.
use super::{Coordination, OptionLink};
use crate::state::destinations;
use isthmus_rule::plan::{self, LinkName, LinkView};
use isthmus_rule::{Resources, Rule};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use storage_object::coordination::{Reply, Request};
use tokio::time::sleep;

/// How long one request to the store waits for a new prefix.
const POLL_MILLIS: u64 = 5_000;
/// The pause after the store has failed to answer.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The bucket and the prefix of each role that the store has saved.
pub(super) type Claims = BTreeSet<(String, String)>;

fn prefixes_of<'a>(claims: &'a Claims, bucket: &'a str) -> impl Iterator<Item = &'a String> {
    let from_bucket = claims.range((bucket.to_owned(), String::new())..);
    from_bucket.take_while(move |(claimed, _)| claimed == bucket).map(|(_, prefix)| prefix)
}

/// Returns the links whose rule has an option, or that send keys of a claimed prefix.
pub(super) fn option_links(set: &Resources, site: &str, claims: &Claims) -> Arc<[OptionLink]> {
    let is_relevant = |rule: &&Rule| rule.has_guarantees() || prefixes_of(claims, &rule.bucket).next().is_some();
    let buckets: BTreeSet<&String> = set.rules.values().filter(is_relevant).map(|rule| &rule.bucket).collect();

    let select = |(name, view): (LinkName, LinkView)| {
        let rule = &view.rule;
        let is_covered = prefixes_of(claims, &rule.bucket).any(|prefix| rule.filter.prefix.starts_with(prefix));
        let is_claimed = is_covered && view.has_automatic_role();
        let has_own_role = is_claimed && claims.contains(&(rule.bucket.clone(), rule.filter.prefix.clone()));
        let carries_claim = has_own_role && rule.sends_every_write();
        let is_wanted = is_claimed || rule.has_guarantees();
        let destination = destinations::id_of(&view);
        is_wanted.then_some(OptionLink { name, view, destination, is_claimed, carries_claim })
    };
    plan::links_of_buckets(set, site, &buckets).into_iter().filter_map(select).collect()
}

impl Coordination {
    /// Selects the links again from the rule set that is in effect.
    pub fn refresh(&self) {
        let claims = self.claims.lock();
        if !claims.is_empty() {
            self.option_links.send_replace(option_links(&self.links.applied(), &self.site, &claims));
        }
    }

    pub(super) async fn follow_claims(&self) {
        let mut may_have_claims = self.may_have_claims.subscribe();
        while may_have_claims.wait_for(|may| *may).await.is_ok() {
            let known = self.claims.lock().len();
            let answer = self.store.coordinate(Request::Claims { known, wait_millis: POLL_MILLIS }, None).await;

            // The links report a store that does not answer, and one of release 0.4.0 has no such roles.
            let Ok((Reply::Claims(claims), _)) = answer else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            if *self.claims.lock() != claims {
                *self.claims.lock() = claims;
                self.refresh();
            }
        }
    }
}
