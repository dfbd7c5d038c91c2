//! Relates a failover group to the peers of site replication, which may write to its buckets without being listed. Pure.
//!
//! A peer that shares the accounts and all of a group's buckets is *invited*. It takes the group without a resource, and each
//! member then *admits* it.
use isthmus_rule::site_replication::Member;
use std::collections::BTreeSet;
use storage_object::site_roles::{Consent, Group, Joined, Patterns};

/// Returns the buckets that a peer and this site replicate to each other.
fn shared(member: &Member) -> Option<Patterns> {
    (member.sends && member.receives).then(|| Patterns {
        include: member.buckets.include.iter().cloned().collect(),
        exclude: member.buckets.exclude.iter().cloned().collect(),
    })
}

/// Returns the peers that share some of a group's buckets but are not members.
pub(super) fn outsiders(own: &Group, mut peers: Vec<Member>) -> Vec<Member> {
    peers.retain(|peer| {
        let is_outside = !own.consent.peers.contains(&peer.site_id);
        is_outside && shared(peer).is_some_and(|shared| shared.overlaps(own.buckets()))
    });
    peers
}

/// Returns the consent of a site that has no FailoverGroup for these buckets. It follows the peers that share all of them and
/// its accounts, because those can already lock its clients out.
pub(super) fn inherited(buckets: &Patterns, peers: &[Member]) -> Consent {
    let covers = |shared: Patterns| {
        let left_out = Patterns { include: shared.exclude.clone(), ..Patterns::default() };
        buckets.include.iter().all(|entry| shared.contains(entry)) && !left_out.overlaps(buckets)
    };
    let trusted = peers.iter().filter(|peer| peer.accounts && shared(peer).is_some_and(covers));
    let peers = BTreeSet::from_iter(trusted.map(|peer| peer.site_id.clone()));
    if peers.is_empty() { Consent::default() } else { Consent { peers, buckets: buckets.clone() } }
}

/// Returns the invited sites that become members, given their states. All must name the same members and buckets, because a
/// member that disagrees would block every switch.
pub(super) fn admitted(own: &Group, candidates: &[Group]) -> BTreeSet<String> {
    // The voters of a running switch are fixed.
    if own.switch.is_some() {
        return BTreeSet::new();
    }
    let sites_of = |group: &Group| BTreeSet::from_iter(group.consent.peers.iter().chain([&group.site]).cloned());
    let mut all = sites_of(own);
    all.extend(candidates.iter().map(|theirs| theirs.site.clone()));

    let agreeing = candidates.iter().filter(|theirs| sites_of(theirs) == all && theirs.buckets() == own.buckets());
    agreeing.map(|theirs| theirs.site.clone()).collect()
}

/// What a site knows about one of its stored groups, besides the resource.
pub(super) struct Circumstances {
    /// What [`inherited`] returns for the group's buckets.
    pub inherited: Consent,
    /// The IDs of all Peers.
    pub peers: BTreeSet<String>,
    /// Whether every member answers, and none has a FailoverGroup.
    pub is_abandoned: bool,
}

/// Returns the consent that a stored group is to have, and what remains of its joined members.
pub(super) fn resolve(
    own: &Group,
    declared: Option<Consent>,
    joined: &Joined,
    facts: Circumstances,
) -> (Consent, Joined) {
    let Some(mut consent) = declared else {
        let has_ended = own.consent.peers.is_empty() || facts.is_abandoned && !own.has_roles();
        let is_invited = joined.is_invited && !has_ended;
        let consent = if is_invited || own.term.active.is_some() { facts.inherited } else { Consent::default() };
        return (consent, Joined { members: joined.members.clone(), is_invited });
    };

    // A standby can force a failover even after its replication has stopped, so only the removal of its Peer ends the waiting.
    let remaining = if own.has_roles() { &facts.peers } else { &facts.inherited.peers };
    // Once the resource lists a site, it also decides when that leaves.
    let members = &(&joined.members & remaining) - &consent.peers;
    consent.peers.extend(members.iter().cloned());
    (consent, Joined { members, is_invited: false })
}

