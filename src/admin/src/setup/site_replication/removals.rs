//! Spreads the removal and the admission of a site through its group, and reports the members that disagree.
//!
//! The ledger is a file beside the peers' CAs, so that the resources stay valid for an earlier release. A site that loses
//! it gets it back from the members.
use super::SiteReplication;
use super::ledger::{Dates, Ledger};
use super::roster::{Roster, authority_digests};
use super::{KIND, check_unmanaged, edit};
use crate::setup::error::Error;
use isthmus_report::{Code, Condition};
use isthmus_rule::FileRef;
use isthmus_rule::site_replication::{Member, members_and_class_peers};
use isthmus_rule::watch_kube::secrets::PEER_CAS;
use std::collections::{BTreeMap, BTreeSet};

/// The member lists of the members that answer, by the name of the Peer.
pub(super) type Heard = BTreeMap<String, Roster>;

/// A site that a member replicates with, and this one does not because one of the two has removed the other.
pub(super) struct MissingLink {
    pub site: String,
    pub via: Member,
    /// Whether both sites have stopped the link, and neither is removed from the group.
    pub is_agreed: bool,
    pub message: String,
}

fn ledger_file() -> FileRef {
    FileRef { is_secret: false, name: PEER_CAS.into(), key: "membership.json".into() }
}

fn condition(member: &Member, message: String) -> Condition {
    Condition::new(&format!("{KIND}/{}", member.resource), Code::MembersDiffer, message)
}

