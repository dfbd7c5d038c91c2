//! Writes Peer resources, their `inbound` grants and replication rules to a Kubernetes API server. The peers' CAs are
//! stored in one ConfigMap, because the replicator has no permission to write Secrets.
use super::documents::{Documents, Mode, RuleChange};
use super::stored::{Inventory, RULE, StoredResource, add_grant, manifest, replacing};
use crate::setup::message::Introduction;
use async_trait::async_trait;
use isthmus_rule::FileRef;
use isthmus_rule::kinds::is_declared;
use isthmus_rule::refs::Refs;
use isthmus_rule::watch_kube::cluster::Cluster;
use isthmus_rule::watch_kube::managers;
use isthmus_rule::watch_kube::secrets::PEER_CAS;
use isthmus_support::document;
use serde_json::{Value as Json, json};

/// The path of the grants in a Peer.
const INBOUND: &[&str] = &["spec", "replicator", "inbound"];

/// Writes a site's resources as Kubernetes objects.
pub struct Objects {
    pub cluster: Cluster,
    pub refs: Refs,
}

impl Objects {
    /// Checks that an optional kind was available when the replicator started.
    fn check_watched(&self, kind: &'static str) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.cluster.kinds().contains(&kind),
            "the CRD or the RBAC permissions for {kind} resources are missing; reapply the output of \
             `isthmus install`, then restart the replicator"
        );
        Ok(())
    }
}

#[async_trait]
#[isthmus_macros::outline]
impl Documents for Objects {
    async fn check(&self) -> Result<(), String> {
        self.cluster.check_writing().await
    }

    async fn add_peer(&self, other: &Introduction) -> Result<Vec<String>, String> {
        let site = &other.site;
        let key = ca_key(&other.site);
        let mut peer = manifest_to_json(&other.manifest(PEER_CAS));
        peer["spec"]["replicator"]["tls"]["caRef"] = json!({"kind": "ConfigMap", "name": PEER_CAS, "key": key});
        self.cluster.keep_ca(&self.refs, &key, Some(&other.ca)).await?;
        self.cluster.create("Peer", &peer).await?;
        Ok(vec![format!("Peer/{site}"), format!("ConfigMap/{PEER_CAS}")])
    }

    async fn put_grant(&self, peer: &str, bucket: &str, mode: Mode) -> Result<String, String> {
        let edit = |inbound: &mut Vec<Json>| add_grant(inbound, bucket);
        if mode == Mode::Apply {
            self.cluster.edit_list("Peer", peer, INBOUND, edit).await?;
        }
        Ok(format!("Peer/{peer}"))
    }

    async fn put_origins(&self, peer: &str, bucket: &str, origins: &[String]) -> anyhow::Result<String> {
        let edit = |inbound: &mut Vec<Json>| {
            for entry in inbound.iter_mut().filter(|entry| entry["bucket"] == bucket) {
                entry["origins"] = json!(origins);
            }
        };
        self.cluster.edit_list("Peer", peer, INBOUND, edit).await.map_err(anyhow::Error::msg)?;
        Ok(format!("Peer/{peer}"))
    }

    async fn put_rule(&self, rule: &RuleChange<'_>, mode: Mode) -> Result<(String, String), String> {
        let mut taken: Vec<String> = Vec::new();
        let (name, spec) = loop {
            let name = match rule.existing {
                Some(name) => name.to_owned(),
                None => rule.free_name(|name| taken.iter().any(|other| other == name)),
            };
            match self.cluster.stored_spec(RULE, &name).await.map_err(|error| error.to_string())? {
                Some(_) if rule.existing.is_none() => taken.push(name),
                spec => break (name, spec),
            }
        };
        let destinations = spec.as_ref().and_then(|spec| spec["destinations"].as_array());
        if destinations.is_some_and(|all| all.len() > 1) {
            return Err(format!(
                "{RULE}/{name} also sends to other peers; set mode: ActiveActive there, then try again"
            ));
        }
        let manifest = manifest_to_json(&rule.stored_manifest(&name));
        match (mode, rule.existing) {
            (Mode::DryRun, _) => {}
            (Mode::Apply, None) => self.cluster.create(RULE, &manifest).await?,
            (Mode::Apply, Some(_)) => self.cluster.merge(RULE, &name, &json!({"spec": rule.patch()})).await?,
        }
        Ok((name.clone(), format!("{RULE}/{name}")))
    }

