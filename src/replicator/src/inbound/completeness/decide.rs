//! Pure functions that derive a site's gaps from the evidence, and describe them to an operator.
use std::collections::{BTreeMap, BTreeSet};
use storage_object::gaps::{Cause, Gap, Gaps};

/// What the replicator knows about the site's sources. Sites are named by their IDs.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub now: u64,
    /// The time of the data loss from which the site is resyncing.
    pub loss: Option<u64>,
    /// The gaps of the resync and of restores.
    pub recoveries: Vec<Gap>,
    /// Every peer, with the local buckets that it may hold.
    pub peers: BTreeMap<String, BTreeSet<String>>,
    /// The peers whose memory of this site's store has been checked, or that have none.
    pub answered: BTreeSet<String>,
    /// The members that may send buckets here, each with those of which a first copy is due, if it has said so.
    pub senders: BTreeMap<String, Option<BTreeSet<String>>>,
    /// Each of those members with each bucket that is in conflict with it.
    pub conflicts: Vec<(String, String)>,
    /// The gaps of conflicts whose bucket has received the member's data, or no longer replicates from that member.
    pub resolved: BTreeSet<Gap>,
    /// Until when this site has the writes of each peer.
    pub received_until: BTreeMap<String, u64>,
    /// The other members that the peers list, each with whether it is down. It is `None` while no peer has sent its list.
    pub listed: Option<BTreeMap<String, bool>>,
    /// Whether a peer is expected to send that list.
    pub expects_list: bool,
    /// Whether clients have used the site before it had a reason to wait.
    pub is_in_use: bool,
    /// Whether a replicator has called this site by its name, and refused its certificate.
    pub is_called: bool,
}

/// Returns the gaps that follow from the saved ones and the evidence.
pub(super) fn decide(saved: &Gaps, evidence: &Evidence) -> Gaps {
    let mut next = Gaps { open: BTreeSet::new(), ..saved.clone() };
    next.is_new &= !evidence.is_in_use;
    next.accepts_loss = evidence.loss.is_some_and(|loss| loss <= saved.accepted_until);
    next.open.extend(evidence.recoveries.iter().filter(|gap| gap.since > saved.accepted_until).cloned());

    if next.is_new {
        next.settled.extend(evidence.answered.iter().cloned());
        let unheard = unheard(saved, &next.settled, evidence);
        next.open.extend(unheard);

        next.open.extend(first_copies(saved, evidence));
        let announcing = evidence.senders.iter().filter(|(_, due)| due.is_some());
        next.announced.extend(announcing.map(|(site, _)| site.clone()));

        // Anybody can make such a call, so it counts only at a site that has never had an object or a peer.
        let was_called = evidence.is_called || saved.open.iter().any(|gap| gap.cause == Cause::Called);
        if was_called && evidence.peers.is_empty() && next.settled.is_empty() {
            next.open.insert(Gap::of_site(Cause::Called, "", 0));
        }
    }

    let may_replace_a_site = next.is_new || evidence.loss.is_some();
    next.open.extend(named(saved, may_replace_a_site, evidence));
    next.open.extend(conflicts(saved, evidence));

    // From here on, a peer that is added and does not answer is only a peer that is down.
    let replicates = evidence.peers.values().any(|buckets| !buckets.is_empty());
    let knows_group = evidence.listed.is_some() || !evidence.expects_list;
    let knows_copies = evidence.senders.keys().all(|site| next.announced.contains(site));
    next.is_new &= !(replicates && knows_group && knows_copies && next.open.is_empty());
    next
}

/// Returns a gap for each peer that may remember an earlier store of a new site.
fn unheard(saved: &Gaps, settled: &BTreeSet<String>, evidence: &Evidence) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for (site, buckets) in evidence.peers.iter().filter(|(site, _)| !settled.contains(*site)) {
        // The peer that a site joins after it was called may hold any bucket, although no rule says so yet.
        let for_all = Gap::of_site(Cause::Unheard, site, 0);
        let was_called = saved.open.contains(&for_all) || saved.open.iter().any(|gap| gap.cause == Cause::Called);
        if was_called {
            gaps.push(for_all);
        } else if !buckets.is_empty() {
            gaps.push(Gap { buckets: buckets.clone(), ..for_all });
        }
    }
    gaps
}

