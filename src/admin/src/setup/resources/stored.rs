//! A site's resources as they are stored, with their managers, and their YAML without secrets. It performs no I/O.
use isthmus_report::resources::ResourceReport;
use isthmus_rule::resource::{API_VERSION, spec_schema};
use isthmus_support::document::{Node, schema};
use serde_json::{Value as Json, json};
use storage_core::redact::redact_url;

pub(in crate::setup) const RULE: &str = "ReplicationRule";

/// The resources in a directory or a Kubernetes namespace.
#[derive(Clone, Debug, Default)]
pub struct Inventory {
    pub resources: Vec<StoredResource>,
    /// The manager that replaces the whole directory, so that no resource can be added to it.
    pub managed_by: Option<String>,
}

impl Inventory {
    pub(in crate::setup) fn find(&self, kind: &str, name: &str) -> Option<&StoredResource> {
        self.resources.iter().find(|resource| resource.kind == kind && resource.name == name)
    }
}

/// One resource, which need not be valid.
#[derive(Clone, Debug, Default)]
pub struct StoredResource {
    pub kind: String,
    pub name: String,
    pub namespace: Option<String>,
    pub place: String,
    /// Who manages the resource, or `None` if isthmus wrote it and may change it.
    pub managed_by: Option<String>,
    pub spec: Json,
}

impl StoredResource {
    pub(in crate::setup) fn report(self) -> ResourceReport {
        let yaml = self.yaml();
        ResourceReport { kind: self.kind, name: self.name, place: self.place, managed_by: self.managed_by, yaml }
    }

    pub(in crate::setup) fn fits_schema(&self) -> bool {
        let spec = Node::from_json(&self.spec);
        spec_schema(&self.kind).is_some_and(|schema| schema::check(schema, &spec, "spec").is_empty())
    }

    /// Renders the resource. A valid spec only refers to secrets, but an invalid one could hold a misplaced key.
    pub(in crate::setup) fn yaml(&self) -> String {
        let mut metadata = json!({"name": self.name});
        if let Some(namespace) = &self.namespace {
            metadata["namespace"] = json!(namespace);
        }
        let head = to_yaml(&json!({"apiVersion": API_VERSION, "kind": self.kind, "metadata": metadata}));
        if !self.fits_schema() {
            return head + "# The spec is invalid and is not shown. Run `isthmus status` to see why.\n";
        }
        let mut spec = json!({"spec": self.spec});
        redact_urls("", &mut spec);
        head + &to_yaml(&spec)
    }
}

/// Returns the manifest of a new resource.
pub(in crate::setup) fn manifest(kind: &str, name: &str, spec: &Json) -> Json {
    json!({"apiVersion": API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec})
}

/// Returns the merge patch that turns `old` into `new`.
pub(in crate::setup) fn replacing(old: &Json, new: &Json) -> Json {
    let (Some(old), Some(new)) = (old.as_object(), new.as_object()) else { return new.clone() };
    let mut patch = new.clone();
    for (name, before) in old {
        patch.insert(name.clone(), new.get(name).map_or(Json::Null, |after| replacing(before, after)));
    }
    patch.into()
}

pub(in crate::setup) fn to_yaml(value: &Json) -> String {
    serde_saphyr::to_string(value).expect("every JSON value can be written as YAML")
}

/// Removes passwords and queries from the URLs in the value of a field.
fn redact_urls(field: &str, value: &mut Json) {
    match value {
        Json::Object(fields) => fields.iter_mut().for_each(|(name, value)| redact_urls(&name.to_lowercase(), value)),
        Json::Array(items) => items.iter_mut().for_each(|item| redact_urls(field, item)),
        Json::String(url) if field.ends_with("url") || field.ends_with("endpoint") => *url = redact_url(url),
        _ => {}
    }
}

/// Applies a JSON merge patch (RFC 7386), in which null removes a field.
pub(in crate::setup) fn merge(target: &mut Json, patch: &Json) {
    let Json::Object(changes) = patch else { return target.clone_from(patch) };
    let mut fields = target.as_object_mut().map(std::mem::take).unwrap_or_default();
    for (name, change) in changes {
        if change.is_null() {
            fields.remove(name);
        } else {
            merge(fields.entry(name).or_insert(Json::Null), change);
        }
    }
    *target = fields.into();
}

/// Adds an entry for a bucket to a Peer's `inbound` list, unless it has one.
pub(in crate::setup) fn add_grant(inbound: &mut Vec<Json>, bucket: &str) {
    if !inbound.iter().any(|entry| entry["bucket"] == bucket) {
        inbound.push(json!({"bucket": bucket}));
    }
}