    async fn inventory(&self) -> Result<Inventory, String> {
        let mut kinds = self.cluster.kinds();
        kinds.retain(|kind| is_declared(kind));
        let mut resources = Vec::new();
        for kind in kinds {
            resources.extend(self.resources_of(kind).await.map_err(|error| error.to_string())?.resources);
        }
        Ok(Inventory { resources, managed_by: None })
    }

    async fn resources_of(&self, kind: &'static str) -> anyhow::Result<Inventory> {
        self.check_watched(kind)?;
        let mut resources = Vec::new();
        for (managed_by, object) in managers::list(&self.cluster, kind).await.map_err(anyhow::Error::msg)? {
            let kind = kind.into();
            let namespace = Some(self.cluster.namespace.clone());
            let place = format!("namespace {}", self.cluster.namespace);
            resources.push(StoredResource { kind, name: object.name, namespace, place, managed_by, spec: object.spec });
        }
        Ok(Inventory { resources, managed_by: None })
    }

    async fn put_resource(&self, kind: &'static str, name: &str, spec: &Json) -> anyhow::Result<String> {
        self.check_watched(kind)?;
        let written = match self.cluster.stored_spec(kind, name).await? {
            Some(old) => self.cluster.merge(kind, name, &json!({"spec": replacing(&old, spec)})).await,
            None => self.cluster.create(kind, &manifest(kind, name, spec)).await,
        };
        written.map(|()| format!("{kind}/{name}")).map_err(anyhow::Error::msg)
    }

    async fn remove_resource(&self, kind: &'static str, name: &str) -> anyhow::Result<String> {
        self.cluster.delete(kind, name).await.map_err(anyhow::Error::msg)?;
        Ok(format!("{kind}/{name}"))
    }

    async fn put_file(&self, file: &FileRef, text: &str) -> anyhow::Result<String> {
        anyhow::ensure!(!file.is_secret && file.name == PEER_CAS, "the replicator may not change {}", file.name);
        self.cluster.keep_ca(&self.refs, &file.key, Some(text)).await.map_err(anyhow::Error::msg)?;
        Ok(format!("ConfigMap/{PEER_CAS}"))
    }

    async fn patch_spec(&self, kind: &str, name: &str, patch: &Json) -> anyhow::Result<String> {
        self.cluster.merge(kind, name, &json!({ "spec": patch })).await.map_err(anyhow::Error::msg)?;
        Ok(format!("{kind}/{name}"))
    }

    async fn remove_grant(&self, peer: &str, bucket: &str, patch: &Json) -> anyhow::Result<String> {
        let edit = |inbound: &mut Vec<Json>| inbound.retain(|entry| entry["bucket"] != bucket);
        self.cluster.edit_list("Peer", peer, INBOUND, edit).await.map_err(anyhow::Error::msg)?;
        let mut others = patch["replicator"].as_object().cloned().unwrap_or_default();
        others.remove("inbound");
        if others.is_empty() {
            return Ok(format!("Peer/{peer}"));
        }
        self.patch_spec("Peer", peer, &json!({ "replicator": others })).await
    }

    async fn remove_rule(&self, name: &str) -> Result<String, String> {
        self.cluster.delete(RULE, name).await?;
        Ok(format!("{RULE}/{name}"))
    }

    async fn migration(&self, name: &str) -> Result<Option<Json>, String> {
        self.check_watched("Migration").map_err(|error| error.to_string())?;
        Ok(self.cluster.specs("Migration").await?.into_iter().find(|(it, _)| it == name).map(|(_, spec)| spec))
    }

    async fn put_migration(&self, name: &str, resource: Json) -> Result<(), String> {
        self.cluster.merge("Migration", name, &json!({"spec": {"buckets": resource["spec"]["buckets"]}})).await
    }

    async fn check_removal(&self, peer: &str) -> Result<(), String> {
        for (rule, others) in rules_to(self.cluster.specs(RULE).await?, peer) {
            if others {
                return Err(format!(
                    "ReplicationRule/{rule} also sends to other peers; remove {peer} from its destinations, then try again"
                ));
            }
        }
        Ok(())
    }

