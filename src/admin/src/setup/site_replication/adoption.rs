//! Lets the rules and grants that isthmus wrote earlier use a recovery window, and names those that it leaves as they are.
use super::WindowNote;
use super::window::FIELD;
use crate::setup::resources::documents::{Documents, Mode};
use crate::setup::resources::stored::{RULE, StoredResource};
use isthmus_report::Kind;
use isthmus_rule::site_replication::recovery_window::INHERIT;
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

const PEER: &str = Kind::Peer.word();

/// The changes that make the buckets with a window replicate as site replication would.
#[derive(Debug, Default)]
pub struct Adoption {
    /// The rules that get `recoveryWindow: inherit`.
    pub(super) rules: Vec<String>,
    /// The Peers and buckets whose grants get `versionDeletes`.
    pub(super) grants: Vec<(String, String)>,
    pub notes: Vec<WindowNote>,
}

impl Adoption {
    /// Reads the resources of the Site named `site`, and plans the changes for the buckets that `has_window` selects.
    ///
    /// # Errors
    /// The resources cannot be read.
    pub async fn read(
        documents: &dyn Documents,
        site: &str,
        has_window: &(dyn Fn(&str) -> bool + Sync),
    ) -> anyhow::Result<Adoption> {
        let rules = documents.resources_of(RULE).await?;
        let peers = documents.resources_of(PEER).await?;
        Ok(Adoption::plan(&rules.resources, &peers.resources, site, has_window))
    }

    fn plan(
        rules: &[StoredResource],
        peers: &[StoredResource],
        site: &str,
        has_window: &dyn Fn(&str) -> bool,
    ) -> Adoption {
        let mut adoption = Adoption::default();
        // The Peers and buckets whose grants a two-way rule widens by its own window.
        let mut widened = BTreeSet::new();
        for rule in rules.iter().filter(|rule| rule.spec["siteRef"]["name"] == site && rule.fits_schema()) {
            let bucket = text(&rule.spec["bucket"]);
            let is_destination = |peer: &&StoredResource| {
                let is_site = peer.spec["replicator"].is_object();
                is_site && items(&rule.spec["destinations"]).any(|to| to["peer"] == peer.name)
            };
            let destinations = Vec::from_iter(peers.iter().filter(is_destination));
            if !has_window(bucket) || destinations.is_empty() {
                continue;
            }

            let follows = rule.spec[FIELD].is_string() || adoption.add_rule(rule, &destinations);
            if follows && rule.spec["mode"] == "ActiveActive" {
                widened.extend(destinations.iter().map(|peer| (peer.name.as_str(), bucket)));
            }
        }

        for peer in peers {
            for grant in items(&peer.spec["replicator"]["inbound"]) {
                let bucket = text(&grant["bucket"]);
                let is_missing = !bucket.ends_with('*') && has_window(bucket) && grant["versionDeletes"] != "Enabled";
                if is_missing {
                    adoption.add_grant(peer, grant, widened.contains(&(peer.name.as_str(), bucket)));
                }
            }
        }
        adoption
    }

    /// Plans for a rule without a `recoveryWindow`, and returns whether it gets one.
    fn add_rule(&mut self, rule: &StoredResource, destinations: &[&StoredResource]) -> bool {
        let StoredResource { name, spec, .. } = rule;
        let bucket = text(&spec["bucket"]);
        let is_complete = spec["ordering"] == "CommitOrder" && spec["replicate"]["versionDeletes"] == "Enabled";
        if is_complete {
            return false;
        }

        let refuses_deletes = |peer: &&StoredResource| {
            items(&peer.spec["replicator"]["inbound"]).any(|grant| grant["bucket"] == bucket && grant_refuses(grant))
        };
        let would_widen_refusal = spec["mode"] == "ActiveActive" && destinations.iter().any(refuses_deletes);
        let reason = manager(rule).or_else(|| choice_in(spec).map(|field| format!("has {field}")));
        let reason = reason.or(would_widen_refusal.then(|| "belongs to a grant that refuses deletes".into()));
        if let Some(reason) = reason {
            let remedy = format!("To order it and replicate permanent deletes, set {FIELD}: {INHERIT} in its spec.");
            self.note(bucket, format!("Rule {name} does not use the window, because it {reason}. {remedy}"));
            return false;
        }

        self.rules.push(name.clone());
        let deletes = "Permanent deletes, including earlier ones, follow once its peer has a window too.";
        self.note(bucket, format!("Rule {name} uses the window, which selects commit order. {deletes}"));
        true
    }

    /// Plans for a grant without `versionDeletes`. `is_widened` says that a rule's window lets such deletes in anyway.
    fn add_grant(&mut self, peer: &StoredResource, grant: &Json, is_widened: bool) {
        let name = &peer.name;
        let bucket = text(&grant["bucket"]);
        let is_open = is_widened && grant["deletes"] != "Disabled";
        let reason = manager(peer).or(grant_refuses(grant).then(|| "disables them".into()));
        match reason {
            Some(reason) if !is_open => {
                let remedy = "To accept them, set versionDeletes: Enabled in its inbound entry.";
                self.note(
                    bucket,
                    format!("Permanent deletes at {name} are refused, because Peer {name} {reason}. {remedy}"),
                );
                return;
            }
            Some(_) => {}
            None => self.grants.push((name.clone(), bucket.into())),
        }
        self.note(bucket, format!("Permanent deletes at {name}, including earlier ones, may take effect here."));
    }

