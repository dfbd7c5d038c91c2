//! Decides whether two buckets are unrelated, and whether a link of a written rule may send, from what both sites know about
//! the past of their buckets.
use super::sample::Sample;
use serde::{Deserialize, Serialize};

/// How far the clocks of a store's nodes may differ before the age of a version counts as unknown.
const SKEW_MAX_MILLIS: u64 = 1_000;

/// Returns the age of a version. One that is dated in the future may have any age.
pub fn age_millis(written_millis: u64, now_millis: u64) -> u64 {
    let is_in_future = written_millis > now_millis.saturating_add(SKEW_MAX_MILLIS);
    if is_in_future { u64::MAX } else { now_millis.saturating_sub(written_millis) }
}

/// What a store has saved about one of its buckets and a peer. It only ever changes to a later variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// The bucket had objects when a rule or a command first named the peer.
    Undecided,
    /// The bucket takes the objects of the peer's unrelated bucket in one direction.
    FanIn,
    /// The buckets have a common past, one of them was empty, or an operator has merged them.
    Related,
}

/// What a store knows about the past of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Past {
    pub relation: Option<Relation>,
    /// What the bucket holds. It is not read if the buckets are known to be related.
    pub sample: Sample,
    /// The age of the oldest version in the sample.
    pub age_millis: u64,
}

impl Past {
    /// Returns the past of a bucket of which only the sample is known.
    pub fn of(sample: Sample) -> Past {
        Past { sample, ..Past::default() }
    }

    /// Whether both buckets hold objects and have no common past. Links, site replication and `isthmus replicate` all ask this.
    pub fn is_unrelated_to(&self, theirs: &Past) -> bool {
        let relations = [self.relation, theirs.relation];
        if relations.contains(&Some(Relation::Related)) || self.sample.is_empty() || theirs.sample.is_empty() {
            return false;
        }
        // After a fan-in, one bucket has versions of the other although the two are unrelated.
        relations.contains(&Some(Relation::FanIn)) || !self.sample.is_related_to(&theirs.sample)
    }

    /// Returns the relation with which a link begins. `has_run` says that the journal knew the link, which began this long ago.
    pub fn at_start(&self, has_run: bool, link_age_millis: u64) -> Relation {
        // What is written while the rule exists is meant for the replicated bucket, even if the peer is down.
        let was_empty = !self.sample.has_more && self.age_millis <= link_age_millis;
        match self.relation {
            // This release saves a relation before a link's first checkpoint, so this link has run under an earlier one.
            None if has_run => Relation::Related,
            None | Some(Relation::Undecided) if was_empty => Relation::Related,
            known => known.unwrap_or(Relation::Undecided),
        }
    }

    /// Returns the relation under which the bucket takes the objects of the peer's, or `None` for a conflict.
    pub fn towards_sender(&self, theirs: &Past, is_two_way: bool) -> Option<Relation> {
        if let Some(known @ (Relation::FanIn | Relation::Related)) = self.relation {
            return Some(known);
        }

        if !self.is_unrelated_to(theirs) {
            return Some(Relation::Related);
        }
        (!is_two_way).then_some(Relation::FanIn)
    }
}

#[cfg(test)]
mod tests {
    use super::Relation::{FanIn, Related, Undecided};
    use super::*;

    /// Each character stands for one version, which is a minute old.
    fn past(relation: Option<Relation>, versions: &str) -> Past {
        let sample = Sample { versions: versions.chars().map(String::from).collect(), ..Sample::default() };
        Past { relation, sample, age_millis: if versions.is_empty() { 0 } else { 60_000 } }
    }

    #[test]
    fn the_stored_words_do_not_change() {
        let words = serde_json::to_string(&[Undecided, FanIn, Related]).unwrap();
        assert_eq!(words, r#"["undecided","fan_in","related"]"#);
    }

    #[test]
    fn a_link_is_bound_if_it_began_on_an_empty_bucket_or_under_an_earlier_release() {
        assert_eq!(past(None, "").at_start(false, 0), Related);
        assert_eq!(past(None, "1").at_start(false, 90_000), Related);
        assert_eq!(past(None, "1").at_start(true, 0), Related);
        assert_eq!(past(None, "1").at_start(false, 0), Undecided);
        assert_eq!(past(Some(Undecided), "1").at_start(true, 0), Undecided, "a restart ends no conflict");
    }

    #[test]
    fn a_version_from_the_future_is_not_taken_for_a_new_one() {
        let dated = |written_millis| Past { age_millis: age_millis(written_millis, 50_000), ..past(None, "1") };
        assert_eq!(dated(49_000).at_start(false, 2_000), Related);
        assert_eq!(dated(50_010).at_start(false, 2_000), Related);
        assert_eq!(dated(90_000).at_start(false, 2_000), Undecided);
    }

    #[test]
    fn unrelated_buckets_replicate_in_one_direction_only() {
        let (own, other) = (past(Some(Undecided), "1"), past(Some(Undecided), "2"));
        assert_eq!(own.towards_sender(&other, true), None);
        assert_eq!(own.towards_sender(&other, false), Some(FanIn));
        assert_eq!(own.towards_sender(&past(None, "12"), true), Some(Related));
        assert_eq!(past(None, "").towards_sender(&other, true), Some(Related));

        let mixed = past(Some(FanIn), "12");
        assert_eq!(mixed.towards_sender(&own, true), Some(FanIn), "the first direction goes on");
        assert_eq!(own.towards_sender(&mixed, true), None);
        assert_eq!(past(Some(Related), "1").towards_sender(&mixed, true), Some(Related));
        assert!(mixed.is_unrelated_to(&own) && own.is_unrelated_to(&Past::of(Sample::unknown())));
    }
}