    async fn remove_peer(&self, peer: &str) -> Result<Vec<String>, String> {
        // Delete the rules first, so that none ever refers to a missing Peer.
        let mut removed = Vec::new();
        for (rule, _) in rules_to(self.cluster.specs(RULE).await?, peer) {
            self.cluster.delete("ReplicationRule", &rule).await?;
            removed.push(format!("ReplicationRule/{rule}"));
        }
        self.cluster.delete("Peer", peer).await?;
        self.cluster.keep_ca(&self.refs, &ca_key(peer), None).await?;
        removed.push(format!("Peer/{peer}"));
        Ok(removed)
    }
}

/// The ConfigMap key of a peer's CA.
fn ca_key(site: &str) -> String {
    format!("{site}.crt")
}

/// The rules that send to a peer, and whether they send to others too.
fn rules_to(rules: Vec<(String, Json)>, peer: &str) -> Vec<(String, bool)> {
    let to_peer = |(name, spec): (String, Json)| {
        let to = spec["destinations"].as_array()?;
        let count = to.iter().filter(|to| to["peer"] == peer).count();
        (count > 0).then_some((name, count < to.len()))
    };
    rules.into_iter().filter_map(to_peer).collect()
}

/// Converts a generated manifest to JSON.
fn manifest_to_json(text: &str) -> Json {
    document::parse(text).expect("it is YAML")[0].to_json()
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_servers::api_server::Mock;

    #[tokio::test]
    async fn what_is_written_names_the_peer_and_goes_whole() {
        let (dir, mock) = (tempfile::tempdir().unwrap(), Mock::default());
        mock.put("ConfigMap", PEER_CAS, Json::Null);
        let objects = Objects { cluster: Cluster::new(mock.client(), "default"), refs: Refs::new(dir.path()) };
        let other = Introduction {
            site: "ams".into(),
            endpoint: "10.0.0.5:8443".into(),
            server_name: "ams.isthmus.internal".into(),
            identity: "spiffe://ams.isthmus.internal/site/ams/replicator".into(),
            ca: "the CA".into(),
        };
        objects.check().await.unwrap();
        objects.add_peer(&other).await.unwrap();
        assert!(objects.add_peer(&other).await.unwrap_err().contains("exists"));
        let ca = dir.path().join("configmaps").join(PEER_CAS).join("ams.crt");
        assert_eq!(std::fs::read_to_string(&ca).unwrap(), "the CA", "the next connection has it already");
        objects.put_grant("ams", "photos", Mode::Apply).await.unwrap();
        objects.put_grant("ams", "logs", Mode::Apply).await.unwrap();
        let peer = mock.get("Peer", "ams")["spec"]["replicator"].clone();
        assert_eq!(peer["inbound"], json!([{"bucket": "photos"}, {"bucket": "logs"}]));
        assert_eq!(peer["tls"]["caRef"], json!({"kind": "ConfigMap", "name": PEER_CAS, "key": "ams.crt"}));
        let (site, bucket, peer) = ("local", "photos", "ams");
        let new = RuleChange { existing: None, site, bucket, peer, active_active: false };
        let (rule, _) = objects.put_rule(&new, Mode::Apply).await.unwrap();
        assert_eq!(mock.get("ReplicationRule", &rule)["spec"]["siteRef"]["name"], "local");

        objects.put_grant("ams", "logs", Mode::Apply).await.unwrap();
        let inbound = json!([{"bucket": "photos"}, {"bucket": "logs"}]);
        assert_eq!(mock.get("Peer", "ams")["spec"]["replicator"]["inbound"], inbound);
        let edit = RuleChange { existing: Some(&rule), active_active: true, ..new };
        objects.put_rule(&edit, Mode::Apply).await.unwrap();
        let spec = mock.get("ReplicationRule", &rule)["spec"].clone();
        assert_eq!((&spec["mode"], &spec["bucket"]), (&"ActiveActive".into(), &"photos".into()));

        // Only an operator may change a rule that also sends to other peers.
        mock.put("ReplicationRule", "mesh", json!({"destinations": [{"peer": "ams"}, {"peer": "waw"}]}));
        assert!(objects.check_removal("ams").await.unwrap_err().contains("ReplicationRule/mesh"));
        mock.delete("ReplicationRule", "mesh");
        objects.check_removal("ams").await.unwrap();
        assert_eq!(objects.remove_peer("ams").await.unwrap(), ["ReplicationRule/photos-to-ams", "Peer/ams"]);
        assert!(!ca.exists());
        mock.deny("create", "peers");
        assert!(objects.check().await.unwrap_err().contains("permission to create peers"));
    }
}