/// Whether a peer's term belongs to a group that this site has never been part of. Adopting it would make this site a standby
/// that nobody switches to, and that may not receive the buckets.
pub(super) fn is_foreign(own: &Group, theirs: &Group) -> bool {
    let has_never_had_a_role = own.term.number == 0 && own.switch.is_none() && own.unheard.is_empty();
    let is_named = theirs.consent.peers.contains(&own.site) || theirs.term.lost.contains_key(&own.site);
    has_never_had_a_role && !is_named && theirs.term > own.term
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sites(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }

    fn consent(peers: &[&str]) -> Consent {
        Consent { peers: sites(peers), ..Consent::default() }
    }

    fn group(site: &str, peers: &[&str], active: Option<&str>) -> Group {
        let mut group = Group { site: site.into(), consent: consent(peers), ..Group::default() };
        group.term.number = u64::from(active.is_some());
        group.term.active = active.map(Into::into);
        group
    }

    #[test]
    fn a_site_is_admitted_only_if_it_replicates_with_every_member() {
        let fra = group("fra", &["ams"], Some("fra"));
        assert_eq!(admitted(&fra, &[group("waw", &["ams", "fra"], None)]), sites(&["waw"]));
        assert!(admitted(&fra, &[group("waw", &["fra"], None)]).is_empty());

        let both = [group("waw", &["ams", "fra", "nyc"], None), group("nyc", &["ams", "fra", "waw"], None)];
        assert!(admitted(&fra, &both[..1]).is_empty());
        assert_eq!(admitted(&fra, &both), sites(&["nyc", "waw"]));
    }

    #[test]
    fn a_joined_standby_stays_a_member_until_its_peer_is_removed_or_the_resource_lists_it() {
        let joined = Joined { members: sites(&["waw"]), is_invited: false };
        let outcome = |active, listed: &[&str], peers: &[&str]| {
            let facts = Circumstances { inherited: consent(&["ams"]), peers: sites(peers), is_abandoned: false };
            let (wanted, joined) =
                resolve(&group("fra", &["ams", "waw"], active), Some(consent(listed)), &joined, facts);
            (wanted.peers.contains("waw"), joined.members.contains("waw"))
        };
        assert_eq!(outcome(Some("fra"), &["ams"], &["ams", "waw"]), (true, true));
        assert_eq!(outcome(Some("fra"), &["ams"], &["ams"]), (false, false));
        assert_eq!(outcome(Some("fra"), &["ams", "waw"], &["ams", "waw"]), (true, false));
        assert_eq!(outcome(None, &["ams"], &["ams", "waw"]), (false, false));
    }

    #[test]
    fn an_invited_site_keeps_the_group_until_no_member_declares_it() {
        for (is_invited, is_abandoned, is_kept) in [(true, false, true), (true, true, false), (false, false, false)] {
            let facts = Circumstances { inherited: consent(&["fra"]), peers: sites(&["fra"]), is_abandoned };
            let joined = Joined { is_invited, ..Joined::default() };
            let (wanted, joined) = resolve(&group("waw", &["fra"], None), None, &joined, facts);
            assert_eq!((wanted.peers.contains("fra"), joined.is_invited), (is_kept, is_kept));
        }
    }

    #[test]
    fn only_a_site_that_was_never_a_member_ignores_a_term() {
        let mut fra = group("fra", &["ams"], Some("fra"));
        assert!(is_foreign(&group("waw", &["fra"], None), &fra));
        assert!(!is_foreign(&group("ams", &["fra"], None), &fra));

        fra.term.number = 2;
        assert!(!is_foreign(&group("waw", &["fra"], Some("waw")), &fra));
        fra.term.lost.insert("waw".into(), None);
        assert!(!is_foreign(&group("waw", &["fra"], None), &fra));
    }
}
