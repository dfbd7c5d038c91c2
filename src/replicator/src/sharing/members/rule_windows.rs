//! What the peers have said about the recovery windows of the buckets that written rules send to, and what follows for each link.
use super::Members;
use isthmus_report::consistency::{PeerWindow, WindowState};
use isthmus_rule::rule_window::{self, Answer, Applied, LinkWindow};
use isthmus_rule::{Resources, Rule};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The state of the rules that have a `recoveryWindow`.
#[derive(Default)]
pub(crate) struct RuleWindows {
    /// What each peer last said about the recovery windows of its buckets, by Peer name.
    pub answers: Mutex<BTreeMap<String, Answer>>,
    pub applied: watch::Sender<Applied>,
}

impl RuleWindows {
    pub(super) fn link(applied: &Applied, rule_uid: &str, peer: &str) -> Option<LinkWindow> {
        applied.links.get(&(rule_uid.to_owned(), peer.to_owned())).copied()
    }
}

impl Members {
    /// Adjusts the user-written rules of a snapshot to their recovery windows and to the peers' answers about theirs.
    pub(crate) fn apply_rule_windows(&self, snapshot: &mut Resources, site: &str) {
        let windows = self.windows.lock().clone();
        let answers = self.rule_windows.answers.lock().clone();
        self.rule_windows.applied.send_replace(rule_window::apply(snapshot, site, &windows, &answers));
    }

    /// Reports on the window of a rule's link, if the rule has a `recoveryWindow`.
    pub(crate) fn peer_window(&self, rule: &Rule, peer: &str) -> Option<PeerWindow> {
        let link = RuleWindows::link(&self.rule_windows.applied.borrow(), &rule.uid, peer)?;
        let days = self.windows.lock().recovery_days(&rule.bucket, None);
        Some(describe(rule, peer, link, days))
    }
}

/// `days` is the length of the bucket's window at this site.
fn describe(rule: &Rule, peer: &str, link: LinkWindow, days: Option<u32>) -> PeerWindow {
    let LinkWindow { state, withholds_deletes } = link;
    let to = rule.destinations.iter().find(|to| to.peer == peer).map_or(&rule.bucket, |to| &to.bucket);
    let command = format!("run at {peer}: isthmus replicate {to} --recovery-window {}d", days.unwrap_or_default());
    let remedy = match state {
        WindowState::NoWindowAtPeer => Some(command),
        WindowState::DeletesNotGranted => {
            Some(format!("set versionDeletes: Enabled in the inbound entry for {to} in the Peer resource at {peer}"))
        }
        WindowState::ExternalTarget => Some("give it a rule of its own, or enable replicate.versionDeletes".into()),
        _ => None,
    };

    let mut message = format!("{}: {peer} {}", rule.bucket, state.phrase());
    let loses_deletes = withholds_deletes && rule.replicate.delete_markers;
    if let Some(remedy) = remedy.filter(|_| loses_deletes) {
        message += &format!(", so rule {} sends no permanent deletes; {remedy}", rule.name);
    }
    let has_declined = matches!(state, WindowState::NoWindowAtPeer | WindowState::DeletesNotGranted);
    PeerWindow { state, message, lets_sites_differ: rule.active_active && loses_deletes && has_declined }
}
