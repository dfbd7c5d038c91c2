//! Decides which buckets are sent in commit order, from a site's resources. Pure.
use super::{Selection, SiteGroup};
use crate::accept::is_on;
use crate::resource::replication_rule::Ordering;

/// The orderings that a site's SiteReplications without peers choose for their buckets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Choices(Vec<(Selection, Ordering)>);

impl Choices {
    pub fn of(groups: &[SiteGroup]) -> Choices {
        let alone = groups.iter().map(|it| &it.spec).filter(|it| it.peers.is_empty() && !is_on(&it.introductions));
        let choices = alone.filter_map(|spec| {
            let buckets = Selection { include: spec.buckets.include.clone(), exclude: spec.buckets.exclude.clone() };
            Some((buckets, spec.template.ordering.clone()?))
        });
        Choices(choices.collect())
    }

    /// Whether commit order was chosen for a bucket, or `None` if nothing was chosen. `own` is the choice of the
    /// resource that replicates the bucket, which yields only to one that names the bucket.
    pub fn orders(&self, bucket: &str, own: Option<&Ordering>) -> Option<bool> {
        let mut matching = self.0.iter().filter(|(buckets, _)| buckets.contains(bucket));
        let named = matching.clone().find(|(buckets, _)| buckets.include.iter().any(|name| name == bucket));
        let choice = named.map(|it| &it.1).or(own).or(matching.next().map(|it| &it.1))?;
        Some(*choice == Ordering::CommitOrder)
    }
}