    fn note(&mut self, bucket: &str, sentences: String) {
        self.notes.push(WindowNote { is_warning: false, message: format!("{bucket}: {sentences}") });
    }

    /// Writes the changes, and returns the files or objects that it has changed. It is safe to repeat after a failure.
    ///
    /// # Errors
    /// A resource cannot be written.
    pub async fn write(&self, documents: &dyn Documents) -> anyhow::Result<Vec<String>> {
        let mut files = Vec::new();
        for (peer, bucket) in &self.grants {
            files.push(documents.put_grant(peer, bucket, true, Mode::Apply).await.map_err(anyhow::Error::msg)?);
        }
        for rule in &self.rules {
            files.push(documents.patch_spec(RULE, rule, &json!({ FIELD: INHERIT })).await?);
        }
        files.dedup();
        Ok(files)
    }
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

fn manager(resource: &StoredResource) -> Option<String> {
    resource.managed_by.as_ref().map(|manager| format!("is managed by {manager}"))
}

/// Returns the field with which a user has chosen against what a window gives a rule.
fn choice_in(spec: &Json) -> Option<&'static str> {
    // An API server spells out every default. There, only a rule that has permanent deletes can have lost an order on purpose.
    let has_defaults = spec["priority"].is_number() && spec["transferClass"].is_string();
    let deletes = &spec["replicate"]["versionDeletes"];
    let choices = [
        (spec["replicate"]["deleteMarkers"] == "Disabled", "deleteMarkers: Disabled"),
        (deletes == "Disabled" && !has_defaults, "versionDeletes: Disabled"),
        (spec["ordering"] == "None" && (!has_defaults || deletes == "Enabled"), "ordering: None"),
    ];
    choices.into_iter().find_map(|(is_chosen, field)| is_chosen.then_some(field))
}

/// Whether a user has disabled deletes in a grant. An API server spells out every default, such as that of `documents`.
fn grant_refuses(grant: &Json) -> bool {
    grant["deletes"] == "Disabled" || grant["versionDeletes"] == "Disabled" && grant["documents"].is_null()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::setup::resources::stored::merge;

    fn resource(kind: &str, name: &str, managed_by: Option<&str>, spec: Json) -> StoredResource {
        let managed_by = managed_by.map(String::from);
        StoredResource { kind: kind.into(), name: name.into(), managed_by, spec, ..StoredResource::default() }
    }

    /// Plans for a two-way rule and its grant, each with these further fields.
    fn plan(fields: Json, managed_by: Option<&str>, grant_fields: Json) -> Adoption {
        let mut spec = json!({
            "siteRef": {"name": "fra"}, "bucket": "photos", "mode": "ActiveActive", "destinations": [{"peer": "ams"}],
        });
        merge(&mut spec, &fields);
        let mut grant = json!({"bucket": "photos"});
        merge(&mut grant, &grant_fields);
        let peer = json!({"replicator": {"inbound": [grant, {"bucket": "other"}]}});
        let (rule, peer) = (resource(RULE, "rule", managed_by, spec), resource(PEER, "ams", None, peer));
        Adoption::plan(&[rule], &[peer], "fra", &|bucket| bucket == "photos")
    }

    #[test]
    fn a_rule_and_a_grant_that_isthmus_wrote_use_the_window_also_with_the_defaults_of_an_api_server() {
        let defaults = json!({
            "ordering": "None", "priority": 0, "transferClass": "Interactive", "replicate": {"versionDeletes": "Disabled"},
        });
        let of_grant = json!({"deletes": "Enabled", "versionDeletes": "Disabled", "documents": "Disabled"});
        for adoption in [plan(json!({}), None, json!({})), plan(defaults, None, of_grant)] {
            assert_eq!(adoption.rules, ["rule"]);
            assert_eq!(adoption.grants, [("ams".into(), "photos".into())]);
            assert!(adoption.notes.iter().all(|note| note.message.contains("including earlier ones")));
        }
    }

    #[test]
    fn what_a_user_has_chosen_stays_and_is_named() {
        for (fields, managed_by, grant, reason) in [
            (json!({}), Some("Git"), json!({}), "is managed by Git"),
            (json!({"ordering": "None"}), None, json!({}), "has ordering: None"),
            (json!({"replicate": {"deleteMarkers": "Disabled"}}), None, json!({}), "has deleteMarkers: Disabled"),
            (json!({"replicate": {"versionDeletes": "Disabled"}}), None, json!({}), "has versionDeletes: Disabled"),
            (json!({}), None, json!({"versionDeletes": "Disabled"}), "belongs to a grant that refuses"),
        ] {
            let adoption = plan(fields, managed_by, grant.clone());
            assert!(adoption.rules.is_empty() && adoption.notes[0].message.contains(reason), "{adoption:?}");
            assert_eq!(adoption.grants.is_empty(), grant != json!({}));
        }
    }

    #[test]
    fn a_rule_that_lacks_nothing_is_not_mentioned() {
        let complete = json!({"ordering": "CommitOrder", "replicate": {"versionDeletes": "Enabled"}});
        for fields in [complete, json!({"recoveryWindow": "7d"}), json!({"bucket": "unprotected"})] {
            let adoption = plan(fields, Some("Git"), json!({"versionDeletes": "Enabled"}));
            assert!(adoption.rules.is_empty() && adoption.notes.is_empty(), "{adoption:?}");
        }
    }
}
