//! Runs `isthmus replicate --all`: adds peers to the site's SiteReplication resources, and removes them.
//!
//! `edit` and `exclusion` compute the new specs, and `effects` says what they change in each bucket. `introductions` connects
//! the members with each other, `removals` spreads the removal of a member, and `detours` finds relays around a link. A resource that Git or
//! another tool manages is never changed. The replicator does the replication, and reports whether it works.
mod detours;
mod edit;
mod effects;
mod exclusion;
mod introductions;
mod ledger;
mod removals;
mod roster;
pub mod window;

pub use detours::Detour;
pub use effects::WindowNote;
pub use introductions::Introductions;

use super::LocalSite;
use super::error::Error;
use super::resources::stored::{Inventory, RULE, StoredResource, manifest};
use super::standbys;
use isthmus_report::Kind;
use isthmus_report::capability::Capability;
use isthmus_rule::days::window_days;
use isthmus_rule::doc::Doc;
use isthmus_rule::judge::judge_manifest;
use isthmus_rule::resource::site_replication::{Buckets, PeerDirection, SitePeer};
use isthmus_rule::site_replication::recovery_window::{self, RuleWindow};
use isthmus_rule::site_replication::{self, Member, SiteGroup};
use isthmus_rule::{PeerDoc, Rule};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use storage_core::shared_buckets::{DEFAULT_DAYS, Windows};

const KIND: &str = Kind::SiteReplication.word();

/// A request to replicate the whole site with some peers.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SiteRequest {
    /// Without peers, `spec` may have only `recoveryWindow` and `template.ordering`, which then apply to the whole site or to `bucket`.
    /// `recoveryWindow` may be `none` only for what is not replicated. A bucket may have a `historyWindow`, which may be `forever`.
    /// Alternatively, `spec` may have only `buckets.exclude`, which is added for all peers. An empty entry clears the earlier ones.
    pub peers: Vec<SitePeer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// A JSON merge patch for the spec of the SiteReplication that has these peers. A new resource for the direction Both
    /// begins with settings, accounts and introductions enabled.
    pub spec: Map<String, Json>,
    /// Changes nothing, and only returns the resources.
    pub dry_run: bool,
    /// Waits with the change until the one named site joins with its pending token.
    pub on_join: bool,
    /// The recovery window in the token with which this site has joined. It applies unless `spec` or the site has one, and never
    /// shortens the default window.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invited_recovery_days: Option<u32>,
    /// Whether a longer window of the site wins over the one for `bucket`, because no administrator here has asked for it.
    #[serde(skip)]
    pub is_minimum: bool,
}

impl SiteRequest {
    /// Returns the request that sets or removes the recovery window of the site or of one bucket.
    pub fn for_window(bucket: Option<String>, days: Option<u32>) -> SiteRequest {
        let spec = Map::from_iter([(window::FIELD.into(), days.map(|days| format!("{days}d")).into())]);
        SiteRequest { bucket, spec, ..SiteRequest::default() }
    }
}

/// The response to a request that sets up site replication.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SiteOutcome {
    /// The ID of this site.
    pub site: String,
    /// The files or objects that were written.
    pub files: Vec<String>,
    pub resources: Vec<SharedSite>,
    /// What the windows change in each bucket.
    #[serde(default)]
    pub bucket_notes: Vec<WindowNote>,
    /// The written rules that still replicate the excluded buckets.
    #[serde(default)]
    pub rule_notes: Vec<WindowNote>,
    /// The days of the recovery window that the buckets of the first resource have.
    #[serde(default)]
    pub recovery_days: Option<u32>,
}

impl SiteOutcome {
    /// Returns the notes on buckets, and then those on rules.
    pub fn notes(&self) -> Vec<WindowNote> {
        [&self.bucket_notes[..], &self.rule_notes].concat()
    }
}

/// A SiteReplication after a change.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SharedSite {
    pub yaml: String,
    /// What the resource allows, and its warnings, in sentences.
    pub notes: Vec<String>,
    /// For each peer, the options of `isthmus replicate --all` with which it agrees to the same.
    pub options: std::collections::BTreeMap<String, String>,
}

