//! What the destinations of the links have said about keeping deleted versions, and what follows for each link.
use super::Members;
use isthmus_backend::s3::cloud_name;
use isthmus_report::consistency::{PeerWindow, WindowState};
use isthmus_rule::link_terms::{self, Answer, Applied, Knowledge, LinkWindow, Windowless};
use isthmus_rule::{Dialect, ForeignDoc, Resources, Rule};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use tokio::sync::watch;

/// The state of all links' destinations.
#[derive(Default)]
pub(crate) struct RuleWindows {
    /// What each peer last said about the buckets that written rules send to, by Peer name.
    pub answers: Mutex<BTreeMap<String, Answer>>,
    pub applied: watch::Sender<Applied>,
}

impl RuleWindows {
    pub(super) fn link(applied: &Applied, rule_uid: &str, peer: &str) -> Option<LinkWindow> {
        applied.links.get(&(rule_uid.to_owned(), peer.to_owned())).copied()
    }
}

/// Returns the name of a target's cloud, if it holds only the current object of each key. With an explicit dialect, it is a
/// versioned S3 target at any address.
pub(crate) fn cloud_of(target: &ForeignDoc) -> Option<&'static str> {
    if target.dialect == Dialect::Auto { cloud_name(&target.endpoint, &target.region) } else { None }
}

fn kind_of(target: &ForeignDoc) -> Windowless {
    if cloud_of(target).is_some() { Windowless::CloudTarget } else { Windowless::S3Target }
}

impl Members {
    /// Gives the links of a snapshot their order and their permanent deletes, by what is known about their destinations.
    pub(crate) fn apply_link_terms(&self, snapshot: &mut Resources, site: &str) {
        let windows = self.windows.lock().clone();
        let answers = self.rule_windows.answers.lock().clone();
        let members =
            BTreeMap::from_iter(self.select(|member, known| Some((member.peer.clone(), known.acceptance.clone()?))));

        // An import must not wait for a store that will not be asked.
        let is_unasked = self.provisioning.is_none() || self.is_doubtful.load(Ordering::SeqCst);
        let has_default_windows = self.has_default_windows.lock().or(is_unasked.then_some(false));

        let class_of = |peer: &str, bucket: &str| self.binding(peer, bucket)?.class;
        let known =
            Knowledge { answers: &answers, members: &members, has_default_windows, class_of: &class_of, kind_of };
        self.rule_windows.applied.send_replace(link_terms::apply(snapshot, site, &windows, &known));
    }

    /// Reports on the destination of a written rule's link, if the rule has a `recoveryWindow` or the peer declines its deletes.
    pub(crate) fn peer_window(&self, rule: &Rule, peer: &str) -> Option<PeerWindow> {
        if rule.is_derived() || rule.is_import() {
            return None;
        }
        describe(rule, peer, RuleWindows::link(&self.rule_windows.applied.borrow(), &rule.uid, peer)?)
    }
}

fn describe(rule: &Rule, peer: &str, LinkWindow { state, withholds_deletes }: LinkWindow) -> Option<PeerWindow> {
    let loses_deletes = withholds_deletes && rule.replicate.delete_markers;
    let has_declined =
        matches!(state, WindowState::NoWindowAtPeer | WindowState::AuditLog | WindowState::DeletesNotGranted);
    let has_window = rule.recovery_window.is_some();
    if !(has_window || loses_deletes && has_declined) {
        return None;
    }

    let to = rule.destinations.iter().find(|to| to.peer == peer).map_or(&rule.bucket, |to| &to.bucket);
    let remedy = match state {
        WindowState::NoWindowAtPeer => Some(format!("upgrade {peer} and its store, and see isthmus status there")),
        WindowState::AuditLog => Some(format!("to send them, replicate to another bucket than {to}")),
        WindowState::DeletesNotGranted => {
            Some(format!("set deletes: Enabled in the inbound entry for {to} in the Peer resource at {peer}"))
        }
        WindowState::ExternalTarget => Some("to delete there permanently, enable replicate.versionDeletes".into()),
        _ => None,
    };
    let mut message = format!("{}: {peer} {}", rule.bucket, state.phrase());
    if let Some(remedy) = remedy.filter(|_| loses_deletes) {
        message += &format!(", so rule {} sends no permanent deletes; {remedy}", rule.name);
    }

    // A rule that never asked for permanent deletes must not degrade its site in the middle of an upgrade.
    let lets_sites_differ = has_window && rule.active_active && loses_deletes && has_declined;
    Some(PeerWindow { state, message, lets_sites_differ })
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_rule::changes::{ChangesDoc, EventsDoc};

    #[test]
    fn a_target_with_an_explicit_dialect_hides_deletes_at_any_address() {
        let target = |dialect| ForeignDoc {
            name: "cold".into(),
            endpoint: "https://storage.googleapis.com".into(),
            region: "auto".into(),
            path_style: true,
            credentials_secret: None,
            ca: None,
            dialect,
            probe_interval_millis: 1_000,
            probe_timeout_millis: 1_000,
            probe_failures: 1,
            changes: ChangesDoc { scan_interval_millis: 1_000, events: EventsDoc::Off },
            suspend: false,
            bandwidth: None,
        };
        assert_eq!(kind_of(&target(Dialect::Auto)), Windowless::CloudTarget);
        assert_eq!(kind_of(&target(Dialect::Aws)), Windowless::S3Target);
    }
}
