//! Writes the Kubernetes objects needed when sites join: isthmus resources and the ConfigMap of peer CAs.
use super::cluster::{Cluster, Right, chain};
use super::secrets;
use crate::refs::Refs;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams, PostParams};
use serde_json::{Value as Json, json};

const GROUP: &str = "replication.isthmus.dev";
/// The maximum number of attempts to write a list while other parts of its resource keep changing.
const CONFLICTS_MAX: usize = 8;

impl Cluster {
    /// Checks up front that this process may write the objects needed for joining.
    ///
    /// # Errors
    /// Fails if an RBAC permission is missing or the API server is unreachable.
    pub async fn check_writing(&self) -> Result<(), String> {
        let of = |resource, verb| Right { group: GROUP, resource, verb, name: None };
        let cas = Right { group: "", resource: "configmaps", verb: "patch", name: Some(secrets::PEER_CAS.into()) };
        let rights = [of("peers", "create"), of("peers", "patch"), of("replicationrules", "create"), cas];
        for right in rights {
            if let Some(missing) = self.lacks(&right).await.map_err(|e| e.to_string())? {
                return Err(missing);
            }
        }
        Ok(())
    }

    /// Creates a resource.
    ///
    /// # Errors
    /// Fails if the resource already exists or the API server rejects it.
    pub async fn create(&self, kind: &str, document: &Json) -> Result<(), String> {
        let object = serde_json::from_value(document.clone()).map_err(|e| e.to_string())?;
        self.api(kind).create(&PostParams::default(), &object).await.map(drop).map_err(error_message)
    }

    /// The specs of all resources of a kind, by name.
    ///
    /// # Errors
    /// Fails if the server is unavailable.
    pub async fn specs(&self, kind: &str) -> Result<Vec<(String, Json)>, String> {
        let spec = |mut o: DynamicObject| Some((o.metadata.name.unwrap_or_default(), o.data["spec"].take()));
        super::managers::list_in_pages(self, kind, spec).await.map_err(|error| error.to_string())
    }

    /// Adds an entry to the list at `path` of a resource.
    ///
    /// # Errors
    /// As [`Cluster::edit_list`].
    pub async fn push(&self, kind: &str, name: &str, path: &[&str], entry: Json) -> Result<(), String> {
        self.edit_list(kind, name, path, |list| list.push(entry)).await
    }

    /// Edits the list at `path` of a resource.
    ///
    /// # Errors
    /// Fails if the API server rejects the request, or if the list was changed at the same time.
    pub async fn edit_list(
        &self,
        kind: &str,
        name: &str,
        path: &[&str],
        edit: impl FnOnce(&mut Vec<Json>),
    ) -> Result<(), String> {
        let mut object = self.api(kind).get(name).await.map_err(error_message)?;
        let pointer: String = path.iter().map(|part| format!("/{part}")).collect();
        let before = object.data.pointer(&pointer).cloned();
        let mut list = before.as_ref().and_then(Json::as_array).cloned().unwrap_or_default();
        edit(&mut list);
        let mut patch = json!(list);
        for part in path.iter().rev() {
            patch = json!({ *part: patch });
        }
        for _ in 0..CONFLICTS_MAX {
            // The server refuses the patch after any change to the resource, such as the leader's write of its status.
            patch["metadata"] = json!({"resourceVersion": object.metadata.resource_version});
            match self.api(kind).patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await {
                Err(kube::Error::Api(status)) if status.code == 409 => {}
                patched => return patched.map(drop).map_err(error_message),
            }
            object = self.api(kind).get(name).await.map_err(error_message)?;
            if object.data.pointer(&pointer) != before.as_ref() {
                break;
            }
        }
        Err(format!("{kind} {name} is being modified concurrently; run the command again"))
    }

    /// Applies a JSON merge patch to a resource.
    ///
    /// # Errors
    /// Fails if the API server rejects the request.
    pub async fn merge(&self, kind: &str, name: &str, patch: &Json) -> Result<(), String> {
        self.api(kind).patch(name, &PatchParams::default(), &Patch::Merge(patch)).await.map(drop).map_err(error_message)
    }

    /// Deletes a resource. Deleting one that does not exist succeeds.
    ///
    /// # Errors
    /// Fails if the API server rejects the request.
    pub async fn delete(&self, kind: &str, name: &str) -> Result<(), String> {
        match self.api(kind).delete(name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
            deleted => deleted.map(drop).map_err(error_message),
        }
    }

    /// Saves a peer's CA in the ConfigMap under `key`, or removes it. The local file is updated too, so that the next
    /// connection already uses it.
    ///
    /// # Errors
    /// Fails if the ConfigMap does not exist, the API server rejects the change, or the local file cannot be written.
    pub async fn keep_ca(&self, refs: &Refs, key: &str, ca: Option<&str>) -> Result<(), String> {
        let maps: Api<ConfigMap> = Api::namespaced(self.client.clone(), &self.namespace);
        let patch = Patch::Merge(json!({"data": {key: ca}}));
        let map = maps.patch(secrets::PEER_CAS, &PatchParams::default(), &patch).await.map_err(error_message)?;
        let data = map.data.unwrap_or_default().into_iter().map(|(key, ca)| (key, ca.into_bytes())).collect();
        let directory = refs.folder(false, secrets::PEER_CAS).map_err(|e| e.to_string())?;
        secrets::write(&directory, &data).map(drop).map_err(|e| format!("cannot write {}: {e}", directory.display()))
    }

    /// Returns the spec of one resource, or `None` if it does not exist.
    pub async fn stored_spec(&self, kind: &str, name: &str) -> anyhow::Result<Option<Json>> {
        match self.api(kind).get(name).await {
            Ok(mut object) => Ok(Some(object.data["spec"].take())),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(anyhow::Error::msg(error_message(error))),
        }
    }
}

fn error_message(error: kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message,
        other => chain(&other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch_kube::tests::mock::Mock;

    #[tokio::test]
    async fn a_concurrent_change_fails_an_edit_only_if_it_concerns_the_same_list() {
        for (concurrent, is_ok, expected) in [
            (json!({"list": [1], "other": true}), true, json!({"list": [1, 2], "other": true})),
            (json!({"list": [3]}), false, json!({"list": [3]})),
        ] {
            let mock = Mock::default();
            mock.put("Peer", "ams", json!({"list": [1]}));
            let edit = |list: &mut Vec<Json>| {
                list.push(json!(2));
                mock.put("Peer", "ams", concurrent);
            };
            let edited = mock.cluster().edit_list("Peer", "ams", &["spec", "list"], edit).await;
            assert_eq!((edited.is_ok(), mock.get("Peer", "ams")["spec"].take()), (is_ok, expected), "{edited:?}");
        }
    }
}
