//! Runs `isthmus replicate` at the local site: asks the peer to set up its side of the replication, and sets up this site's side.
//!
//! All local checks run before the peer is contacted, and the peer is contacted before anything changes here. The
//! exception is `--from`, which grants access to the local bucket regardless of the peer's response. The receiving site
//! always allows the writes before the sending site's rule becomes active.
//!
//! The peer agrees (`decide.rs`) if it can create the bucket, is already set up, or has its administrator's consent
//! (`consent.rs`). Otherwise this site records its own consent. The command then polls both sites until `verdict.rs`
//! reaches a final verdict.
use super::Replication;
use super::consent::VALID_MILLIS;
use super::decide::{check_compatible, to_copy, with_texts};
use super::finish::{HISTORY_FIELD, RECOVERY_WINDOW_FIELD};
use super::half::Half;
use super::side::{Remote, Side};
use super::terms::{Copyable, ReplicationTerms};
use super::verdict::ReadBack;
use crate::setup::error::Error;
use crate::setup::message::{Answer, Proposal, Question, is_resource_name};
use crate::setup::read;
use crate::setup::requests::Replicated;
use crate::setup::resources::documents::Mode;
use isthmus_rule::PeerDoc;
use storage_s3::provision::settings::BucketSettings;

/// The setting that a store reports only for a bucket whose ACLs are enabled.
pub(in crate::setup) const ACLS_ENABLED: &str = "ownership controls";

impl Replication<'_> {
    /// Reads the state of a bucket's replication from both sites.
    pub(in crate::setup) async fn read_back(self, bucket: &str, peer: &str) -> Result<ReadBack, Error> {
        let half = self.half(peer, bucket)?;
        let (here, there) = tokio::join!(half.read(), self.remote_side(&half.peer, bucket));
        Ok(ReadBack { bucket: bucket.into(), peer: peer.into(), here: here?, there })
    }

    /// Asks a peer for the state of a bucket's replication there.
    pub(in crate::setup) async fn remote_side(self, peer: &PeerDoc, bucket: &str) -> Remote {
        let question = Question::Describe { bucket: bucket.into(), ignores_version_deletes: true };
        match self.local.ask(peer, &question).await {
            Ok(Answer::Described(side)) => side.map_or(Remote::Unshared, Remote::Shared),
            Ok(_) => Remote::Unreachable(Error::unexpected_response(&peer.name).to_string()),
            Err(error) => Remote::Unreachable(error.to_string()),
        }
    }

    /// Sets up the replication of a bucket with a peer, as far as the peer agrees.
    pub(in crate::setup) async fn replicate(
        self,
        bucket: &str,
        peer: &str,
        terms: &ReplicationTerms,
        history_days: Option<u32>,
        recovery_days: Option<u32>,
    ) -> Result<Replicated, Error> {
        let half = self.half(peer, bucket)?;
        half.check_active()?;
        half.check_not_reserved().await?;
        if history_days.is_some() {
            // This fails before anything has changed if the store has no history windows.
            self.buckets_without_window().await?;
        }
        let state = self.read_back(bucket, peer).await?;
        if terms.send
            && terms.receive
            && let Some(there) = state.there.side()
        {
            half.check_related(&state.here, there).await?;
        }
        let mut command = Command { history_days, recovery_days, ..Command::new(half, terms, &state)? };
        // The window comes before the consent, with which the peer can begin to send deletes.
        if let Some(days) = recovery_days {
            command.check_buckets()?;
            command.done.files.extend(self.set_recovery_window(bucket, days, false).await?);
        }
        // Resources that cover only a part are an administrator's decision. The read-back reports them.
        if state.limits(terms).is_empty() {
            command.run().await?;
            command.done.files.extend(self.complete_relays(bucket).await.files);
            command.done.files.dedup();
        }
        if let Some(days) = history_days {
            command.done.files.push(self.set_history(bucket, Some(days)).await?);
        }
        let rule = command.half.read().await?.rules.into_iter().next().filter(|_| terms.send);
        Ok(Replicated { rule: rule.map(|rule| rule.name).unwrap_or_default(), ..command.done })
    }
}

/// One run of the command.
pub(in crate::setup) struct Command<'a> {
    pub half: Half<'a>,
    terms: &'a ReplicationTerms,
    /// Both sides before the command.
    here: &'a Side,
    there: &'a Remote,
    /// The settings of the peer's bucket, including the contents of those that are copied from it.
    pulled: BucketSettings,
    /// The settings that the local bucket will have, including the contents of those that are offered to the peer.
    offered: BucketSettings,
    /// The windows that the peer sets if it creates the bucket.
    pub recovery_days: Option<u32>,
    history_days: Option<u32>,
    pub done: Replicated,
}

