//! Lists resources, and creates and removes rules, for the admin API. Unlike `isthmus replicate`, these requests never
//! change a resource that Git, Helm or another manager owns, at this site or at the peer.
pub mod bucket_replication;
pub(super) mod settings;

use super::LocalSite;
use super::error::Error;
use super::message::{Answer, Question};
use super::replication::half::{Half, extended, needs_grant};
use super::replication::replicate::Command;
use super::replication::side::{Remote, Side};
use super::replication::terms::ReplicationTerms;
use super::resources::documents::Mode;
use super::resources::stored::{Inventory, RULE, StoredResource, add_grant};
use super::site_replication::SiteRequest;
use super::standbys;
use isthmus_report::resources::{ResourceReport, RuleOutcome, RuleRequest};
use isthmus_rule::Rule;
use isthmus_support::words::printable;

/// The service that lists resources, and creates and removes rules.
#[derive(Clone, Copy)]
pub(super) struct RuleEditor<'a> {
    pub(super) local: &'a LocalSite,
}

impl RuleEditor<'_> {
    pub(super) async fn inventory(self) -> Result<Inventory, Error> {
        self.local.documents.inventory().await.map_err(Error::Unavailable)
    }

    /// Lists the site's resources and derived rules by kind and name.
    pub(super) async fn resources(self) -> Result<Vec<ResourceReport>, Error> {
        let resources = self.inventory().await?.resources;
        let mut all = Vec::from_iter(self.local.rules.borrow().rules.values().filter_map(report_if_derived));
        // Rendering a thousand resources would block the async threads.
        let render = move || {
            all.extend(resources.into_iter().map(StoredResource::report));
            all.sort_by(|a, b| (&a.kind, &a.name).cmp(&(&b.kind, &b.name)));
            all
        };
        tokio::task::spawn_blocking(render).await.map_err(Error::unavailable)
    }

    /// Sets up the replication of a bucket, unless that would change a managed resource. `recovery_days` gives it a window.
    pub(super) async fn create_rule(
        self,
        request: &RuleRequest,
        recovery_days: Option<u32>,
    ) -> Result<RuleOutcome, Error> {
        let mut outcome = Box::pin(self.set_up_rule(request, recovery_days)).await?;
        if let Some((command, days)) = outcome.run_at_peer.as_mut().zip(recovery_days) {
            *command += &format!(" --recovery-window {days}d");
        }
        Ok(outcome)
    }

    async fn set_up_rule(self, request: &RuleRequest, recovery_days: Option<u32>) -> Result<RuleOutcome, Error> {
        let RuleRequest { bucket, peer, both, dry_run, .. } = request.clone();
        let terms = ReplicationTerms { send: true, receive: both, ..ReplicationTerms::default() };
        let half = self.local.replication().half(&peer, &bucket)?;
        half.check_active()?;
        half.check_not_reserved().await?;
        let state = self.local.replication().read_back(&bucket, &peer).await?;
        let mut command = Command::new(half, &terms, &state)?;
        command.recovery_days = recovery_days;
        command.check_buckets()?;
        let limits = printable(&state.limits(&terms).join("; "));
        if !limits.is_empty() {
            return Err(Error::Conflict(format!(
                "the existing resources replicate only a part of bucket {bucket}: {limits}; edit them to replicate all of it"
            )));
        }
        let mut planned = plan(&command.half, &state.here, &terms).await?;
        if recovery_days.is_some() {
            let window = SiteRequest::for_window(Some(bucket.clone()), recovery_days);
            let window = SiteRequest { dry_run: true, ..window };
            for resource in self.local.site_replication().replicate_site(&window).await?.resources {
                planned.yaml += &format!("---\n{}", resource.yaml);
            }
        }
        if planned.managed_by.is_some() {
            return Ok(planned);
        }
        if let Remote::Unreachable(why) = &state.there {
            return Ok(RuleOutcome { peer_error: Some(why.clone()), ..planned });
        }
        if let Some((manager, known_as)) = manager_at_peer(&command.half, &terms).await? {
            if !dry_run {
                command.wait_for_peer(&known_as).await?;
            }
            let why = format!(
                "the grant or rule that {peer} needs for bucket {bucket} is managed by {manager} there, so the administrator \
                 of {peer} must add it"
            );
            return Ok(RuleOutcome { run_at_peer: command.done.run_at_peer, peer_error: Some(why), ..planned });
        }
        if dry_run {
            return Ok(planned);
        }
        // The window comes before the consent, with which the peer can begin to send deletes.
        if let Some(days) = recovery_days {
            self.local.replication().set_recovery_window(&bucket, days, false).await?;
        }
        let applied = match command.run().await {
            Ok(()) => true,
            Err(Error::Denied(_)) if command.done.run_at_peer.is_some() => false,
            Err(error) => return Err(error),
        };
        if applied {
            let problems = self.local.replication().complete_relays(&bucket).await.problems;
            command.done.peer_error = command.done.peer_error.take().or(problems.into_iter().next());
        }
        let done = command.done;
        Ok(RuleOutcome { applied, run_at_peer: done.run_at_peer, peer_error: done.peer_error, ..planned })
    }

    /// Tells a peer who manages the resources that its terms would change. A peer that may change nothing learns nothing.
    pub(super) async fn name_manager(
        self,
        peer: &str,
        bucket: &str,
        terms: &ReplicationTerms,
    ) -> Result<Answer, Error> {
        let _turn = self.local.turn.lock().await;
        let half = self.local.replication().half(peer, bucket)?;
        let here = half.read().await?;
        let may_change = half.peer.offers || here.consent.is_some();
        let managed_by = if may_change { plan(&half, &here, &terms.mirrored()).await?.managed_by } else { None };
        Ok(Answer::Manager { managed_by, known_as: peer.into() })
    }

    /// Refuses to change a rule that has no resource of its own.
    pub(super) fn check_not_derived(self, name: &str) -> Result<(), Error> {
        let snapshot = self.local.rules.borrow();
        let derived = snapshot.rules.get(name).filter(|rule| rule.is_derived());
        derived.map_or(Ok(()), |rule| Err(Error::Conflict(derived_rule_advice(rule))))
    }

    /// Removes a rule that isthmus wrote, and waits until it is inactive. Objects, grants and the peer's rule stay.
    pub(super) async fn remove_rule(self, name: &str) -> Result<Vec<String>, Error> {
        self.check_not_derived(name)?;
        let _turn = self.local.turn.lock().await;
        let mut rules = self.inventory().await?.resources;
        rules.retain(|rule| rule.kind == RULE && rule.name == name);
        if rules.is_empty() {
            return Err(Error::NotFound(format!("rule {name:?} not found; run `isthmus rule list` to list the rules")));
        }
        for StoredResource { place, managed_by, .. } in &rules {
            if let Some(manager) = managed_by {
                return Err(Error::Conflict(format!(
                    "rule {name} ({place}) is managed by {manager}; remove it from its source instead"
                )));
            }
        }
        Box::pin(standbys::check_rule_removal(self.local, &[name.to_owned()])).await?;
        // A pending consent would let the peer bring the rule back.
        if let Some(rule) = self.local.rules.borrow().rules.get(name) {
            for destination in &rule.destinations {
                self.local.replication().consents().remove(
                    &destination.peer,
                    Some(&rule.bucket),
                    self.local.clock.now_millis(),
                )?;
            }
        }
        self.local.site_replication().keep_windows(|rule| rule.name == name).await?;
        let removed = self.local.documents.remove_rule(name).await.map_err(Error::Resources)?;
        self.local.wait_until_active(|now| !now.rules.contains_key(name)).await?;
        Ok(vec![removed])
    }
}