/// Returns a gap for each member that has not sent all that its buckets held when this site joined. Such a gap only shrinks, so
/// a bucket that is created later, or a link that restarts, keeps no client waiting.
fn first_copies(saved: &Gaps, evidence: &Evidence) -> Vec<Gap> {
    let mut gaps = Vec::new();
    for (site, due) in &evidence.senders {
        let mut of_joining = saved.open.iter().filter(|gap| gap.cause == Cause::FirstCopy && !is_of_conflict(gap));
        let open = of_joining.find(|gap| gap.source == *site);

        // A resync has a gap of its own.
        let may_open = !saved.announced.contains(site) && evidence.loss.is_none();
        let buckets: BTreeSet<String> = match (open, due) {
            (None, Some(due)) if may_open => due.clone(),
            (None, _) => continue,
            (Some(open), Some(due)) if !due.contains("*") => due.iter().filter(|it| open.covers(it)).cloned().collect(),
            (Some(open), _) => open.buckets.clone(),
        };
        if !buckets.is_empty() {
            gaps.push(Gap { buckets, ..Gap::of_site(Cause::FirstCopy, site, 0) });
        }
    }
    gaps
}

/// Whether a gap stands for one bucket that a conflict has kept out of a resync. No other first copy has the time of a loss.
pub(super) fn is_of_conflict(gap: &Gap) -> bool {
    gap.cause == Cause::FirstCopy && gap.since > 0
}

/// Returns a gap for each bucket that is in conflict during a resync. No link fills such a bucket, so its gap outlasts the
/// resync, which lets the other buckets serve their clients.
fn conflicts(saved: &Gaps, evidence: &Evidence) -> Vec<Gap> {
    let is_awaited = |gap: &&Gap| {
        is_of_conflict(gap) && evidence.senders.contains_key(&gap.source) && !evidence.resolved.contains(*gap)
    };
    let mut gaps = Vec::from_iter(saved.open.iter().filter(is_awaited).cloned());

    let Some(loss) = evidence.loss.filter(|loss| *loss > saved.accepted_until) else { return gaps };
    for (site, bucket) in &evidence.conflicts {
        gaps.push(Gap { buckets: BTreeSet::from([bucket.clone()]), ..Gap::of_site(Cause::FirstCopy, site, loss) });
    }
    gaps
}

/// Returns a gap for each member of the group that was down when this site joined, until its writes have arrived.
fn named(saved: &Gaps, may_replace_a_site: bool, evidence: &Evidence) -> Vec<Gap> {
    let is_awaited = |gap: &&Gap| {
        let is_listed = evidence.listed.as_ref().map(|listed| listed.contains_key(&gap.source));
        let is_member = is_listed.unwrap_or(evidence.expects_list);
        let has_sent_all = evidence.received_until.get(&gap.source).is_some_and(|until| *until >= gap.since);
        gap.cause == Cause::Named && is_member && !has_sent_all
    };
    let mut gaps = Vec::from_iter(saved.open.iter().filter(is_awaited).cloned());

    for (site, is_down) in evidence.listed.iter().flatten() {
        let is_known = evidence.peers.contains_key(site) || saved.settled.contains(site);
        if may_replace_a_site && *is_down && !is_known && gaps.iter().all(|gap| gap.source != *site) {
            gaps.push(Gap::of_site(Cause::Named, site, evidence.now));
        }
    }
    gaps
}

/// Closes all gaps, because an operator has said that their sources are gone.
pub(super) fn confirm(saved: &Gaps) -> Gaps {
    let mut next = Gaps { open: BTreeSet::new(), is_new: false, ..saved.clone() };
    for gap in &saved.open {
        if gap.brings_old_versions() {
            next.accepted_until = next.accepted_until.max(gap.since);
        } else if !gap.source.is_empty() {
            next.settled.insert(gap.source.clone());
        }
        next.accepts_loss |= gap.cause == Cause::Lost;
    }
    next
}

/// Says how a resync or a restore from `peer` can end. That still matters after an operator has accepted its gap.
pub(super) fn describe_recovery(gap: &Gap, peer: &str) -> String {
    if gap.cause == Cause::Restore {
        return format!(
            "this site has not got back everything from its copy at {peer}; run `isthmus peer restore {peer}`"
        );
    }
    format!(
        "the resync cannot end until {peer} returns, so start it if you can; if that site is permanently lost, run \
         `isthmus peer remove {peer}`"
    )
}

