//! Decides whether this site accepts a peer's `isthmus replicate` request, and whether two buckets are compatible for
//! replication. It performs no I/O.
use super::side::Side;
use super::terms::{Copyable, ReplicationTerms};
use crate::setup::error::Error;
use std::collections::BTreeSet;
use storage_s3::provision::settings::BucketSettings;

/// A site's decision about a peer's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The bucket does not exist and is created for the peer.
    Create,
    /// Everything that the peer asks for exists, so nothing is changed.
    AlreadyAgreed,
    /// The request is allowed, because this site's administrator has run the matching `isthmus replicate` command.
    Consented,
    /// The request is not allowed until this site's administrator runs the matching `isthmus replicate` command.
    NeedsConsent,
}

/// Decides whether to accept a peer's replication request. `wanted` is the request from this site's point of view, and
/// `theirs` holds the settings of the peer's bucket.
pub fn decide(wanted: &ReplicationTerms, here: &Side, theirs: Option<&BucketSettings>, may_create: bool) -> Decision {
    let Some(own) = &here.bucket else {
        return if may_create && wanted.receive { Decision::Create } else { Decision::NeedsConsent };
    };
    let send = wanted.send && !here.sends();
    let receive = wanted.receive && !here.receives();
    let copy = match theirs {
        Some(theirs) if wanted.receive => to_copy(&wanted.copy, theirs, own),
        Some(theirs) => to_copy(&wanted.copy, own, theirs),
        None => BTreeSet::new(),
    };
    let missing = ReplicationTerms {
        send: send || !copy.is_empty() && !wanted.receive,
        receive: receive || !copy.is_empty() && wanted.receive,
        copy,
        ..ReplicationTerms::default()
    };
    let has_everything = missing == ReplicationTerms::default();
    match &here.consent {
        // A repeated command that needs nothing must not use up a consent that waits for a wider one.
        Some(consent) if consent.covers(&missing) && (!has_everything || wanted.covers(consent)) => Decision::Consented,
        _ if has_everything => Decision::AlreadyAgreed,
        _ => Decision::NeedsConsent,
    }
}

/// Returns the bucket settings to copy: those in `wanted` that are set in `source` and are missing or different in `target`.
pub fn to_copy(wanted: &BTreeSet<Copyable>, source: &BucketSettings, target: &BucketSettings) -> BTreeSet<Copyable> {
    let differs =
        |setting: &Copyable| source.digests.contains_key(setting.name()) && !source.has_same(setting.name(), target);
    wanted.iter().copied().filter(differs).collect()
}

/// Returns a copy of a bucket's settings in which only the `kept` settings retain their full text. All digests are retained.
pub fn with_texts(settings: &BucketSettings, kept: &BTreeSet<Copyable>) -> BucketSettings {
    let mut settings = settings.clone();
    settings.texts.retain(|setting, _| kept.contains(setting));
    settings
}