/// The response to a request that stops site replication.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SiteStopped {
    /// The ID of this site.
    pub site: String,
    pub peers: Vec<String>,
    /// The files or objects that were changed or removed.
    pub files: Vec<String>,
    /// The peers that still list this site, each with the reason.
    pub not_notified: std::collections::BTreeMap<String, String>,
}

fn validate(resource: &StoredResource) -> Result<SiteGroup, Error> {
    let value = judge_manifest(&manifest(KIND, &resource.name, &resource.spec))
        .map_err(|error| Error::Invalid(format!("{KIND} {}: {error}", resource.name)))?;
    if let Doc::SiteGroup(group) = value { Ok(*group) } else { unreachable!("it is a {KIND}") }
}

/// Checks that isthmus may change a resource. `remedy` says what an operator must do otherwise.
fn check_unmanaged(resource: &StoredResource, remedy: &str) -> Result<(), Error> {
    let Some(manager) = &resource.managed_by else { return Ok(()) };
    Err(Error::Conflict(format!("{KIND} {} is managed by {manager}; {remedy}", resource.name)))
}

/// The service that edits the site's SiteReplication resources, and the ledger of their members.
#[derive(Clone, Copy)]
pub struct SiteReplication<'a> {
    pub(super) local: &'a LocalSite,
}