fn derived_rule_advice(Rule { name, bucket, .. }: &Rule) -> String {
    format!(
        "rule {name} is derived from a SiteReplication. To change all buckets, repeat `isthmus replicate --all` with an \
         option such as --bandwidth-limit, --rpo or --exclude {bucket}. To limit one peer, use `isthmus peer set`. A \
         ReplicationRule for the bucket replaces this one. For a team's bucket, change its BucketClass"
    )
}

fn report_if_derived(rule: &Rule) -> Option<ResourceReport> {
    rule.is_derived().then(|| ResourceReport {
        kind: RULE.into(),
        name: rule.name.clone(),
        place: "derived".into(),
        managed_by: Some("SiteReplication".into()),
        yaml: format!("# The {}.\n", derived_rule_advice(rule)),
    })
}

/// Returns the manager of a resource that would change at the peer, and the peer's name for this site.
pub(super) async fn manager_at_peer(
    half: &Half<'_>,
    terms: &ReplicationTerms,
) -> Result<Option<(String, String)>, Error> {
    let question = Question::Manager { bucket: half.bucket.into(), terms: terms.clone() };
    match half.local.ask(&half.peer, &question).await? {
        Answer::Manager { managed_by, known_as } => Ok(managed_by.map(|manager| (printable(&manager), known_as))),
        _ => Err(Error::unexpected_response(&half.peer.name)),
    }
}

/// Returns the YAML of this site's resources as `terms` needs them, and the first manager among those that must change.
async fn plan(half: &Half<'_>, here: &Side, terms: &ReplicationTerms) -> Result<RuleOutcome, Error> {
    let inventory = half.local.rule_editor().inventory().await?;
    let find = |kind: &str, name: &str| {
        inventory.find(kind, name).filter(|resource| resource.fits_schema()).cloned().ok_or_else(|| {
            Error::Conflict(format!("{kind} {name} has become invalid or was removed; run `isthmus status` to see why"))
        })
    };
    let wanted = half.wanted_rule(here, terms);
    let mut documents = Vec::new();
    let mut managed_by = None;
    if terms.send && here.rules.is_empty() {
        let (name, _) = half.local.documents.put_rule(&wanted, Mode::DryRun).await.map_err(Error::Resources)?;
        documents.push(wanted.manifest(&name));
        managed_by.clone_from(&inventory.managed_by);
    }
    for state in &here.rules {
        let change = extended(state, wanted);
        half.check_written(&change)?;
        let mut rule = find(RULE, &state.name)?;
        if change.active_active != state.active_active {
            rule.spec["mode"] = "ActiveActive".into();
            managed_by = managed_by.or(rule.managed_by.take());
        }
        documents.push(rule.yaml());
    }
    if needs_grant(here, terms) {
        half.check_new_grant()?;
        let mut peer = find("Peer", &half.peer.name)?;
        let mut inbound = peer.spec["replicator"]["inbound"].as_array().cloned().unwrap_or_default();
        add_grant(&mut inbound, half.bucket);
        peer.spec["replicator"]["inbound"] = inbound.into();
        documents.push(peer.yaml());
        managed_by = managed_by.or(peer.managed_by);
    }
    Ok(RuleOutcome { yaml: documents.join("---\n"), managed_by, ..RuleOutcome::default() })
}
