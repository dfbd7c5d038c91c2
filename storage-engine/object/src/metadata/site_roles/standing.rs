//! Says what the roles and the outages of a bucket's groups mean for its past.
use super::FailoverRoles;
use super::saved::Saved;
use crate::Error;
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

impl Saved {
    fn standing_at(&self, at_millis: u64) -> Standing {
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
            if outage.returned_at.is_some() || outage.missing_since.is_some_and(|since| at_millis < since) {
                continue;
            }

            // Where all sites stay active, late writes take effect.
            let is_before_failover = at_millis < outage.forced_at;
            standing = standing.max(match outage.missing_since {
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
    pub(crate) async fn standing_at(&self, bucket: &str, at_millis: u64) -> Result<Standing, Error> {
        self.refresh().await?;
        let saved = self.saved.borrow();
        let groups = saved.iter().flat_map(BTreeMap::values).filter(|it| it.group.is_in_use() && it.covers(bucket));
        Ok(groups.map(|it| it.standing_at(at_millis)).max().unwrap_or(Standing::Receives))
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
