//! Finds the standbys that receive nothing, because replication was removed or suspended at either end. Pure.
//!
//! Each site judges only its own resources, and tells the members the result. Both ends therefore report the problem.
use super::contacts::Contacts;
use super::obstacles::for_group;
use isthmus_drill::is_canary;
use isthmus_rule::site_replication::{Member, members_and_class_peers};
use isthmus_rule::{PeerDoc, Resources};
use std::collections::BTreeSet;
use storage_object::site_roles::Group;

/// Returns the standbys to which the active site sends nothing or, at a standby, the active site if nothing is accepted from
/// it. `set` is the applied rule set, and `site` the name of the Site.
pub(super) fn members(set: &Resources, site: &str, own: &Group) -> BTreeSet<String> {
    let Some(active) = &own.term.active else { return BTreeSet::new() };
    let sharing = members_and_class_peers(set, site);

    let is_stopped = |peer: &&PeerDoc| {
        let member = sharing.iter().find(|member| member.peer == peer.name);
        if *active == own.site {
            return !sends(set, site, own, peer, member);
        }
        let is_shared = member.is_some_and(|member| member.receives || !member.classes.is_empty());
        *active == peer.site_id && !is_shared && peer.inbound.is_empty()
    };
    let members = set.peers.values().filter(|peer| own.consent.peers.contains(&peer.site_id));
    members.filter(is_stopped).map(|peer| peer.site_id.clone()).collect()
}

/// Whether a link sends some bucket of the group to a peer, or a new bucket would get the first such link.
fn sends(set: &Resources, site: &str, own: &Group, peer: &PeerDoc, member: Option<&Member>) -> bool {
    if peer.suspend || member.is_some_and(|member| member.is_suspended) {
        return false;
    }
    let mut has_link = false;
    for (rule, to) in set.links_of(site).filter(|(rule, to)| to.peer == peer.name && !rule.is_import()) {
        if own.buckets().contains(&rule.bucket) && !is_canary(&rule.bucket) {
            if !rule.suspend && !to.suspend {
                return true;
            }
            has_link = true;
        }
    }
    !has_link && member.is_some_and(|member| member.sends || !member.classes.is_empty())
}

/// Describes each standby that receives nothing. `here` is what [`members`] has returned at this site.
pub(super) fn problems(
    name: &str,
    own: &Group,
    here: Option<&BTreeSet<String>>,
    contacts: Option<&Contacts>,
) -> Vec<String> {
    let Some(active) = &own.term.active else { return Vec::new() };
    let is_active = *active == own.site;

    let mut problems = Vec::new();
    for other in own.consent.peers.iter().filter(|other| is_active || *other == active) {
        let at = if here.is_some_and(|sites| sites.contains(other)) {
            &own.site
        } else if contacts.is_some_and(|contacts| contacts.has_stopped(other, &own.site)) {
            other
        } else {
            continue;
        };
        let standby = if is_active { other } else { &own.site };
        problems.push(format!(
            "the standby {standby} receives nothing from {active}, because their replication is stopped or suspended at {at}; \
             restore it there, or run `{}`",
            for_group("isthmus failover active-active", name)
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operations::failover::contacts::Status;

    #[tokio::test]
    async fn a_standby_reports_what_the_active_site_has_stopped() {
        let mut own = Group { site: "ams".into(), ..Group::default() };
        own.consent.peers.insert("fra".into());
        let mut contacts = Contacts::default();
        contacts.note_answer("fra", serde_json::from_str::<Status>(r#"{"stopped":["ams"]}"#).unwrap());
        assert!(problems("site", &own, None, Some(&contacts)).is_empty(), "all sites are active");

        own.term.active = Some("fra".into());
        let found = problems("site", &own, None, Some(&contacts)).concat();
        assert!(found.starts_with("the standby ams receives nothing from fra") && found.contains("at fra;"), "{found}");
    }
}