/// Says what a gap waits for, and which command ends it. `peer` is the name by which commands know its source.
pub(super) fn describe(gap: &Gap, peer: &str) -> String {
    let confirm = "run `isthmus failover confirm --accept-incomplete`";
    let what = match gap.cause {
        Cause::Lost if peer.is_empty() => {
            format!("the resync has not ended; wait for it, or if clients cannot wait, {confirm}")
        }
        Cause::Lost => describe_recovery(gap, peer),
        Cause::NoSource => format!(
            "this site replaces a lost one; to get its data back, join a site that has it, or if there is none, {confirm}"
        ),
        Cause::Restore => {
            format!(
                "{}, or if that copy is gone, or to serve what has arrived, {confirm}",
                describe_recovery(gap, peer)
            )
        }
        Cause::Unheard => format!(
            "this site started on empty drives, and {peer} has not said whether it holds earlier data; if it holds none \
             or is lost, {confirm}"
        ),
        Cause::Named => format!("the writes of the member {peer} have not arrived; if that site is lost, {confirm}"),
        Cause::FirstCopy if is_of_conflict(gap) => {
            let bucket = gap.buckets.first().map_or("", String::as_str);
            format!(
                "this site has lost data, and a conflict has kept bucket {bucket} from getting it back from {peer}; \
                 resolve that, usually with `isthmus bucket resolve {bucket} --merge-with {peer}`, and wait for the \
                 objects; to serve the bucket without them, {confirm}"
            )
        }
        Cause::FirstCopy => format!(
            "the first copy of the buckets of {peer} has not arrived; `isthmus status` there shows whether it is suspended \
             or blocked, or has parked versions; if that site is lost, or to serve what has arrived, {confirm}"
        ),
        Cause::Called => format!(
            "this site is empty, and another site calls it as one that it knew; to get its data back, join that site, or if \
             this one is new, {confirm}"
        ),
        Cause::Unchecked => "this site started on empty drives, and has not been checked for data loss".to_owned(),
    };
    format!("listings and missing keys get 503: {what}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new_store() -> Gaps {
        Gaps { is_new: true, open: BTreeSet::from([Gap::of_site(Cause::Unchecked, "", 0)]), ..Gaps::default() }
    }

    fn with_peer(buckets: &[&str]) -> Evidence {
        let buckets = buckets.iter().copied().map(String::from).collect();
        Evidence { now: 100, peers: BTreeMap::from([("ams".to_owned(), buckets)]), ..Evidence::default() }
    }

    fn answered(evidence: Evidence) -> Evidence {
        Evidence { answered: BTreeSet::from(["ams".to_owned()]), ..evidence }
    }

    fn causes(gaps: &Gaps) -> Vec<Cause> {
        gaps.open.iter().map(|gap| gap.cause).collect()
    }

    #[test]
    fn a_single_site_and_a_site_with_data_wait_for_nobody() {
        assert!(decide(&new_store(), &Evidence::default()).open.is_empty());
        assert_eq!(decide(&Gaps::default(), &Evidence { is_called: true, ..with_peer(&["*"]) }), Gaps::default());
        assert!(decide(&new_store(), &Evidence { is_in_use: true, ..with_peer(&["*"]) }).open.is_empty());
    }

    #[test]
    fn a_new_site_waits_for_one_answer_of_each_peer_however_long_that_takes() {
        let waiting = decide(&new_store(), &with_peer(&["logs"]));
        assert_eq!(causes(&waiting), [Cause::Unheard]);
        assert_eq!(decide(&waiting, &Evidence { now: u64::MAX, ..with_peer(&["logs"]) }), waiting);
        assert!(decide(&waiting, &Evidence::default()).open.is_empty(), "the peer was removed");

        for ended in [decide(&waiting, &answered(with_peer(&["logs"]))), confirm(&waiting)] {
            assert!(decide(&ended, &with_peer(&["logs"])).open.is_empty(), "after a restart");
        }
    }

    #[test]
    fn a_call_counts_until_the_joined_peer_answers_or_an_operator_confirms() {
        let called = decide(&new_store(), &Evidence { is_called: true, ..Evidence::default() });
        assert_eq!(causes(&called), [Cause::Called]);
        assert_eq!(decide(&called, &Evidence { now: u64::MAX, ..Evidence::default() }), called, "after a restart");
        assert!(decide(&confirm(&called), &Evidence { is_called: true, ..Evidence::default() }).open.is_empty());

        let joining = decide(&decide(&called, &with_peer(&[])), &with_peer(&[]));
        assert_eq!(causes(&joining), [Cause::Unheard]);
        assert!(decide(&joining, &answered(with_peer(&[]))).open.is_empty());
    }

    #[test]
    fn a_joining_site_waits_for_the_first_copy_of_each_bucket_and_for_no_later_one() {
        let saying = |due: Option<&[&str]>| {
            let due = due.map(|due| BTreeSet::from_iter(due.iter().copied().map(String::from)));
            Evidence { senders: BTreeMap::from([("ams".to_owned(), due)]), ..answered(with_peer(&["*"])) }
        };
        let lacks = |gaps: &Gaps| ["a", "b", "c"].map(|bucket| gaps.open.iter().any(|gap| gap.covers(bucket)));

        let without_consent = decide(&new_store(), &saying(None));
        assert!(without_consent.is_new && without_consent.open.is_empty());

        let waiting = decide(&without_consent, &saying(Some(&["a", "b"])));
        assert_eq!(lacks(&waiting), [true, true, false]);
        assert_eq!(decide(&waiting, &saying(None)), waiting, "after a restart");
        assert_eq!(decide(&waiting, &saying(Some(&["*"]))), waiting);
        assert_eq!(lacks(&decide(&waiting, &saying(Some(&["b", "c"])))), [false, true, false]);

        for ended in [decide(&waiting, &saying(Some(&[]))), confirm(&waiting)] {
            assert!(decide(&ended, &saying(Some(&["a"]))).open.is_empty());
        }
    }

    #[test]
    fn a_member_that_is_down_is_awaited_until_its_writes_are_here_or_it_is_removed() {
        let group = Evidence { expects_list: true, ..answered(with_peer(&["*"])) };
        let listing = Evidence { listed: Some(BTreeMap::from([("waw".to_owned(), true)])), ..group.clone() };
        let waiting = decide(&new_store(), &listing);
        assert_eq!(causes(&waiting), [Cause::Named]);
        assert_eq!(decide(&waiting, &group), waiting, "the inviter is down too");
        assert!(decide(&waiting, &Evidence { listed: Some(BTreeMap::new()), ..group.clone() }).open.is_empty());

        let received_until = BTreeMap::from([("waw".to_owned(), 100)]);
        assert!(decide(&waiting, &Evidence { received_until, ..group }).open.is_empty());
    }

    #[test]
    fn a_bucket_in_conflict_stays_incomplete_after_the_resync() {
        let ended = Evidence {
            senders: BTreeMap::from([("ams".to_owned(), None)]),
            conflicts: vec![("ams".to_owned(), "photos".to_owned())],
            ..answered(with_peer(&["*"]))
        };
        assert!(decide(&Gaps::default(), &ended).open.is_empty(), "nothing was lost");

        let resyncing = Evidence { loss: Some(5), recoveries: vec![Gap::of_site(Cause::Lost, "", 5)], ..ended.clone() };
        let during = decide(&Gaps::default(), &resyncing);
        assert!(decide(&confirm(&during), &resyncing).open.is_empty());

        let after = decide(&during, &ended);
        assert_eq!(["photos", "logs"].map(|bucket| after.open.iter().any(|gap| gap.covers(bucket))), [true, false]);
        assert!(decide(&confirm(&after), &ended).open.is_empty());

        let merged = Evidence { conflicts: Vec::new(), ..ended };
        assert_eq!(decide(&after, &merged), after, "the objects have not arrived");
        assert!(decide(&after, &Evidence { resolved: after.open.clone(), ..merged }).open.is_empty());
    }

    #[test]
    fn a_confirmation_accepts_one_loss_and_not_the_next() {
        let lost = |at| Evidence {
            loss: Some(at),
            recoveries: vec![Gap::of_site(Cause::Lost, "", at)],
            ..Evidence::default()
        };
        let accepted = decide(&confirm(&decide(&Gaps::default(), &lost(5))), &lost(5));
        assert!(accepted.open.is_empty() && accepted.accepts_loss);

        let again = decide(&accepted, &lost(6));
        assert_eq!((causes(&again), again.accepts_loss), (vec![Cause::Lost], false));
    }
}