/// Checks that two sites' buckets, both named `bucket`, can be replicated with each other. `terms` are those of the first site.
///
/// # Errors
/// The buckets have different owners, or one with Object Lock would be sent to one without it.
pub fn check_compatible(
    bucket: &str,
    terms: &ReplicationTerms,
    sites: [(&str, &BucketSettings); 2],
) -> Result<(), Error> {
    let [(first_site, first), (second_site, second)] = sites;
    if let (Some(a), Some(b)) = (&first.owner, &second.owner)
        && !a.is_same(b)
    {
        return Err(Error::Conflict(format!(
            "bucket {bucket} belongs to user {:?} at {first_site} and to user {:?} at {second_site}, who would gain access to each other's objects. Delete one of the buckets, or write the rule and the grant by hand",
            a.name, b.name
        )));
    }
    let sends_locks = if first.object_lock { terms.send } else { terms.receive };
    if sends_locks && first.object_lock != second.object_lock {
        let (with, without) = if first.object_lock { (first_site, second_site) } else { (second_site, first_site) };
        return Err(Error::Conflict(format!(
            "bucket {bucket} has Object Lock at {with} but not at {without}. Run `isthmus bucket set {bucket} --object-lock` at {without}, or write a rule with replicate.objectLock: Disabled by hand"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::replication::side::{GrantState, RuleState};
    use crate::setup::replication::verdict::{Difference, differences};
    use storage_s3::provision::settings::BucketOwner;

    fn terms(flags: u8) -> ReplicationTerms {
        ReplicationTerms {
            send: flags & 1 > 0,
            receive: flags & 2 > 0,
            version_deletes: flags & 4 > 0,
            copy: BTreeSet::new(),
        }
    }

    fn side(has: &ReplicationTerms, consent: Option<ReplicationTerms>) -> Side {
        Side {
            bucket: Some(BucketSettings { versioned: true, ..BucketSettings::default() }),
            grant: has.receive.then(GrantState::default),
            rules: Vec::from_iter(has.send.then(RuleState::default)),
            consent,
            ..Side::default()
        }
    }

    #[test]
    fn an_existing_bucket_gains_only_what_its_own_site_allowed() {
        for wanted in [1, 2, 3, 5, 6, 7].map(terms) {
            for has in (0..8).map(terms) {
                let alone = decide(&wanted, &side(&has, None), None, true);
                let expected = if has.covers(&wanted) { Decision::AlreadyAgreed } else { Decision::NeedsConsent };
                assert_eq!(alone, expected, "{wanted:?} of {has:?}");
                for consent in (0..8).map(terms) {
                    let allowed = |send, receive| {
                        let part = ReplicationTerms { send, receive, ..wanted.clone() };
                        !send && !receive || has.covers(&part) || consent.covers(&part)
                    };
                    let decision = decide(&wanted, &side(&has, Some(consent.clone())), None, true);
                    let is_allowed = allowed(wanted.send, false) && allowed(false, wanted.receive);
                    assert_eq!(decision != Decision::NeedsConsent, is_allowed, "{wanted:?} of {has:?}, {consent:?}");
                }
            }
        }
    }

    #[test]
    fn a_bucket_is_created_only_for_a_peer_that_sends_and_may_offer() {
        let decided = |flags, may_create| decide(&terms(flags), &Side::default(), None, may_create);
        assert_eq!(decided(2, true), Decision::Create);
        assert_eq!(decided(2, false), Decision::NeedsConsent);
        assert_eq!(decided(1, true), Decision::NeedsConsent);
    }

    #[test]
    fn a_grant_does_not_let_a_peer_set_the_policy() {
        let theirs = BucketSettings { digests: [("policy".into(), "x".into())].into(), ..BucketSettings::default() };
        let wanted = ReplicationTerms { copy: [Copyable::Policy].into(), ..terms(2) };
        let decided = |consent| decide(&wanted, &side(&terms(2), consent), Some(&theirs), true);
        assert_eq!(decided(None), Decision::NeedsConsent);
        assert_eq!(decided(Some(terms(2))), Decision::NeedsConsent);
        assert_eq!(decided(Some(wanted.mirrored())), Decision::NeedsConsent);
        assert_eq!(decided(Some(wanted.clone())), Decision::Consented);
    }

    #[test]
    fn lifecycle_minimum_sizes_are_compared_only_if_both_sites_report_one() {
        let reported = |minimum: &str| -> BucketSettings {
            serde_json::from_str(&format!(r#"{{"digests": {{"lifecycle": "x", "tags": "y"}}{minimum}}}"#)).unwrap()
        };
        let set = reported(r#", "transition_minimum": "all_storage_classes_128K""#);
        let (unset, older) = (reported(r#", "transition_minimum": """#), reported(""));
        let compare = |a, b| (differences(a, b), to_copy(&Copyable::ALL.into(), a, b));
        for (a, b) in [(&set, &unset), (&unset, &set)] {
            assert_eq!(
                compare(a, b),
                (vec![("lifecycle".into(), Difference::Different)], [Copyable::Lifecycle].into())
            );
        }
        for (a, b) in [(&set, &set), (&set, &older), (&older, &set), (&unset, &older)] {
            assert_eq!(compare(a, b), (Vec::new(), BTreeSet::new()));
        }
    }

    #[test]
    fn the_first_users_of_two_sites_count_as_one_owner() {
        let owned = |name: &str, is_first_user| BucketSettings {
            owner: Some(BucketOwner { name: name.into(), is_first_user, ..BucketOwner::default() }),
            ..BucketSettings::default()
        };
        let check = |a, b| check_compatible("b", &terms(3), [("fra", &a), ("ams", &b)]).is_ok();
        assert!(check(owned("admin", true), owned("root", true)));
        assert!(check(owned("red", true), owned("red", false)));
        assert!(!check(owned("red", false), owned("blue", false)));
        assert!(!check(owned("red", false), owned("admin", true)));
    }
}
