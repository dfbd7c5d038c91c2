//! What this site has heard from the other members of a group, and the state of each line that follows from it. It does no I/O.
//!
//! Each site connects to the other, so a line can fail in one direction. A member therefore counts as lost only if it neither
//! answers nor calls, and no other member hears from it.
use isthmus_report::failover::{GroupMember, GroupState, Line};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use storage_object::site_roles::{Plan, SILENCE_MIN};
use tokio::time::Instant;

/// What a member says about itself, besides its saved state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Status {
    /// Why the member would turn clients away even as the active site.
    pub obstacle: Option<GroupState>,
    /// Whether the member's FailoverGroup says `confirmStart: Enabled`, or `None` if it has none of its own.
    pub confirms_start: Option<bool>,
    /// Whether it confirms its starts without that. Release 0.4.0 is degraded if the field above differs between members.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub confirms_unasked: bool,
    /// Whether the member takes invitations, and admits the sites that have joined.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub knows_joining: bool,
    /// The other members to which this member cannot connect.
    pub unreachable: BTreeSet<String>,
    /// The other members that this member hears from, and that have no obstacle.
    pub usable: BTreeSet<String>,
    /// The other members with which this member has stopped the replication from the active site to a standby.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub stopped: BTreeSet<String>,
}

/// A standby's request for a switch. It travels in a reply, because the standby cannot connect to the active site.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct SwitchWish {
    pub plan: Plan,
    pub skipped: BTreeSet<String>,
}

/// The outcome of this site's last request to a member.
#[derive(Clone, Copy, Debug, Default)]
enum LastRequest {
    #[default]
    None,
    Answered,
    /// All requests have failed since this time.
    Failed(Instant),
}

#[derive(Debug, Default)]
struct Contact {
    last_request: LastRequest,
    /// When the member last sent a request.
    called_at: Option<Instant>,
    status: Status,
}

impl Contact {
    fn answers(&self) -> bool {
        matches!(self.last_request, LastRequest::Answered)
    }

    /// Whether the member still sends requests. One from before it stopped answering shows nothing.
    fn calls(&self) -> bool {
        let Some(called_at) = self.called_at else { return false };
        let is_outdated = matches!(self.last_request, LastRequest::Failed(since) if called_at < since);
        !is_outdated && called_at.elapsed() < SILENCE_MIN
    }

    fn is_heard(&self) -> bool {
        self.answers() || self.calls()
    }
}

/// The other members of one group, by site ID.
#[derive(Debug, Default)]
pub(super) struct Contacts(BTreeMap<String, Contact>);

impl Contacts {
    pub fn note_answer(&mut self, site: &str, status: Status) {
        let contact = self.0.entry(site.into()).or_default();
        contact.last_request = LastRequest::Answered;
        contact.status = status;
    }

    pub fn note_call(&mut self, site: &str, status: Option<Status>) {
        let contact = self.0.entry(site.into()).or_default();
        contact.called_at = Some(Instant::now());
        if let Some(status) = status {
            contact.status = status;
        }
    }

    pub fn note_failure(&mut self, site: &str) {
        let contact = self.0.entry(site.into()).or_default();
        if !matches!(contact.last_request, LastRequest::Failed(_)) {
            contact.last_request = LastRequest::Failed(Instant::now());
        }
    }

    /// Forgets the sites that are no longer members.
    pub fn retain(&mut self, members: &BTreeSet<String>) {
        self.0.retain(|site, _| members.contains(site));
    }

    /// Whether a member answers or calls.
    pub fn is_heard(&self, site: &str) -> bool {
        self.0.get(site).is_some_and(Contact::is_heard)
    }

    /// Whether a member has last said that it admits the sites that have joined.
    pub fn knows_joining(&self, site: &str) -> bool {
        self.0.get(site).is_some_and(|contact| contact.status.knows_joining)
    }

    /// Whether the member `site` is heard, and says that it has stopped replicating with `other`.
    pub fn has_stopped(&self, site: &str, other: &str) -> bool {
        self.0.get(site).is_some_and(|contact| contact.is_heard() && contact.status.stopped.contains(other))
    }

