//! Says what the roles and the outages of a bucket's groups mean for its past.
use super::FailoverRoles;
use super::saved::Saved;
use crate::Error;
use crate::metadata::bucket::peer_clocks::RemoteClocks;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How far a site can know what a bucket held at some time. Of several groups, the greatest counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    /// It knows once it has its peers' writes.
    Receives,
    /// No other member has accepted writes since before then.
    OnlyWriter,
    /// Like `Receives`, but a lost site may still change that time, for all that this site can tell.
    MayAwait,
    /// The time lies between the last write that has arrived from a lost site and the failover.
    Awaits { site: String, since_millis: u64, until_millis: u64 },
    /// The site may have late writes without their covers.
    Reconciling,
}

/// The time from a forced failover to one active site until the lost site's return, in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastOutage {
    pub since_millis: u64,
    pub until_millis: u64,
    /// Whether its versions say what clients read before them. Release 0.4.0 does not record that.
    pub has_successions: bool,
}

impl PastOutage {
    /// Whether a time lies in the outage.
    pub fn contains(&self, at_millis: u64) -> bool {
        (self.since_millis..self.until_millis).contains(&at_millis)
    }

    /// Says what the history cannot tell about a time in the outage. Only the current versions have successors.
    pub fn doubt(&self, needs_noncurrent: bool) -> Option<&'static str> {
        if !self.has_successions {
            return Some("that time is in an outage under release 0.4.0, so the result may include late writes");
        }
        needs_noncurrent.then_some("that time is in an outage, so late writes may have changed the noncurrent versions")
    }
}

impl Saved {
    fn outages(&self) -> Vec<PastOutage> {
        let mut incidents = self.local.incidents.clone();
        incidents.observe(&self.group);

        let inherited_term_at = self.local.inherited_term_at.unwrap_or(self.group.term.at);
        let exclusive = incidents.all.into_iter().filter(|it| !it.is_shared);
        let outages = exclusive.map(|it| PastOutage {
            since_millis: it.forced_at,
            until_millis: it.returned_at.unwrap_or(u64::MAX),
            has_successions: it.forced_at > inherited_term_at,
        });
        outages.collect()
    }

    fn standing_at(&self, at_millis: u64, clocks: &RemoteClocks) -> Standing {
        if self.may_show_late_writes() {
            return Standing::Reconciling;
        }

        let own = self.in_force();
        let is_only_active = own.term.active.as_ref() == Some(&own.site);
        let was_only_active = is_only_active && at_millis >= self.local.active_since.unwrap_or(own.term.at);
        if was_only_active && !self.is_behind() {
            return Standing::OnlyWriter;
        }

        let mut standing = Standing::Receives;
        for (site, outage) in own.outages.iter().filter(|(site, _)| own.consent.peers.contains(*site)) {
            // The outage has this time by the lost site's clock.
            let ahead_millis = clocks.ahead_millis(site, outage.forced_at);
            let missing_since = outage.missing_since.map(|it| it.saturating_add_signed(ahead_millis.saturating_neg()));
            if outage.returned_at.is_some() || missing_since.is_some_and(|since| at_millis < since) {
                continue;
            }

            // Where all sites stay active, late writes take effect.
            let is_before_failover = at_millis < outage.forced_at;
            standing = standing.max(match missing_since {
                Some(since_millis) if is_before_failover => {
                    Standing::Awaits { site: site.clone(), since_millis, until_millis: outage.forced_at }
                }
                _ if is_before_failover || own.term.active.is_none() => Standing::MayAwait,
                _ => Standing::Receives,
            });
        }
        standing
    }
}

impl FailoverRoles {
    pub(crate) async fn standing_at(
        &self,
        bucket: &str,
        at_millis: u64,
        clocks: &RemoteClocks,
    ) -> Result<Standing, Error> {
        self.refresh().await?;
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).filter(|it| it.group.is_in_use() && it.covers(bucket));
        Ok(groups.map(|it| it.standing_at(at_millis, clocks)).max().unwrap_or(Standing::Receives))
    }

    /// Returns the outages of a bucket's groups that this site remembers.
    pub(crate) async fn outages(&self, bucket: &str) -> Result<Vec<PastOutage>, Error> {
        self.refresh().await?;
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).filter(|it| it.covers(bucket));
        Ok(groups.flat_map(Saved::outages).collect())
    }

    /// Returns the members whose late writes to a bucket this site would cover, each with the time of the failover.
    pub(crate) fn lost_sites(&self, bucket: &str) -> BTreeMap<String, u64> {
        let mut lost = BTreeMap::new();
        for saved in self.saved.borrow().iter().flat_map(BTreeMap::values) {
            let own = &saved.group;
            for (site, outage) in own.outages.iter().filter(|(_, outage)| outage.returned_at.is_none()) {
                let is_only_active = own.term.active.as_ref() == Some(&own.site);
                if is_only_active && own.consent.peers.contains(site) && saved.covers(bucket) {
                    lost.insert(site.clone(), outage.forced_at);
                }
            }
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::site_roles::{Group, Outage};

    #[test]
    fn a_lost_site_is_awaited_from_the_same_moment_whatever_its_clock_showed() {
        for (ahead_millis, missing_since) in [(0, 50_000), (25_000, 75_000), (-25_000, 25_000)] {
            let mut clocks = RemoteClocks::default();
            clocks.add("fra", 0, ahead_millis);
            let outage = Outage { forced_at: 60_000, missing_since: Some(missing_since), ..Outage::default() };
            let mut saved = Saved::default();
            saved.group.consent.peers.insert("fra".into());
            saved.group.outages.insert("fra".into(), outage);

            let awaits = Standing::Awaits { site: "fra".into(), since_millis: 50_000, until_millis: 60_000 };
            assert_eq!([49_999, 50_000].map(|at| saved.standing_at(at, &clocks)), [Standing::Receives, awaits]);
        }
    }

    #[test]
    fn only_an_outage_from_before_the_upgrade_leaves_a_doubt_about_current_versions() {
        let lose = |before: &Group, site: &str, forced_at: u64| {
            let mut next = before.clone();
            (next.term.number, next.term.at) = (before.term.number + 1, forced_at);
            next.outages
                .insert(site.into(), Outage { forced_at, returned_at: Some(forced_at + 5), ..Outage::default() });
            next
        };
        let doubts = |saved: &Saved, needs_noncurrent: bool| {
            let has_doubt =
                |at: u64| saved.outages().iter().any(|it| it.contains(at) && it.doubt(needs_noncurrent).is_some());
            [9, 10, 15, 20].map(has_doubt)
        };

        let mut saved = Saved::default();
        saved.group = lose(&saved.group, "fra", 10);
        assert_eq!(doubts(&saved, false), [false, true, false, false]);

        let next = lose(&saved.group, "waw", 20);
        saved.local.note_term(&saved.group, &next);
        saved.group = next;
        assert_eq!(doubts(&saved, false), [false, true, false, false]);
        assert_eq!(doubts(&saved, true), [false, true, false, true]);
    }
}
