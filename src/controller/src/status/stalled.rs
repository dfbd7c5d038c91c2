//! Computes why the links of a rule make no progress, without I/O.
use super::condition::{ConditionDraft, verdict};
use isthmus_report::{Code, LinkReport, LinkState, ReasonCode, SiteReport};

/// The lag above which a link with failed versions counts as stalled. Single failures pass well before that.
const FAILING_AFTER_SECONDS: f64 = 60.0;

/// Returns the condition Stalled, which is True if a link makes no progress.
pub(super) fn stalled(links: &[&LinkReport], site: &SiteReport) -> ConditionDraft {
    match obstacle(links, site) {
        Some((reason, message)) => verdict("Stalled", "True", reason, message),
        None => verdict("Stalled", "False", "Progressing", ""),
    }
}

/// Returns the reason and the message. PeerUnreachable is this condition's documented name for PeerDown.
fn obstacle<'a>(links: &[&'a LinkReport], site: &SiteReport) -> Option<(&'a str, String)> {
    let named = |of: &dyn Fn(&LinkReport) -> bool| -> Option<String> {
        let mut names: Vec<&str> = links.iter().filter(|l| of(l)).map(|l| l.peer.as_str()).collect();
        names.dedup();
        (!names.is_empty()).then(|| names.join(", "))
    };
    // The state of a link that another replicator owns is unknown here, but this process connects to the same peers.
    let is_down = |name: &str| site.peers.iter().any(|p| p.peer == name && !p.is_up && p.last_error.is_some());
    let is_down_elsewhere = |l: &LinkReport| l.is_standby() && !Code::Suspended.affects(l) && is_down(&l.peer);
    Some(if let Some(why) = &site.store_error {
        (Code::StoreUnreachable.word(), why.clone())
    } else if let Some(failure) = &site.journal_failure {
        (Code::JournalUnavailable.word(), failure.message.clone())
    } else if let Some(peers) = named(&|l| Code::TargetFull.affects(l)) {
        let why = links.iter().find(|l| Code::TargetFull.affects(l))?.last_error.as_deref().unwrap_or_default();
        (Code::TargetFull.word(), format!("no free space at {peers}; replication is paused: {why}"))
    } else if let Some(peers) = named(&|l| Code::PeerDown.affects(l) || is_down_elsewhere(l)) {
        ("PeerUnreachable", format!("cannot reach {peers}; changes are queued in the change feed"))
    } else if let Some(peers) = named(&|l| l.compares && Code::PeerLostData.affects(l)) {
        (Code::PeerLostData.word(), format!("{peers} lost data; comparing all keys and resending the missing versions"))
    } else if let Some(peers) = named(&|l| l.compares) {
        let next = "comparing all keys with the peer, and lag is unknown until that finishes";
        ("CursorExpired", format!("the links to {peers} lost their position in the change feed; {next}"))
    } else if let Some(peers) = named(&|l| l.feed_stalls) {
        ("FeedUnavailable", format!("cannot read the change feed of the local store; nothing is replicated to {peers}"))
    } else {
        let (link, reason) = links.iter().find_map(|&link| Some((link, failure(link)?)))?;
        let why = link.last_error.as_deref().unwrap_or("see isthmus rule backlog --failed");
        (reason, format!("cannot replicate to {}: {why}", link.peer))
    })
}

/// Returns the reason code of a link that cannot start, or whose versions keep failing.
fn failure(link: &LinkReport) -> Option<&str> {
    if link.state() == LinkState::Blocked {
        return Some(link.blocked_reason.as_ref().map_or("LinkBlocked", ReasonCode::word));
    }
    let found = [Code::PeerCannotEncrypt, Code::ClockAhead].into_iter().find(|code| code.affects(link));
    let has_failed_long = link.retry_versions > 0 && link.lag_seconds > Some(FAILING_AFTER_SECONDS);
    found.map(Code::word).or((has_failed_long && !Code::Suspended.affects(link)).then_some("VersionsFailing"))
}