    /// Returns for how long a member has neither answered nor called.
    pub fn silence(&self, site: &str) -> Duration {
        match self.0.get(site) {
            Some(Contact { last_request: LastRequest::Failed(since), called_at, .. }) => {
                called_at.map_or(*since, |called_at| called_at.max(*since)).elapsed()
            }
            _ => Duration::ZERO,
        }
    }

    /// Returns what this site tells the other members about its connections to them.
    pub fn status(&self) -> Status {
        let sites_where = |holds: fn(&Contact) -> bool| -> BTreeSet<String> {
            self.0.iter().filter(|(_, contact)| holds(contact)).map(|(site, _)| site.clone()).collect()
        };
        Status {
            unreachable: sites_where(|contact| matches!(contact.last_request, LastRequest::Failed(_))),
            usable: sites_where(|contact| contact.is_heard() && contact.status.obstacle.is_none()),
            ..Status::default()
        }
    }

    /// Describes the member `site` as the site `own` sees it. `now` is in Unix milliseconds.
    pub fn member(&self, own: &str, site: &str, now: u64) -> GroupMember {
        let unheard = GroupMember { site: site.into(), ..GroupMember::default() };
        if let Some(contact @ Contact { status, .. }) = self.0.get(site).filter(|contact| contact.is_heard()) {
            let line = match (contact.answers(), status.unreachable.contains(own)) {
                (true, false) => Line::Connected,
                (true, true) => Line::Outgoing,
                (false, _) => Line::Incoming,
            };
            let confirms_start = status.confirms_start.map(|is_asked| is_asked || status.confirms_unasked);
            return GroupMember { line, obstacle: status.obstacle, confirms_start, ..unheard };
        }

        if self.0.values().any(|third| third.is_heard() && third.status.usable.contains(site)) {
            return GroupMember { line: Line::Relayed, ..unheard };
        }
        let silent_millis = u64::try_from(self.silence(site).as_millis()).unwrap_or(u64::MAX);
        GroupMember { line: Line::Lost, silent_since: Some(now.saturating_sub(silent_millis)), ..unheard }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    const SECOND: Duration = Duration::from_secs(1);

    fn line(contacts: &Contacts) -> Line {
        contacts.member("ams", "fra", 0).line
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_that_only_calls_is_steadily_incoming_until_it_stops() {
        let mut contacts = Contacts::default();
        contacts.note_call("fra", None);
        advance(SECOND).await;
        contacts.note_failure("fra");
        assert_eq!(line(&contacts), Line::Lost, "it has not called since");

        for _ in 0..10 {
            contacts.note_call("fra", None);
            advance(SECOND).await;
            contacts.note_failure("fra");
            assert_eq!((line(&contacts), contacts.silence("fra")), (Line::Incoming, SECOND));
        }
        advance(SILENCE_MIN).await;
        assert_eq!(line(&contacts), Line::Lost);
    }

    #[tokio::test(start_paused = true)]
    async fn the_word_of_a_third_member_counts_only_while_that_is_heard() {
        let mut at_waw = Contacts::default();
        at_waw.note_answer("fra", Status::default());
        let mut contacts = Contacts::default();
        contacts.note_failure("fra");
        contacts.note_answer("waw", at_waw.status());
        assert_eq!(line(&contacts), Line::Relayed);

        contacts.note_failure("waw");
        assert_eq!(line(&contacts), Line::Lost);
    }

    #[tokio::test]
    async fn the_golden_status_shows_a_member_that_cannot_connect() {
        let golden = r#"{"obstacle":"resyncing","confirms_start":true,"unreachable":["ams"],"usable":["waw"]}"#;
        let status: Status = serde_json::from_str(golden).unwrap();
        assert_eq!(serde_json::to_string(&status).unwrap(), golden);

        let mut contacts = Contacts::default();
        contacts.note_answer("fra", status);
        let fra = contacts.member("ams", "fra", 0);
        assert_eq!((fra.line, fra.obstacle), (Line::Outgoing, Some(GroupState::Resyncing)));
    }
}
