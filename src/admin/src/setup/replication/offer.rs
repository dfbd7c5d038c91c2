//! Handles the requests of a peer that runs `isthmus replicate`. `decide.rs` makes the decision, and nothing changes
//! until all checks have passed.
//!
//! A peer that wants to send makes an `Offer`, for which this site creates a bucket and a grant. A peer that wants to
//! receive activates its own grant and then sends `SendBack`, for which this site creates a rule. Both requests are
//! checked against all options of the `isthmus replicate` command.
use super::Replication;
use super::consent::AFTER_CREATION_MILLIS;
use super::decide::{Decision, check_compatible, decide, to_copy, with_texts};
use super::half::Half;
use super::side::Side;
use super::terms::ReplicationTerms;
use crate::setup::error::Error;
use crate::setup::message::{Answer, Proposal};
use crate::setup::resources::documents::Mode;
use storage_s3::provision::settings::BucketSettings;

impl Replication<'_> {
    /// Answers a peer's request for the state of a bucket's replication here. The state is disclosed only if the peer
    /// may write to the bucket, a rule sends the bucket to it, or an `isthmus replicate` command here is waiting for
    /// it.
    pub(in crate::setup) async fn describe(
        self,
        peer: &str,
        bucket: &str,
        ignores_version_deletes: bool,
    ) -> Result<Answer, Error> {
        let half = self.half(peer, bucket)?;
        let mut side = half.read().await?;

        // The command of 0.4.0 fails unless a rule and the grant at its destination agree on permanent deletes.
        if !ignores_version_deletes && !side.rules.is_empty() {
            let there = self.remote_side(&half.peer, bucket).await;
            let accepts = there.side().and_then(|it| it.grant.as_ref()).is_some_and(|it| it.version_deletes);
            for rule in &mut side.rules {
                rule.version_deletes &= accepts;
            }
        }

        if side.consent.as_ref().is_some_and(|consent| consent.send && consent.receive) && !side.sends() {
            side.sample = half.sample().await?;
        }

        let is_shared = side.is_shared();
        let offered = side.consent.clone().filter(|consent| consent.send && !side.is_suspended).unwrap_or_default();
        side.bucket = side.bucket.map(|settings| with_texts(&settings, &offered.copy));
        Ok(Answer::Described(is_shared.then(|| Box::new(side))))
    }

    /// Answers a peer that wants to send a bucket here.
    pub(in crate::setup) async fn take(self, peer: &str, bucket: &str, proposal: Proposal) -> Result<Answer, Error> {
        let _turn = self.local.turn.lock().await;
        let half = self.half(peer, bucket)?;
        let Proposal { terms, settings: theirs } = proposal;
        let wanted = ReplicationTerms { receive: true, ..terms.mirrored() };
        let (decision, here) = decide_request(&half, &wanted, &theirs, half.peer.offers).await?;
        match decision {
            Decision::NeedsConsent => return Ok(needs_consent(&half)),
            Decision::AlreadyAgreed => return Ok(Answer::Done { files: Vec::new() }),
            Decision::Create | Decision::Consented => {}
        }
        let copied = to_copy(&wanted.copy, &theirs, &here.bucket.clone().unwrap_or_default());
        let source = with_texts(&theirs, &copied);
        half.check(&here, &wanted, &source).await?;
        let mut files = half.change_bucket(&here, &source, Mode::Apply).await?;
        if decision == Decision::Create {
            half.record_consent(&half.read().await?, &wanted, AFTER_CREATION_MILLIS)?;
        }
        files.extend(half.change_grant(&here, &wanted, Mode::Apply).await?);
        // This only switches the mode of an existing rule. A new rule must wait for the SendBack.
        files.extend(half.change_rules(&here, &ReplicationTerms { send: false, ..wanted.clone() }, Mode::Apply).await?);
        let needs_send_back = wanted.send && !here.sends();
        if !needs_send_back {
            half.remove_consent()?;
        }
        Ok(Answer::Done { files })
    }

    /// Answers a peer that wants this site to send a bucket to it.
    pub(in crate::setup) async fn send_back(
        self,
        peer: &str,
        bucket: &str,
        proposal: Proposal,
    ) -> Result<Answer, Error> {
        let _turn = self.local.turn.lock().await;
        let half = self.half(peer, bucket)?;
        let wanted = ReplicationTerms { send: true, ..proposal.terms.mirrored() };
        let (decision, here) = decide_request(&half, &wanted, &proposal.settings, false).await?;
        match decision {
            Decision::NeedsConsent | Decision::Create => return Ok(needs_consent(&half)),
            Decision::AlreadyAgreed => return Ok(Answer::Done { files: Vec::new() }),
            Decision::Consented => {}
        }
        let sending = ReplicationTerms { receive: false, ..wanted };
        let nothing = BucketSettings::default();
        half.check(&here, &sending, &nothing).await?;
        let mut files = half.change_bucket(&here, &nothing, Mode::Apply).await?;
        files.extend(half.change_rules(&here, &sending, Mode::Apply).await?);
        half.remove_consent()?;
        Ok(Answer::Done { files })
    }
}

/// Decides about a request. A peer without consent learns nothing about an existing bucket, not even its owner.
async fn decide_request(
    half: &Half<'_>,
    wanted: &ReplicationTerms,
    theirs: &BucketSettings,
    may_create: bool,
) -> Result<(Decision, Side), Error> {
    half.check_active()?;
    let here = half.read().await?;
    let decision = decide(wanted, &here, Some(theirs), may_create);
    // A peer that may create buckets finds out anyway that this name is taken, so it is spared a command that would fail.
    if decision != Decision::NeedsConsent || may_create {
        half.check_not_reserved().await?;
    }
    if matches!(decision, Decision::Create | Decision::Consented) {
        half.check_no_conflict().await?;
    }
    if decision != Decision::NeedsConsent
        && let Some(own) = &here.bucket
    {
        check_compatible(half.bucket, wanted, [(&half.local.own()?.site_id, own), (&half.peer.site_id, theirs)])?;
    }
    Ok((decision, here))
}

/// The refusal with which the peer can name the command to run at this site.
fn needs_consent(half: &Half<'_>) -> Answer {
    Answer::NeedsConsent { known_as: half.peer.name.clone() }
}
