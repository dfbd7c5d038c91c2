//! Computes why the links of a rule make no progress, without I/O.
use super::replication::{ConditionDraft, verdict};
use isthmus_report::cause::Causes;
use isthmus_report::{Code, LinkReport, LinkState, SiteReport};
use isthmus_rule::site_replication::is_generated;

/// The lag above which a link with failed versions counts as stalled. Single failures pass well before that.
const FAILING_AFTER_SECONDS: f64 = 60.0;

/// The condition Stalled. Here True is bad.
pub(super) fn stalled(links: &[&LinkReport], site: &SiteReport, causes: &Causes) -> ConditionDraft {
    let kind = "Stalled";
    if let Some(why) = &site.store_error {
        return verdict(kind, "True", Code::StoreUnreachable.word(), why);
    }
    if let Some(failure) = &causes.journal {
        return verdict(kind, "True", "JournalUnavailable", &failure.message);
    }
    let named = |of: &dyn Fn(&LinkReport) -> bool| -> Option<String> {
        let mut names: Vec<&str> = links.iter().filter(|l| of(l)).map(|l| l.peer.as_str()).collect();
        names.dedup();
        (!names.is_empty()).then(|| names.join(", "))
    };
    if let Some(peers) = named(&|l| l.braked_since.is_some()) {
        let remedy = match links.iter().find(|l| l.braked_since.is_some() && is_generated(&l.rule)) {
            Some(link) => format!("run `isthmus rule release {}`", link.rule),
            None => "increase spec.brakeRelease".into(),
        };
        let message = format!("the mass-delete brake is holding back deletes to {peers}; {remedy} to replicate them");
        return verdict(kind, "True", "BrakeEngaged", message);
    }
    if let Some(peers) = named(&LinkReport::waits_for_room) {
        let why = links.iter().find(|l| l.waits_for_room()).and_then(|l| l.last_error.clone()).unwrap_or_default();
        return verdict(
            kind,
            "True",
            Code::TargetFull.word(),
            format!("no free space at {peers}; replication is paused: {why}"),
        );
    }
    // The state of a link that another replicator owns is unknown here, but this process connects to the same peers.
    let is_down = |name: &str| site.peers.iter().any(|p| p.peer == name && !p.is_up && p.last_error.is_some());
    let is_down_elsewhere = |l: &LinkReport| l.is_standby() && l.suspended.is_none() && is_down(&l.peer);
    if let Some(peers) = named(&|l| l.state() == LinkState::PeerDown || is_down_elsewhere(l)) {
        return verdict(
            kind,
            "True",
            "PeerUnreachable",
            format!("cannot reach {peers}; changes are queued in the change feed"),
        );
    }
    if let Some(peers) = named(&|l| l.compares && l.refills_peer()) {
        let message = format!("{peers} lost data; comparing all keys and resending the missing versions");
        return verdict(kind, "True", Code::PeerLostData.word(), message);
    }
    if let Some(peers) = named(&|l| l.compares) {
        let message = format!(
            "the links to {peers} lost their position in the change feed; comparing all keys with the peer, and lag \
             is unknown until that finishes"
        );
        return verdict(kind, "True", "CursorExpired", message);
    }
    if let Some(peers) = named(&|l| l.feed_stalls) {
        let message = format!("cannot read the change feed of the local store; nothing is replicated to {peers}");
        return verdict(kind, "True", "FeedUnavailable", message);
    }
    match links.iter().find_map(|link| Some((link, failure(link)?))) {
        Some((link, reason)) => {
            let why = link.last_error.as_deref().unwrap_or("see isthmus rule backlog --failed");
            verdict(kind, "True", reason, format!("cannot replicate to {}: {why}", link.peer))
        }
        None => verdict(kind, "False", "Progressing", ""),
    }
}

/// Returns the reason code of a link that cannot start, or whose versions keep failing.
fn failure(link: &LinkReport) -> Option<&str> {
    if link.state() == LinkState::Blocked {
        Some(link.blocked_reason.as_deref().unwrap_or("LinkBlocked"))
    } else if link.waits_for_encryption() {
        Some(Code::PeerCannotEncrypt.word())
    } else if link.clock_ahead_versions > 0 {
        Some(Code::ClockAhead.word())
    } else {
        let has_failed_long =
            link.retry_versions > 0 && link.lag_seconds.is_some_and(|lag| lag > FAILING_AFTER_SECONDS);
        (has_failed_long && link.suspended.is_none()).then_some("VersionsFailing")
    }
}