impl<'a> Command<'a> {
    pub fn new(half: Half<'a>, terms: &'a ReplicationTerms, state: &'a ReadBack) -> Result<Self, Error> {
        let ReadBack { bucket, peer, here, there } = state;
        let peer_sends = |side: &&Side| side.sends() || side.consent.as_ref().is_some_and(|it| it.send);
        let source = there.side().filter(|_| terms.receive).filter(peer_sends).and_then(|side| side.bucket.as_ref());
        let Some(own) = here.bucket.as_ref().or(source) else {
            return Err(match terms.send {
                true => Error::NotFound(format!(
                    "there is no bucket {bucket} here; create it first, for example: aws s3 mb s3://{bucket}"
                )),
                false => {
                    let command = terms.mirrored().command(bucket, &half.local.own()?.site_id);
                    Error::NotFound(format!(
                        "there is no bucket {bucket} here. To create it by replicating from {peer}, run this at that \
                         site:\n\n{command}"
                    ))
                }
            });
        };
        // The site that ran its command first is the source of settings; what only this site has goes the other way.
        let pulled = source.map_or_else(BucketSettings::default, |source| {
            with_texts(source, &to_copy(&terms.copy, source, &here.bucket.clone().unwrap_or_default()))
        });
        let mut offered = with_texts(own, &terms.copy);
        for setting in pulled.texts.keys() {
            offered.texts.remove(setting);
            offered.digests.extend(pulled.digests.get_key_value(setting.name()).map(|(k, v)| (k.clone(), v.clone())));
        }
        if pulled.texts.contains_key(&Copyable::Lifecycle) {
            offered.transition_minimum.clone_from(&pulled.transition_minimum);
        }
        let done = Replicated::default();
        Ok(Command { half, terms, here, there, pulled, offered, history_days: None, recovery_days: None, done })
    }

    /// Checks that the two buckets can be replicated with each other, if the peer has disclosed its bucket.
    pub fn check_buckets(&self) -> Result<(), Error> {
        let Half { local, peer, bucket } = &self.half;
        let Some(theirs) = self.there.side().and_then(|there| there.bucket.as_ref()) else { return Ok(()) };
        check_compatible(bucket, self.terms, [(&local.own()?.site_id, &self.offered), (&peer.name, theirs)])
    }

    pub async fn run(&mut self) -> Result<(), Error> {
        let terms = self.terms;
        self.check_buckets()?;
        if !self.here.fulfils(terms) {
            self.half.check_no_conflict().await?;
        }
        match self.there {
            Remote::Unreachable(_) if terms.send && self.here.fulfils(terms) => return Ok(()),
            Remote::Unreachable(why) if terms.send => return Err(Error::Unreachable(why.clone())),
            _ => {}
        }
        self.half.check(self.here, terms, &self.pulled).await?;
        self.check_namesakes().await?;
        if terms.send {
            self.offer().await?;
        }
        self.open().await?;
        if self.has_acls() && self.can_ask_peer() {
            self.done.files.extend(self.half.separate_namesakes().await?);
        }
        if terms.receive {
            self.ask_to_send().await?;
        }
        let _turn = self.half.local.turn.lock().await;
        let here = self.half.read().await?;
        self.done.files.extend(self.half.change_rules(&here, terms, Mode::Apply).await?);
        if self.done.run_at_peer.is_some() && !terms.copy.is_empty() {
            // The grant alone lets the peer send; copying settings needs a consent.
            self.half.record_consent(&here, terms, VALID_MILLIS)
        } else {
            self.half.remove_consent()
        }
    }

    fn can_ask_peer(&self) -> bool {
        !matches!(self.there, Remote::Unreachable(_))
    }

    /// Whether the bucket has ACLs enabled at either site.
    fn has_acls(&self) -> bool {
        let mut buckets = self.there.side().into_iter().chain([self.here]).flat_map(|side| &side.bucket);
        buckets.any(|bucket| bucket.digests.contains_key(ACLS_ENABLED))
    }

    /// Checks that what the command creates or copies gives nothing to unrelated users of the same names.
    async fn check_namesakes(&self) -> Result<(), Error> {
        if !self.can_ask_peer() {
            return Ok(());
        }
        let theirs = self.there.side().and_then(|side| side.bucket.clone()).unwrap_or_default();
        let offered = with_texts(&self.offered, &to_copy(&self.terms.copy, &self.offered, &theirs));
        self.half.check_namesakes(self.here.bucket.is_none(), self.terms.send.then_some(&offered), &self.pulled).await
    }