impl SiteReplication<'_> {
    fn group_members(self) -> Vec<Member> {
        site_replication::members(&self.local.rules.borrow(), &self.local.site)
    }

    fn active_groups(self) -> Vec<SiteGroup> {
        self.local.rules.borrow().site_groups(&self.local.site)
    }

    async fn stored_groups(self) -> Result<Inventory, Error> {
        self.local.documents.resources_of(KIND).await.map_err(Error::resources)
    }

    /// Returns the stored form of an active resource.
    async fn stored_group(self, name: &str) -> Result<StoredResource, Error> {
        let stored = self.stored_groups().await?.find(KIND, name).filter(|it| it.fits_schema()).cloned();
        stored.ok_or_else(|| {
            Error::Conflict(format!("{KIND} {name} has become invalid; run `isthmus status` to see why"))
        })
    }

    /// Writes a resource, and waits until it is active.
    async fn write_group(self, resource: &StoredResource) -> Result<String, Error> {
        let wanted = validate(resource)?;
        let file =
            self.local.documents.put_resource(KIND, &resource.name, &resource.spec).await.map_err(Error::resources)?;
        let is_wanted = |group: &SiteGroup| group.name == wanted.name && group.spec == wanted.spec;
        self.local.wait_until_active(|now| now.site_groups(&self.local.site).iter().any(is_wanted)).await?;
        Ok(file)
    }

    /// Puts the window of an invitation into a request, unless the site has chosen its own or cannot have one.
    pub(super) fn with_invited_window(self, mut request: SiteRequest) -> SiteRequest {
        let Some(days) = request.invited_recovery_days.take() else { return request };
        // The request may change a resource that has other peers, whose window the invitation must not replace.
        let is_chosen = |SiteGroup { spec, .. }: &SiteGroup| {
            spec.recovery_window.is_some() && (spec.buckets.include == ["*"] || !spec.peers.is_empty())
        };
        let has_own = self.active_groups().iter().any(is_chosen);
        // Only this site's administrator may shorten the default window, which has no time limit at a site that only receives.
        let is_backup = request.peers.iter().any(|peer| peer.direction == PeerDirection::Receive);
        if !has_own && !is_backup && self.local.own().is_ok_and(|own| own.external.is_none()) {
            request.spec.entry(window::FIELD).or_insert(format!("{}d", days.max(DEFAULT_DAYS)).into());
        }
        request
    }

    pub(super) fn windows(self) -> Windows {
        recovery_window::windows(&self.local.rules.borrow(), &self.local.site)
    }

    /// Returns the site's resources as they would be with the `planned` ones.
    fn groups_with(self, planned: &[StoredResource]) -> Result<Vec<SiteGroup>, Error> {
        let mut groups = self.active_groups();
        groups.retain(|group| planned.iter().all(|resource| resource.name != group.name));
        for resource in planned {
            groups.push(validate(resource)?);
        }
        Ok(groups)
    }

    /// Refuses the recovery window `none` for what is replicated. For a site that replicates nothing, it removes the window.
    pub(super) async fn resolve_no_window(self, mut request: SiteRequest) -> Result<SiteRequest, Error> {
        const REASON: &str = "without a recovery window, a delete at one site would destroy the data at all of them";
        let asks_for_none = request.spec.get(window::FIELD).is_some_and(|it| it == window::NONE);
        if !asks_for_none {
            return Ok(request);
        }
        let flows = recovery_window::flows(&self.local.rules.borrow(), &self.local.site).unwrap_or_default();
        let members = self.group_members();

        if let Some(bucket) = &request.bucket {
            let is_versioned = self.local.settings(bucket).await?.is_some_and(|it| it.versioned);
            let has_rule_or_grant = flows.default_days(bucket, is_versioned, &[]).is_some();
            if has_rule_or_grant || members.iter().any(|member| member.buckets.contains(bucket)) {
                return Err(Error::Conflict(format!(
                    "bucket {bucket} is replicated, and {REASON}. To keep less, run: isthmus replicate {bucket} \
                     --recovery-window 1d"
                )));
            }
        } else if request.peers.is_empty() && members.is_empty() && flows.is_empty() {
            request.spec.insert(window::FIELD.into(), Json::Null);
        } else {
            let remedy = if request.peers.is_empty() && self.windows().general.is_empty() {
                "To keep less in a bucket, run: isthmus replicate BUCKET --recovery-window 1d"
            } else {
                "To return to the default length, use --recovery-window auto"
            };
            return Err(Error::Conflict(format!("this site replicates buckets, and {REASON}. {remedy}")));
        }
        Ok(request)
    }

    /// Gives the buckets of rules that are about to be removed resources with the rules' windows, because no peer may end a
    /// window by leaving. The caller holds `turn`.
    pub(super) async fn keep_windows(self, is_removed: impl Fn(&Rule) -> bool) -> Result<(), Error> {
        let ending = {
            let snapshot = self.local.rules.borrow();
            let rules = snapshot.rules.values().filter(|rule| rule.site == self.local.site && is_removed(rule));
            let mut ending = Vec::from_iter(rules.filter_map(RuleWindow::of));
            // Of several windows of one bucket, the longest is written last.
            ending.sort_by_key(|window| window.days);
            ending
        };
        for RuleWindow { bucket, days, .. } in ending {
            let request = SiteRequest { is_minimum: true, ..SiteRequest::for_window(Some(bucket), Some(days)) };
            for resource in edit::plan(&self.stored_groups().await?, &self.local.site, &request, &[])? {
                check_unmanaged(&resource, &format!("set recoveryWindow: {days}d there first"))?;
                self.write_group(&resource).await?;
            }
        }
        Ok(())
    }

    /// Records this site's consent to replicate with some peers. It contacts none of them.
    pub(super) async fn replicate_site(self, request: &SiteRequest) -> Result<SiteOutcome, Error> {
        let own = self.local.own()?;
        edit::check(request)?;
        let history_rule = window::history_rule(request)?;
        if request.bucket.is_some() && request.spec.contains_key("template") {
            let rules = self.local.documents.resources_of(RULE).await.map_err(Error::resources)?;
            window::check_rules(request, &rules)?;
        }
        let _turn = self.local.turn.lock().await;
        let mut site_ids = Vec::new();
        for peer in &request.peers {
            site_ids.push(if request.on_join { peer.name.clone() } else { self.local.peer(&peer.name)?.site_id });
        }
        let stored = self.stored_groups().await?;
        let mut outcome = SiteOutcome { site: own.site_id, ..SiteOutcome::default() };
        let members = self.group_members();
        let mut changed = Vec::new();
        let planned = edit::plan(&stored, &self.local.site, request, &site_ids)?;
        if let Some(bucket) = window::bucket_with_auto(request).filter(|_| planned.is_empty()) {
            if own.external.is_some() || Box::pin(self.local.settings(bucket)).await?.is_none() {
                return Err(Error::NotFound(format!("this site has no bucket {bucket} with a recovery window")));
            }
            let notes = window::describe(request, bucket).into_iter();
            outcome.bucket_notes.extend(notes.map(|message| WindowNote { is_warning: false, message }));
        }
        let groups = self.groups_with(&planned)?;
        if !request.dry_run {
            Box::pin(standbys::check_selection(self.local, &groups)).await?;
        }
        let windows = recovery_window::windows_with(&self.local.rules.borrow(), &self.local.site, &groups);
        window::check_effect(request, &windows)?;
        let selections = Vec::from_iter(groups.iter().filter(|it| planned.iter().any(|new| new.name == it.name)));
        let selects = |bucket: &str| selections.iter().any(|it| it.selects(bucket));
        let mut others = self.active_groups();
        others.retain(|it| it.spec.buckets == Buckets::default() && planned.iter().all(|new| new.name != it.name));
        let site_days = others.iter().filter_map(|it| window_days(&it.spec.recovery_window)).max();
        for mut resource in planned {
            if own.external.is_some() && !request.spec.contains_key("accounts") {
                resource.spec["accounts"] = "Disabled".into();
            }
            let mut group = validate(&resource)?;
            let objection = group.needs_bundled_store().filter(|_| own.external.is_some());
            objection.map_or(Ok(()), |(_, why)| Err(Error::Unsupported(why)))?;
            // The notes and the commands for the peers name the window that is in effect.
            let days = match &request.bucket {
                Some(bucket) => windows.recovery_days(bucket, None),
                None => window_days(&group.spec.recovery_window).max(site_days),
            };
            group.spec.recovery_window = days.map(|days| format!("{days}d"));
            let reports = (self.local.report)().peers;
            let has_windows = |peer: &SitePeer| {
                !reports.iter().any(|it| it.peer == peer.name && Capability::Recovery.is_missing_at(it))
            };
            let is_new = |peer: &SitePeer| members.iter().all(|member| member.peer != peer.name) && has_windows(peer);
            let options = |it: &SitePeer| group.options_for_peer(it.direction, is_new(it), own.external.is_some());
            let options = group.spec.peers.iter().map(|it| (it.name.clone(), options(it))).collect();
            let has_external = self.local.require(Capability::Accounts, |peer| group.has(peer)).is_err();
            let mut notes = request.bucket.as_ref().map(|bucket| window::describe(request, bucket)).unwrap_or_default();
            if let Some(patterns) = exclusion::patterns(request) {
                notes = exclusion::describe(&group, &patterns, &windows);
            } else if notes.is_empty() {
                notes = edit::describe(&group.spec, own.external.is_some(), has_external);
            }
            outcome.recovery_days = outcome.recovery_days.or(days);
            outcome.resources.push(SharedSite { yaml: resource.yaml(), notes, options });
            let is_same = stored.find(KIND, &resource.name).is_some_and(|old| edit::is_same(&old.spec, &resource.spec));
            if !is_same && !request.dry_run {
                let remedy = "change it there; `isthmus replicate --all --dry-run` prints the new resource";
                check_unmanaged(&resource, remedy)?;
                changed.push(resource);
            }
        }

        if let Some(patterns) = exclusion::patterns(request) {
            outcome.rule_notes.extend(effects::remaining_rules(
                &self.local.rules.borrow(),
                &self.local.site,
                &patterns,
            ));
        }
        if request.bucket.is_none() && request.spec.contains_key(window::FIELD) {
            outcome.bucket_notes.extend(effects::exceptions(&windows, &selects));
        }

        if !request.on_join {
            for (peer, site) in request.peers.iter().zip(&site_ids) {
                if peer.direction == PeerDirection::Both && !request.dry_run {
                    self.record_admission(site).await?;
                }
            }
            // This comes first, so that no length from a peer applies when the bucket's own one ends.
            if let Some(bucket) = window::bucket_with_auto(request)
                && !request.dry_run
                && own.external.is_none()
            {
                Box::pin(self.local.replication().clear_lengths(bucket)).await?;
            }
            for resource in &changed {
                let spec = validate(resource)?.spec;
                outcome.files.push(
                    if spec.peers.is_empty() && spec.template.ordering.is_none() && spec.overrides.is_none() {
                        // This removes a resource that had nothing but its window.
                        self.remove_members(resource.clone(), &[], false).await?
                    } else {
                        self.write_group(resource).await?
                    },
                );
            }
            // A bucket that is to keep its versions must do so before it loses its own lifecycle rule.
            if !request.dry_run
                && let Some((bucket, days)) = request.bucket.as_ref().zip(history_rule)
            {
                outcome.files.push(self.local.replication().set_history(bucket, days).await?);
            }
        } else if !request.dry_run {
            self.local.joining().replicate_on_join(&site_ids[0], SiteRequest { on_join: false, ..request.clone() })?;
        }
        Ok(outcome)
    }

    /// Withdraws the consent for some peers, or removes all resources if none is named.
    async fn stop_site(self, peers: &[String]) -> Result<SiteStopped, Error> {
        let _turn = self.local.turn.lock().await;
        let mut groups = self.active_groups();
        if let Some(other) = peers.iter().find(|peer| !groups.iter().any(|group| group.has(peer))) {
            return Err(Error::NotFound(format!("no {KIND} of this site lists {other}")));
        }
        groups.retain(|group| {
            peers.is_empty() && !window::is_alone(&group.name, &group.spec) || peers.iter().any(|peer| group.has(peer))
        });
        if groups.is_empty() {
            return Err(Error::NotFound(format!("this site has no {KIND}")));
        }
        Box::pin(standbys::check_stop(self.local, peers)).await?;
        let mut stored = Vec::new();
        for group in &groups {
            let resource = self.stored_group(&group.name).await?;
            check_unmanaged(&resource, "remove the peers from spec.peers there, and add them to spec.removedSites")?;
            stored.push(resource);
        }
        let mut stopped = SiteStopped { site: self.local.own()?.site_id, ..SiteStopped::default() };
        // A peer that is listed twice must not become a member of the later resource in between.
        for (group, resource) in groups.iter().zip(stored).rev() {
            let mut leaving = Vec::from_iter(group.spec.peers.iter().map(|peer| peer.name.clone()));
            leaving.retain(|peer| peers.is_empty() || peers.contains(peer));
            stopped.files.push(self.remove_members(resource, &leaving, peers.is_empty()).await?);
            stopped.peers.extend(leaving);
        }
        stopped.peers.sort();
        stopped.peers.dedup();
        Ok(stopped)
    }

    /// Refuses to end the replication at the request of a site that this one only receives from. An archive must not depend
    /// on its source for its history window, or for noticing that nothing arrives.
    pub(super) fn check_not_archive_of(self, peer: &str) -> Result<(), Error> {
        if self.group_members().iter().any(|it| it.peer == peer && it.direction == PeerDirection::Receive) {
            return Err(Error::Denied(
                "an archive keeps its resources until its own administrator removes them".into(),
            ));
        }
        Ok(())
    }

    /// Takes a Peer out of the resources that isthmus manages, and returns those that this has removed. The caller holds `turn`.
    pub(super) async fn forget_member(self, peer: &PeerDoc) -> Result<Vec<String>, Error> {
        let mut files = Vec::new();
        for group in self.active_groups() {
            // A site that is not a member yet must not return through an introduction either.
            if group.has(&peer.name) || group.spec.introduces() {
                let resource = self.stored_group(&group.name).await?;
                if resource.managed_by.is_none() {
                    let file = self.remove_members(resource, std::slice::from_ref(&peer.name), false).await?;
                    files.extend(self.active_groups().iter().all(|it| it.name != group.name).then_some(file));
                }
            }
        }
        Ok(files)
    }

    /// Removes peers from a resource, and waits until that is active, which also removes their generated rules.
    async fn remove_members(
        self,
        mut resource: StoredResource,
        peers: &[String],
        is_dissolved: bool,
    ) -> Result<String, Error> {
        for peer in peers {
            edit::remove_peer(&mut resource.spec, peer, self.local.peer(peer).ok().map(|doc| doc.site_id));
        }
        let spec = validate(&resource)?.spec;
        // A group outlives its last peer, so that a replacement joins with the same options.
        if is_dissolved || spec.peers.is_empty() && !spec.introduces() {
            // No peer may end this site's recovery window by leaving.
            if spec.recovery_window.is_some() {
                return self.write_group(&window::without_peer_settings(resource)).await;
            }
            let file = self.local.documents.remove_resource(KIND, &resource.name).await.map_err(Error::resources)?;
            self.local
                .wait_until_active(|now| now.site_groups(&self.local.site).iter().all(|it| it.name != resource.name))
                .await?;
            return Ok(file);
        }
        self.write_group(&resource).await
    }
}
