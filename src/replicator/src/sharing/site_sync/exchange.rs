//! Carries the stores' messages about shared buckets between two members, together with what each site allows.
use crate::sharing::members::{Contact, Members, StoreError, allowed};
use isthmus_peer::channel::{CallError, Caller, SiteChannel};
use isthmus_report::capability::Capability;
use isthmus_report::site_replication::{Allowed, MemberState};
use isthmus_rule::derived::Acceptance;
use isthmus_rule::site_replication::Member;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use storage_core::shared_buckets::{Message, Request, Response, Window};
use storage_core::worker::{self, Worker};
use tokio::time::sleep;

const TOPIC: &str = "buckets";
/// How often idle members confirm that they agree.
const IDLE_MILLIS: u64 = 5_000;
/// How long a peer may take to apply a message, which can create hundreds of buckets.
const CALL_MAX: Duration = Duration::from_mins(1);
/// The pauses after an exchange that did not succeed. A peer that returns or consents ends them.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The most messages of one comparison, which is enough for a quarter of a million buckets.
const PAGES_MAX: usize = 1_000;
/// The most sources of a peer that are remembered.
const SOURCES_MAX: usize = 64;

#[derive(Serialize, Deserialize)]
struct Offer {
    allowed: Allowed,
    message: Message,
    /// The sender's recovery windows.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    windows: Vec<Window>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply {
    /// No SiteReplication or BucketClass lists the caller, whose Peer resource has this name.
    NoMember {
        known_as: String,
    },
    Suspended,
    Answer {
        allowed: Allowed,
        message: Message,
        /// Whether the answering site has its own connection to the caller, which its links need.
        is_connected: bool,
        /// The IDs of the sites from which the answering site receives objects.
        sources: Vec<String>,
        /// The sender's recovery windows.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        windows: Vec<Window>,
    },
}

/// Why an exchange did not succeed.
struct Setback(MemberState, String);

impl From<StoreError> for Setback {
    fn from(error: StoreError) -> Self {
        let state =
            if matches!(error, StoreError::Unsupported) { MemberState::Unsupported } else { MemberState::Failing };
        Setback(state, format!("local store: {error}"))
    }
}

impl From<CallError> for Setback {
    fn from(error: CallError) -> Self {
        let state = match error {
            CallError::Unreachable(_) => MemberState::Unreachable,
            CallError::Unsupported => MemberState::Unsupported,
            CallError::Refused(_) | CallError::Unavailable(_) => MemberState::Failing,
        };
        Setback(state, error.to_string())
    }
}

pub(super) struct Exchange {
    members: Arc<Members>,
    channel: Arc<SiteChannel>,
}

impl Exchange {
    /// Begins to answer the members' messages.
    pub fn serving(members: Arc<Members>, channel: Arc<SiteChannel>) -> Arc<Self> {
        let exchange = Arc::new(Exchange { members, channel });
        let answering = exchange.clone();
        exchange.channel.serve(TOPIC, move |caller, offer: Offer| answering.clone().answer(caller, offer));
        exchange
    }

    /// Exchanges messages with one peer for as long as it is a member.
    pub async fn run(self: Arc<Self>, peer: String) {
        let Some(passes) = self.members.with(&peer, |_, known| known.exchanges.clone()) else { return };
        let worker = Worker::start_temporary(format!("site-replication/{peer}"));
        let (mut wait_millis, mut pause) = (0, PAUSE_MIN);
        loop {
            let mut begun = passes.begin();
            let next = |wait_millis| Request::Next { peer: peer.clone(), wait_millis };
            let message = tokio::select! {
                biased;
                () = passes.wanted() => {
                    begun = passes.begin();
                    self.message(next(0)).await
                }
                message = self.message(next(wait_millis)) => message,
            };
            let has_answered = worker.pass(self.pass(&peer, message)).await;
            passes.end(begun);
            if has_answered {
                (wait_millis, pause) = (IDLE_MILLIS, PAUSE_MIN);
                continue;
            }
            let is_down = !self.channel.is_connected(&peer);
            sleep(PAUSE_MIN).await;
            tokio::select! {
                () = sleep(pause - PAUSE_MIN) => {}
                () = passes.wanted() => {}
                () = self.channel.connected(&peer), if is_down => {}
            }
            (wait_millis, pause) = (0, (pause * 2).min(PAUSE_MAX));
        }
    }

