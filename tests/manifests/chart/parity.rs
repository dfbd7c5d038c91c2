//! Tests that the chart and `isthmus install` render the same objects. The functions here list the intended differences.
use super::{parse, render};
use crate::manifests::install::choices;
use isthmus_config::install::{ClusterSite, Component};
use isthmus_rule::resource::crd;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

/// Returns the chart's values for the options of `isthmus install`.
fn values(site: &ClusterSite) -> String {
    let has = |component| site.components.contains(&component);
    let image = match (site.image.split_once('@'), site.image.rsplit_once(':')) {
        (Some((repository, digest)), _) => json!({"repository": repository, "digest": digest}),
        (_, Some((repository, tag))) if !tag.contains('/') => json!({"repository": repository, "tag": tag}),
        _ => json!({"repository": site.image, "tag": "latest"}),
    };
    let journal = if has(Component::Ha) && !has(Component::Postgres) { "isthmus-journal" } else { "" };
    let values = json!({
        "site": site.site,
        "image": image,
        "buckets": site.buckets.iter().map(|name| json!({"name": name})).collect::<Json>(),
        "nodes": site.layout().nodes(),
        "drives": {
            "count": site.layout().drives(),
            "size": site.drive_size,
            "storageClass": site.storage_class.as_deref().unwrap_or_default(),
        },
        "store": {"config": site.layout().parity().map_or(json!({}), |parity| json!({"parity": parity}))},
        "peers": site.address.as_ref().map_or(json!({}), |(host, port)| json!({"host": host, "port": port})),
        "ha": {"enabled": has(Component::Ha), "existingSecret": journal, "cloudNativePG": {"enabled": has(Component::Postgres)}},
        "certManager": {"enabled": has(Component::CertManager)},
        "monitoring": {"enabled": has(Component::Monitoring)},
        "openshift": has(Component::OpenShift),
    });
    values.to_string()
}

/// Whether both installers render an object. The chart has hooks, and does not own its namespace.
fn is_shared(object: &Json) -> bool {
    let metadata = &object["metadata"];
    object["kind"] != "Namespace"
        && metadata["name"] != "default-deny"
        && metadata["annotations"]["helm.sh/hook"].is_null()
}

/// Whether a field may differ between the installers.
fn is_ignored(path: &str, value: &Json) -> bool {
    let only_for_helm = ["helm.sh/resource-policy", "argocd.argoproj.io/sync-options", "checksum/config"];
    // The chart puts this label on more objects and selectors, because other applications may share its namespace.
    let is_name_label = path.ends_with("app.kubernetes.io/name")
        && !path.contains("emplate/metadata")
        && !path.contains("volumeClaimTemplates");
    let is_default = path.ends_with("/spec/type") && value == "ClusterIP";
    is_name_label || is_default || only_for_helm.iter().any(|key| path.ends_with(key))
}

/// Removes the chart's prefix and kustomize's hash from the name of a configuration's ConfigMap.
fn plain_name(name: &str) -> &str {
    let bare = name.trim_start_matches("isthmus-");
    ["store-config", "replicator-config"].into_iter().find(|config| bare.starts_with(config)).unwrap_or(name)
}

fn add_fields(path: String, value: &Json, fields: &mut BTreeMap<String, Json>) {
    let value = match value {
        Json::Object(map) => {
            return map.iter().for_each(|(key, value)| add_fields(format!("{path}/{key}"), value, fields));
        }
        Json::Array(items) => {
            return (0..).zip(items).for_each(|(at, value)| add_fields(format!("{path}/{at}"), value, fields));
        }
        Json::String(text) if path.ends_with(".yaml") => {
            return add_fields(path, &parse(text, "a ConfigMap")[0], fields);
        }
        Json::String(text) => json!(plain_name(text.trim_end())),
        Json::Number(number) => json!(number.as_f64()),
        other => other.clone(),
    };
    if !is_ignored(&path, &value) {
        fields.insert(path, value);
    }
}

/// Returns every scalar field of the objects by its path.
fn fields(objects: Vec<Json>) -> BTreeMap<String, Json> {
    let mut fields = BTreeMap::new();
    for mut object in objects.into_iter().filter(is_shared) {
        let mut name = plain_name(object["metadata"]["name"].as_str().expect("a name")).to_owned();
        if object["kind"] == "NetworkPolicy" {
            name = name.trim_start_matches("isthmus-").into();
            object["metadata"]["name"] = json!(name);
        }
        if name == "dns" {
            // The manifests keep a narrower rule for overlays, which the rule without destinations includes.
            object["spec"]["egress"].as_array_mut().expect("rules").retain(|rule| rule["to"].is_null());
        }
        add_fields(format!("{}/{name}", object["kind"].as_str().expect("a kind")), &object, &mut fields);
    }
    fields
}

#[test]
#[ignore = "needs Helm"]
fn the_chart_and_isthmus_install_render_the_same_objects() {
    for site in choices() {
        let definitions = crd::crds().into_iter().map(|(_, definition)| definition);
        let install = fields(definitions.chain(site.rendered(&[]).expect("render the manifests")).collect());
        let chart = fields(render("isthmus", &[&values(&site)]));
        let paths = install.keys().chain(chart.keys().filter(|path| !install.contains_key(*path)));
        let differences: Vec<String> = paths
            .filter(|path| install.get(*path) != chart.get(*path))
            .map(|path| format!("{path}: install has {:?}, the chart has {:?}", install.get(path), chart.get(path)))
            .collect();
        assert!(differences.is_empty(), "{site:?}\n{}", differences.join("\n"));
    }
}
