//! Generates the CRDs from the types in `rule/resource`. `isthmus tools crds` writes them to `crds/`, and a test fails if
//! those files are out of date.
use super::bucket::Bucket;
use super::bucket_access::BucketAccess;
use super::bucket_class::BucketClass;
use super::failover_group::FailoverGroup;
use super::site_replication::SiteReplication;
use super::{FailoverDrill, Migration, Peer, ReplicationJob, ReplicationRule, Site, StoreUser};
use kube::CustomResourceExt;
use serde_json::Value as Json;

/// Returns every CRD with its file name.
pub fn crds() -> Vec<(String, Json)> {
    vec![
        definition::<Site>(),
        definition::<Peer>(),
        rule_definition(),
        definition::<ReplicationJob>(),
        definition::<FailoverDrill>(),
        definition::<StoreUser>(),
        definition::<Migration>(),
        definition::<SiteReplication>(),
        definition::<FailoverGroup>(),
        definition::<BucketClass>(),
        definition::<Bucket>(),
        definition::<BucketAccess>(),
    ]
}

/// Returns the CRD of ReplicationRule. The default of `forward` depends on the rule's Peers, so the API server must not store
/// one.
fn rule_definition() -> (String, Json) {
    const FORWARD: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/forward";
    let (file, mut crd) = definition::<ReplicationRule>();
    crd.pointer_mut(FORWARD).and_then(Json::as_object_mut).expect("a rule has the field").remove("default");
    (file, crd)
}

/// Formats a CRD as YAML, with a header comment that marks it as generated.
pub fn yaml(definition: &Json) -> String {
    let body = serde_saphyr::to_string(definition).expect("a definition has string keys");
    format!("# Written by `isthmus tools crds`; change src/rule/src/resource instead.\n{body}")
}

fn definition<K: CustomResourceExt>() -> (String, Json) {
    let mut crd = serde_json::to_value(K::crd()).expect("a definition is JSON");
    without_nullable(&mut crd["spec"]["versions"]);
    // Without this default, kstatus calls a resource current that no controller has seen.
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["status"]["default"] =
        serde_json::json!({"observedGeneration": -1});
    let plural = crd["spec"]["names"]["plural"].as_str().expect("the derive names it").to_string();
    (format!("{plural}.yaml"), crd)
}

/// Removes `nullable` throughout a schema, so that an optional field can only be omitted. The derive would also allow
/// null, which the API server would then store.
fn without_nullable(json: &mut Json) {
    match json {
        Json::Object(map) => {
            if map.get("nullable") == Some(&Json::Bool(true)) {
                map.remove("nullable");
            }
            map.values_mut().for_each(without_nullable);
        }
        Json::Array(items) => items.iter_mut().for_each(without_nullable),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_field_says_what_it_is_for() {
        for (file, crd) in crds() {
            let mut silent = Vec::new();
            let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
            for part in ["spec", "status"] {
                collect_silent(&schema[part], part, &mut silent);
            }
            assert!(silent.is_empty(), "{file}: no description of {silent:?}");
        }
    }

    fn collect_silent(schema: &Json, path: &str, silent: &mut Vec<String>) {
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}.{name}");
            // Conditions are a type of Kubernetes, which describes their fields.
            if property["description"].as_str().is_none_or(str::is_empty) {
                silent.push(path.clone());
            }
            if name != "conditions" {
                collect_silent(property, &path, silent);
                collect_silent(&property["items"], &path, silent);
            }
        }
    }

    #[test]
    fn what_is_written_reads_back_the_same() {
        for (file, crd) in crds() {
            let read: Json = serde_saphyr::from_str(&yaml(&crd)).unwrap_or_else(|e| panic!("{file}: {e}"));
            assert_eq!(read, crd, "{file}");
        }
    }

    #[test]
    fn people_see_lag_aged_by_the_server_backlog_and_reason() {
        let (_, rule) = crds().into_iter().find(|(file, _)| file == "replicationrules.yaml").expect("it is there");
        let columns = rule["spec"]["versions"][0]["additionalPrinterColumns"].as_array().expect("columns").clone();
        let column = |name: &str| columns.iter().find(|c| c["name"] == name).unwrap_or_else(|| panic!("no {name}"));
        // kubectl shows a date column as its age, which grows without a write to the status.
        assert_eq!(
            (&column("Lag")["type"], &column("Lag")["jsonPath"]),
            (&"date".into(), &".status.oldestPendingTime".into())
        );
        column("Backlog");
        column("Reason");
        assert!(columns.iter().all(|c| !c["jsonPath"].as_str().unwrap().contains("[0]")), "by type, never by index");
    }
}