    /// Asks the peer for a bucket and a grant.
    async fn offer(&mut self) -> Result<(), Error> {
        let Half { local, peer, bucket } = &self.half;
        let proposal = self.proposal(self.offered.clone());
        let offer = Question::Offer { bucket: (*bucket).into(), object_lock: self.offered.object_lock, proposal };
        let mut offer = serde_json::json!(offer);
        if let Some(days) = self.history_days {
            offer["offer"][HISTORY_FIELD] = days.into();
        }
        if let Some(days) = self.recovery_days {
            offer["offer"][RECOVERY_WINDOW_FIELD] = days.into();
        }
        match read(&local.exchange(peer, offer.to_string().into_bytes()).await?, &peer.name)? {
            Answer::Done { files } => self.done.there = files,
            Answer::NeedsConsent { known_as } => return Err(Error::Denied(self.wait_for_peer(&known_as).await?)),
            _ => return Err(Error::unexpected_response(&peer.name)),
        }
        Ok(())
    }

    /// Records this site's consent, and returns the refusal that names the command for the peer.
    pub async fn wait_for_peer(&mut self, known_as: &str) -> Result<String, Error> {
        let Half { local, peer, bucket } = &self.half;
        let _turn = local.turn.lock().await;
        self.half.record_consent(self.here, self.terms, VALID_MILLIS)?;
        let peer = &peer.name;
        let command = self.mirrored_command(known_as)?;
        self.done.run_at_peer = Some(command.clone());
        let changed = if self.recovery_days.is_some() { "only the recovery window" } else { "nothing" };
        Ok(match self.here.bucket {
            Some(_) => format!(
                "{peer} has not agreed to replicate bucket {bucket} with these options, so {changed} was changed. To \
                 complete the setup at both sites, run the following at {peer} within 24 hours.\n\n{command}"
            ),
            None => {
                format!(
                    "{peer} has not agreed to replicate bucket {bucket} with these options. Run this at {peer} \
                     first:\n\n{command}"
                )
            }
        })
    }

    /// Creates or changes the local bucket, and grants the peer access to it.
    async fn open(&mut self) -> Result<(), Error> {
        let _turn = self.half.local.turn.lock().await;
        // The bucket must still be the one that was checked, but the peer's command may have written the grant meanwhile.
        let here = Side { bucket: self.here.bucket.clone(), ..self.half.read().await? };
        self.done.files.extend(self.half.change_bucket(&here, &self.pulled, Mode::Apply).await?);
        self.done.files.extend(self.half.change_grant(&here, self.terms, Mode::Apply).await?);
        Ok(())
    }

    /// Asks the peer for a rule that sends the bucket here.
    async fn ask_to_send(&mut self) -> Result<(), Error> {
        let Half { local, peer, bucket } = &self.half;
        let mut known_as = local.own()?.site_id;
        if let Remote::Unreachable(why) = self.there
            && !self.terms.send
        {
            self.done.peer_error = Some(why.clone());
        } else {
            let proposal = self.proposal(with_texts(&self.offered, &Default::default()));
            let error = match local.ask(peer, &Question::SendBack { bucket: (*bucket).into(), proposal }).await {
                Ok(Answer::Done { files }) => {
                    self.done.there.extend(files);
                    return Ok(());
                }
                Ok(Answer::NeedsConsent { known_as: name }) => {
                    known_as = name;
                    None
                }
                Ok(_) => Some(Error::unexpected_response(&peer.name)),
                Err(error) => Some(error),
            };
            self.done.peer_error = error.map(|error| error.to_string());
        }
        self.done.run_at_peer = Some(self.mirrored_command(&known_as)?);
        Ok(())
    }

    fn proposal(&self, settings: BucketSettings) -> Proposal {
        // A site on 0.4.0 whose waiting command has asked for permanent deletes enables them only if the proposal does too.
        let consent = self.there.side().and_then(|there| there.consent.as_ref());
        let version_deletes = consent.is_some_and(|it| it.version_deletes);
        Proposal { terms: ReplicationTerms { version_deletes, ..self.terms.clone() }, settings }
    }

    /// The command for the peer. The user pastes it into a shell, so the name that the peer supplied is validated.
    fn mirrored_command(&self, known_as: &str) -> Result<String, Error> {
        let name = if is_resource_name(known_as) { known_as.into() } else { self.half.local.own()?.site_id };
        Ok(self.terms.mirrored().command(self.half.bucket, &name))
    }
}