    async fn message(&self, request: Request) -> Result<Message, StoreError> {
        match self.members.ask(request).await? {
            Response::Message(message) => Ok(message),
            _ => Err(StoreError::Unexpected),
        }
    }

    /// Runs one comparison, which begins with `message`, and records the outcome. Returns whether it was completed.
    async fn pass(&self, peer: &str, message: Result<Message, StoreError>) -> bool {
        let Some((member, last)) = self.members.with(peer, |member, known| (member.clone(), known.contact.clone()))
        else {
            return false;
        };
        let result = self.compare(&member, message).await;
        let has_answered = result.is_ok();
        let contact = result.unwrap_or_else(|Setback(state, why)| {
            match state {
                MemberState::Failing => worker::fail("Cannot exchange buckets with a member; will retry.", &why),
                _ => worker::postpone(&why),
            }
            let there = last.there.filter(|_| state != MemberState::AwaitingConsent);
            Contact { state, message: Some(why), there, ..last }
        });
        self.members.with(peer, |_, known| known.contact = contact);
        self.members.progress.send_replace(());
        has_answered
    }

    async fn compare(&self, member: &Member, message: Result<Message, StoreError>) -> Result<Contact, Setback> {
        let (peer, began) = (&member.peer, self.members.clock.now_millis());
        if member.is_suspended {
            let message = "the SiteReplication, the Peer or the Site is suspended".into();
            return Err(Setback(MemberState::Suspended, message));
        }
        if member.resource.is_empty() && self.channel.lacks(peer, Capability::TeamBuckets) {
            return Err(Setback(MemberState::Unsupported, Capability::TeamBuckets.refusal(peer)));
        }
        let allowed = advertised(member, self.members.keeps_all_deleted());
        let mut offer = Offer { allowed, message: message?, windows: member.disclosed_windows() };
        for _ in 0..PAGES_MAX {
            if let Some(contact) = self.deliver(member, &offer).await? {
                return Ok(Contact { compared_at: Some(began), ..contact });
            }
            offer.message = self.message(Request::Next { peer: peer.clone(), wait_millis: 0 }).await?;
        }
        Err(Setback(MemberState::Failing, format!("the stores did not agree within {PAGES_MAX} messages")))
    }

    /// Delivers one message, and passes the answer to the store. Returns `None` if either store has more to say.
    async fn deliver(&self, member: &Member, offer: &Offer) -> Result<Option<Contact>, Setback> {
        let peer = &member.peer;
        match self.channel.call::<Offer, Reply>(peer, TOPIC, offer, CALL_MAX).await? {
            Reply::NoMember { known_as } => {
                // An operator will paste this name into a shell.
                let is_plain = |c: &char| c.is_ascii_alphanumeric() || ['-', '.'].contains(c);
                let known_as = String::from_iter(known_as.chars().take(253).filter(is_plain));
                let advice = member.advice_for_peer(&known_as, !self.channel.lacks(peer, Capability::Recovery));
                Err(Setback(MemberState::AwaitingConsent, format!("{peer} has not agreed; {advice}")))
            }
            Reply::Suspended => Err(Setback(MemberState::Suspended, format!("it is suspended at {peer}"))),
            Reply::Answer { allowed: there, message, is_connected, mut sources, windows } => {
                self.note_acceptance(peer, there, windows);
                let there = as_configured(there);
                let is_complete = message.completes(&offer.message);
                self.members.ask(Request::Take { peer: peer.clone(), message }).await?;
                self.members.progress.send_replace(());
                sources.truncate(SOURCES_MAX);
                let (state, message) = member_state(peer, offer.allowed, there, is_connected);
                Ok(is_complete.then_some(Contact { state, message, there: Some(there), compared_at: None, sources }))
            }
        }
    }

