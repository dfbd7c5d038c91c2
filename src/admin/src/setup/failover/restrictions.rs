//! Compares the restrictions that two sites enforce in a two-way bucket, wherever those were set. Pure.
use crate::setup::replication::verdict::Difference;
use std::collections::BTreeSet;
use storage_core::restrictions::Kind;
use storage_s3::provision::settings::{BucketSettings, Restrictions};

/// How the restrictions of one kind at a peer compare with those at this site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// Both sites enforce the same. With `is_whole_setting`, the settings differ in nothing else either.
    Equal {
        is_whole_setting: bool,
    },
    /// Both sites enforce the same, but not all as their own, and a setting has other parts too, which in a policy are known
    /// to differ. A copy of the setting would turn a received restriction into one that outlives its removal.
    Received,
    Differs(Difference),
    /// A store of an earlier release has another setting, and does not say what that restricts.
    Unknown,
}

/// Returns what a bucket restricts, or `None` if its store does not say.
fn summary(settings: &BucketSettings, kind: Kind) -> Option<Restrictions> {
    settings.restrictions.as_ref().map(|all| all.get(kind.setting()).cloned().unwrap_or_default())
}

pub(super) fn compare(kind: Kind, here: &BucketSettings, there: &BucketSettings) -> Standing {
    let (own, theirs) = (summary(here, kind), summary(there, kind));
    if let Some((own, theirs)) = own.as_ref().zip(theirs.as_ref()) {
        let [ours, others] = [own, theirs].map(|it| BTreeSet::from_iter(it.own.union(&it.received)));
        let allows_the_same = own.allowed.is_some() && own.allowed == theirs.allowed;
        let is_whole_setting = allows_the_same || !own.has_local_parts && !theirs.has_local_parts;
        return match (ours.is_subset(&others), others.is_subset(&ours)) {
            (true, true) if !is_whole_setting && own.own != theirs.own => Standing::Received,
            (true, true) => Standing::Equal { is_whole_setting },
            (true, false) => Standing::Differs(Difference::OnlyAtPeer),
            (false, true) => Standing::Differs(Difference::Missing),
            (false, false) => Standing::Differs(Difference::Different),
        };
    }

    // An earlier release enforces only its own setting.
    let digests = [here, there].map(|it| it.digests.get(kind.setting()));
    let is_same_setting = digests[0] == digests[1];
    let lacks_some = |known: &Restrictions| {
        if is_same_setting {
            !known.received.is_subset(&known.own)
        } else {
            !known.own.is_empty() || !known.received.is_empty()
        }
    };
    let may_hide_some = own.is_none() && digests[0].is_some() || theirs.is_none() && digests[1].is_some();
    if own.as_ref().is_some_and(lacks_some) {
        Standing::Differs(if digests[1].is_some() { Difference::Different } else { Difference::Missing })
    } else if theirs.as_ref().is_some_and(lacks_some) {
        Standing::Differs(if digests[0].is_some() { Difference::Different } else { Difference::OnlyAtPeer })
    } else if may_hide_some && !is_same_setting {
        Standing::Unknown
    } else {
        Standing::Equal { is_whole_setting: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a bucket whose policy has the `own` statements, and which has `received` others.
    fn bucket(own: &[&str], received: &[&str]) -> BucketSettings {
        let [own, received] = [own, received].map(|all| BTreeSet::from_iter(all.iter().map(|it| it.to_string())));
        let digests = own.first().map(|first| ("policy".to_owned(), first.clone())).into_iter().collect();
        let summary = Restrictions { own, received, ..Restrictions::default() };
        BucketSettings {
            digests,
            restrictions: Some([("policy".to_owned(), summary)].into()),
            ..BucketSettings::default()
        }
    }

    fn of_earlier_release(own: &[&str]) -> BucketSettings {
        BucketSettings { restrictions: None, ..bucket(own, &[]) }
    }

    #[test]
    fn a_restriction_is_equal_only_where_it_is_known_to_be_in_force() {
        for (here, there, expected) in [
            (bucket(&["a"], &["b"]), bucket(&["b"], &["a"]), Standing::Equal { is_whole_setting: true }),
            (bucket(&["a"], &[]), bucket(&[], &[]), Standing::Differs(Difference::Missing)),
            (bucket(&[], &[]), bucket(&[], &["a"]), Standing::Differs(Difference::OnlyAtPeer)),
            (bucket(&["a"], &[]), of_earlier_release(&["a"]), Standing::Equal { is_whole_setting: false }),
            (bucket(&["a"], &[]), of_earlier_release(&[]), Standing::Differs(Difference::Missing)),
            (bucket(&["a"], &["b"]), of_earlier_release(&["a"]), Standing::Differs(Difference::Different)),
            (of_earlier_release(&[]), bucket(&["a"], &[]), Standing::Differs(Difference::OnlyAtPeer)),
            (bucket(&[], &[]), of_earlier_release(&["a"]), Standing::Unknown),
        ] {
            assert_eq!(compare(Kind::Deny, &here, &there), expected, "{here:?} {there:?}");
        }
    }

    #[test]
    fn allow_statements_are_compared_beside_a_received_denial() {
        let allowing = |mut settings: BucketSettings, digest: &str| {
            let policy = settings.restrictions.as_mut().unwrap().get_mut("policy").unwrap();
            (policy.has_local_parts, policy.allowed) = (true, Some(digest.into()));
            settings
        };
        let here = allowing(bucket(&["a"], &[]), "read");
        let standing = |digest: &str| compare(Kind::Deny, &here, &allowing(bucket(&[], &["a"]), digest));
        assert_eq!(standing("read"), Standing::Equal { is_whole_setting: true });
        assert_eq!(standing("write"), Standing::Received);
    }

    #[test]
    fn a_received_denial_is_recognized_beside_allow_statements() {
        let mut here = bucket(&["a"], &[]);
        here.restrictions.as_mut().unwrap().get_mut("policy").unwrap().has_local_parts = true;
        assert_eq!(compare(Kind::Deny, &here, &bucket(&[], &["a"])), Standing::Received);
        assert_eq!(compare(Kind::Deny, &here, &bucket(&["a"], &[])), Standing::Equal { is_whole_setting: false });
    }
}