impl SiteReplication<'_> {
    pub(super) fn ledger(self) -> Ledger {
        let text = self.local.refs.file(&ledger_file()).ok().and_then(|file| std::fs::read(file).ok());
        text.and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default()
    }

    /// Changes the ledger. The caller holds `turn`.
    pub(super) async fn edit_ledger(self, change: impl FnOnce(&mut Ledger)) -> Result<(), Error> {
        let before = self.ledger();
        let mut after = before.clone();
        change(&mut after);
        if after != before {
            let text = serde_json::to_string(&after).map_err(Error::unavailable)?;
            self.local.documents.put_file(&ledger_file(), &text).await.map_err(Error::resources)?;
        }
        Ok(())
    }

    pub(in crate::setup) fn is_removed_from_group(self, site: &str) -> bool {
        self.ledger().dates(site).is_removed()
    }

    pub(in crate::setup) fn has_removed(self, site: &str) -> bool {
        self.active_groups().iter().any(|group| group.spec.removed_sites.iter().any(|it| it == site))
    }

    fn member_with_id(self, site: &str) -> Option<Member> {
        self.group_members().into_iter().find(|member| member.site_id == site)
    }

    fn others_in_group(self, member: &Member) -> BTreeSet<String> {
        self.group_members().into_iter().filter(|it| it.is_in_group_of(member)).map(|it| it.site_id).collect()
    }

    /// Records that an operator removes a member from the whole group. The caller holds `turn`.
    pub(in crate::setup) async fn record_removal(self, site: &str) -> Result<(), Error> {
        let recipients = self.member_with_id(site).map(|member| self.others_in_group(&member)).unwrap_or_default();
        if recipients.is_empty() {
            return Ok(());
        }
        self.edit_ledger(|ledger| ledger.remove(site, self.local.clock.now_millis(), recipients)).await
    }

    /// Records that an operator adds a site. Only an invitation, or the return of a site that was removed here, overrules
    /// the removals at other members. The caller holds `turn`.
    pub(super) async fn record_admission(self, site: &str) -> Result<(), Error> {
        if self.member_with_id(site).is_some() {
            return Ok(());
        }
        let overrules = self.has_removed(site)
            || self.is_removed_from_group(site)
            || self.local.joining().invitation(site).exists();
        self.edit_ledger(|ledger| {
            ledger.forget_recipient(site);
            if overrules {
                ledger.admit(site, self.local.clock.now_millis());
            }
        })
        .await
    }

    /// Forgets whom this site has removed, if it has lost its group and now joins a former member. The caller holds `turn`.
    pub(in crate::setup) async fn prepare_return(self, inviter: &str) -> Result<(), Error> {
        let peers = (self.local.report)().peers;
        let is_up = |member: &Member| peers.iter().any(|it| it.peer == member.peer && it.is_up);
        if !self.has_removed(inviter) || self.group_members().iter().any(|it| it.shares_removals() && is_up(it)) {
            return Ok(());
        }
        self.edit_ledger(|ledger| *ledger = Ledger::default()).await?;
        self.lift_removals(&|site| site != inviter).await
    }

    async fn lift_removals(self, selects: &(dyn Fn(&str) -> bool + Sync)) -> Result<(), Error> {
        for group in self.active_groups() {
            if group.spec.removed_sites.iter().any(|site| selects(site)) {
                let mut resource = self.stored_group(&group.name).await?;
                if resource.managed_by.is_none() {
                    edit::lift_removals(&mut resource.spec, selects);
                    self.write_group(&resource).await?;
                }
            }
        }
        Ok(())
    }

    /// Applies the members' removals and admissions, and returns what needs an operator.
    pub(super) async fn follow_changes(self, heard: &Heard) -> Vec<Condition> {
        let mut changes = Vec::new();
        let known = self.ledger();
        for (peer, roster) in heard {
            let news = roster.changes.iter().filter(|(site, dates)| dates.latest() > known.dates(site).latest());
            changes.extend(news.map(|(site, dates)| (*dates, site, peer)));
        }
        // What a site has done after its own removal does not count.
        changes.sort_by_key(|(dates, ..)| dates.latest());
        let mut conditions = Vec::new();
        for (dates, site, peer) in changes {
            let _turn = self.local.turn.lock().await;
            let Some(sender) = self.group_members().into_iter().find(|it| it.peer == *peer) else { continue };
            if let Err(error) = self.follow_change(&sender, &heard[peer], site, dates).await {
                let message = format!("{peer} has removed or replaced {site}, but this site cannot follow: {error}");
                conditions.push(condition(&sender, message));
            }
        }
        if let Err(error) = self.record_common_removals(heard).await {
            tracing::debug!(%error, "Cannot record the sites that all members have removed.");
        }
        let disputed = self.missing_links(heard).into_iter().filter(|link| !link.is_agreed);
        conditions.extend(disputed.map(|link| condition(&link.via, link.message)));
        conditions
    }

    async fn follow_change(self, sender: &Member, roster: &Roster, site: &str, dates: Dates) -> Result<(), Error> {
        let known = self.ledger().dates(site).latest();
        let member = self.member_with_id(site);
        let is_unrelated = member.as_ref().is_some_and(|member| !member.is_in_group_of(sender));
        if dates.latest() <= known || is_unrelated || site == self.local.own()?.site_id {
            return Ok(());
        }
        let mut recipients = BTreeSet::from([sender.site_id.clone()]);
        if let Some(member) = member.filter(|_| dates.removed > known) {
            recipients.extend(self.others_in_group(&member));
            // This site may have missed both the removal of a lost site and the admission of its successor.
            let trusted = authority_digests(self.local.introduction_of(&member.peer).await.as_ref());
            match roster.member(site) {
                None if !dates.is_removed() => return Ok(()),
                Some(listed) if !listed.authorities.is_disjoint(&trusted) => {}
                _ => self.remove_for(sender, &member).await?,
            }
        }
        if !dates.is_removed() {
            self.lift_removals(&|removed| removed == site).await?;
        }
        // The directory may be read-only. The change is then applied again, which has no effect.
        if let Err(error) = self.edit_ledger(|ledger| ledger.merge(site, dates, recipients)).await {
            tracing::debug!(site, %error, "Cannot record a change of the members.");
        }
        Ok(())
    }

    /// Removes a member because another has. Its Peer stays if an operator has given it any other use at this site.
    async fn remove_for(self, sender: &Member, member: &Member) -> Result<(), Error> {
        let Member { peer, site_id, .. } = member;
        let remedy = format!("remove {peer} from spec.peers there, and add {site_id} to spec.removedSites");
        check_unmanaged(&self.stored_group(&member.resource).await?, &remedy)?;
        let mut line = self.local.audit_for(&sender.peer, "RemoveSite", site_id);
        line.changes = self.forget_member(&self.local.peer(peer)?).await?;
        let doc = self.local.peer(peer)?;
        let is_used = {
            let snapshot = self.local.rules.borrow();
            snapshot.links_of(&self.local.site).any(|(_, to)| to.peer == *peer)
                || members_and_class_peers(&snapshot, &self.local.site).iter().any(|it| it.peer == *peer)
        };
        if !is_used && doc.inbound.is_empty() && self.local.manager_of_peer(peer).await?.is_none() {
            self.local.documents.check_removal(peer).await.map_err(Error::Resources)?;
            line.changes.extend(self.local.joining().forget(&doc).await?);
        }
        line.finish(200, "");
        tracing::info!(site = site_id, peer = sender.peer, "A member removed another site.");
        Ok(())
    }

    /// Enters a site into the ledger once no member has it any more, for example after `--stop` or an earlier release's
    /// command at each. It gets the earliest possible date, so that it overrules no invitation.
    async fn record_common_removals(self, heard: &Heard) -> Result<(), Error> {
        let _turn = self.local.turn.lock().await;
        let mut members = self.group_members();
        members.retain(Member::shares_removals);
        let lacks = |member: &Member, site: &String| {
            let others = heard.get(&member.peer).and_then(|roster| roster.members.as_ref());
            member.site_id != *site && others.is_some_and(|others| !others.contains_key(site))
        };
        self.edit_ledger(|ledger| {
            for site in self.active_groups().into_iter().flat_map(|group| group.spec.removed_sites) {
                if !ledger.dates(&site).is_removed() && members.iter().all(|member| lacks(member, &site)) {
                    let agreeing = members.iter().filter(|it| heard[&it.peer].removed_sites.contains(&site));
                    let recipients = BTreeSet::from_iter(agreeing.map(|it| it.site_id.clone()));
                    if !recipients.is_empty() {
                        ledger.remove(&site, 0, recipients);
                    }
                }
            }
        })
        .await
    }

    pub(super) fn missing_links(self, heard: &Heard) -> Vec<MissingLink> {
        let members = self.group_members();
        let ledger = self.ledger();
        let mut links = Vec::new();
        for via in &members {
            for (site, listed) in heard.get(&via.peer).and_then(|it| it.members.as_ref()).into_iter().flatten() {
                let is_removed = self.has_removed(site) || ledger.dates(site).is_removed();
                if !(is_removed || listed.refuses) || members.iter().any(|it| it.site_id == *site) {
                    continue;
                }
                let is_agreed = is_removed && listed.refuses && !ledger.dates(site).is_removed();
                let connect = match self.local.rules.borrow().peers.values().find(|it| it.site_id == *site) {
                    Some(peer) => format!("replicate --all --with {}", peer.name),
                    None => format!("peer invite {site} --all"),
                };
                let message = format!(
                    "this site has no link to {site}, but {peer} still relays for it. To connect it, run `isthmus \
                     {connect}` here. To exclude it, run `isthmus peer remove {site}` at {peer}",
                    peer = via.peer
                );
                links.push(MissingLink { site: site.clone(), via: via.clone(), is_agreed, message });
            }
        }
        links
    }
}