    /// Records what a member accepts, before its message lets the links send.
    fn note_acceptance(&self, peer: &str, there: Allowed, windows: Vec<Window>) {
        let publishes = self.channel.publishes(peer);
        let has_changed = self.members.with(peer, |_, known| {
            let publishes = publishes.unwrap_or(known.acceptance.as_ref().is_none_or(|last| last.publishes));
            let (keeps_deleted, is_general) = (there.keeps_deleted, there.version_deletes);
            let now = Acceptance { keeps_deleted, is_general, windows: windows.into(), publishes };
            known.acceptance.replace(now.clone()) != Some(now)
        });
        if has_changed == Some(true) {
            self.members.acceptances.notify_one();
        }
    }

    async fn answer(self: Arc<Self>, caller: Caller, offer: Offer) -> Result<Reply, CallError> {
        let peer = caller.peer;
        let member = self.members.with(&peer, |member, known| {
            let is_news = known.contact.there != Some(as_configured(offer.allowed))
                || known.contact.state == MemberState::Unreachable;
            (member.clone(), is_news.then(|| known.exchanges.clone()))
        });
        let Some((member, outdated)) = member else { return Ok(Reply::NoMember { known_as: peer }) };
        if member.is_suspended {
            return Ok(Reply::Suspended);
        }
        self.note_acceptance(&peer, offer.allowed, offer.windows);
        let message = self.message(Request::Answer { peer: peer.clone(), message: offer.message }).await;
        let message = message.map_err(|error| match error {
            StoreError::Unsupported => CallError::Unsupported,
            other => CallError::Unavailable(format!("the peer's store: {other}")),
        })?;
        outdated.iter().for_each(|exchanges| exchanges.wake());
        self.members.progress.send_replace(());
        let senders = self.members.select(|other, known| {
            let sends_here =
                other.receives_any() && known.contact.there.is_some_and(|there| there.with_classes().sends);
            (sends_here && known.contact.state == MemberState::Ready).then(|| other.site_id.clone())
        });
        let is_connected = self.channel.is_connected(&peer);
        let windows = member.disclosed_windows();
        let allowed = advertised(&member, self.members.keeps_all_deleted());
        Ok(Reply::Answer { allowed, message, is_connected, sources: senders, windows })
    }
}

/// Returns the permissions that this site advertises to a member. A peer of release 0.4.0 takes `version_deletes` for all buckets, and
/// otherwise looks at the windows. So it is off if the window that implies it leaves out a bucket.
fn advertised(member: &Member, keeps_deleted: bool) -> Allowed {
    let mut allowed = allowed(member, keeps_deleted);
    allowed.version_deletes &= member.version_deletes || !member.has_unprotected_bucket();
    allowed
}

/// Undoes [`advertised`] for the reports, because a bucket that has no window on purpose is no fault of its site.
fn as_configured(mut there: Allowed) -> Allowed {
    there.version_deletes |= there.recovery_days.is_some();
    there
}

/// Returns the state of a member that has answered.
fn member_state(peer: &str, here: Allowed, there: Allowed, is_connected: bool) -> (MemberState, Option<String>) {
    let (here, there) = (here.with_classes(), there.with_classes());
    let (sends, receives) = (here.sends && there.receives, here.receives && there.sends);
    if !sends && !receives {
        let verb = if here.sends { "send" } else { "receive" };
        (MemberState::AwaitingConsent, Some(format!("both sites only {verb}; change the direction at one of them")))
    } else if receives && !is_connected {
        (MemberState::Unreachable, Some(format!("{peer} cannot connect to this site; run isthmus status there")))
    } else {
        (MemberState::Ready, None)
    }
}
