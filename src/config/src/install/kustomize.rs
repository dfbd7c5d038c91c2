//! A minimal implementation of kustomize, so that `isthmus install` does not need kubectl.
//!
//! It supports only the fields that `manifests/` uses and rejects all others. `tests/manifests/install.rs` compares its
//! output with that of `kubectl kustomize`.
use super::manifests::Files;
use anyhow::{Context, anyhow, bail, ensure};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Kustomization {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    namespace: Option<String>,
    resources: Vec<String>,
    components: Vec<String>,
    config_map_generator: Vec<Generator>,
    generator_options: GeneratorOptions,
    patches: Vec<Patch>,
    labels: Vec<Label>,
    images: Vec<Image>,
}

/// An entry of `configMapGenerator`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Generator {
    name: String,
    files: Vec<String>,
    #[serde(default)]
    behavior: Behavior,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Behavior {
    #[default]
    Create,
    Replace,
    Merge,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct GeneratorOptions {
    disable_name_suffix_hash: bool,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Patch {
    target: Target,
    /// A JSON Patch (RFC 6902), as YAML.
    patch: String,
    /// `allowKindChange`, which is always allowed here.
    #[serde(rename = "options")]
    _options: Option<Json>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Target {
    group: Option<String>,
    kind: Option<String>,
    name: Option<String>,
}

impl Target {
    fn matches(&self, json: &Json) -> bool {
        self.group.as_ref().is_none_or(|group| text(&json["apiVersion"]).starts_with(&format!("{group}/")))
            && self.kind.as_ref().is_none_or(|kind| json["kind"] == **kind)
            && self.name.as_ref().is_none_or(|name| json["metadata"]["name"] == **name)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Label {
    pairs: BTreeMap<String, String>,
    include_selectors: bool,
    include_templates: bool,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Image {
    name: String,
    new_name: String,
    new_tag: Option<String>,
    digest: Option<String>,
}

#[derive(Deserialize)]
struct Operation {
    op: String,
    path: String,
    #[serde(default)]
    value: Json,
}

/// A Kubernetes object, and whether its name gets a content hash as a suffix.
struct Object {
    json: Json,
    is_hashed: bool,
}

/// Renders the kustomization in a directory.
///
/// # Errors
/// A file is missing, invalid or uses an unsupported feature.
pub fn render(files: &Files, directory: &str) -> anyhow::Result<Vec<Json>> {
    let mut all = Vec::new();
    accumulate(files, directory, &mut all)?;
    let mut names = BTreeMap::new();
    for object in all.iter_mut().filter(|object| object.is_hashed) {
        let name = text(&object.json["metadata"]["name"]);
        let hashed = format!("{name}-{}", hash(&object.json["data"]));
        object.json["metadata"]["name"] = json!(hashed);
        names.insert(name, hashed);
    }
    let mut all: Vec<Json> = all.into_iter().map(|object| object.json).collect();
    all.iter_mut().for_each(|json| rename_config_maps(json, &names));
    Ok(all)
}

/// Parses YAML as Kubernetes tools do, where a number with a leading 0 is octal.
pub fn parse<T: serde::de::DeserializeOwned>(text: &str) -> anyhow::Result<Vec<T>> {
    let options = serde_saphyr::options! { legacy_octal_numbers: true };
    Ok(serde_saphyr::from_multiple_with_options(text, options)?)
}

fn accumulate(files: &Files, directory: &str, all: &mut Vec<Object>) -> anyhow::Result<()> {
    let place = join(directory, "kustomization.yaml");
    let read = |path: &str| files.get(path).with_context(|| format!("{place}: file {path} not found"));
    let wrong = |why: anyhow::Error| anyhow!("{place}: {why}");
    let mut one: Vec<Kustomization> = parse(read(&place)?).map_err(wrong)?;
    let kustomization = one.pop().with_context(|| format!("{place}: the file is empty"))?;

    for resource in &kustomization.resources {
        let path = join(directory, resource);
        match files.get(&path) {
            Some(text) => {
                let documents = parse::<Json>(text).map_err(|e| anyhow!("{path}: {e}"))?;
                all.extend(documents.into_iter().map(|json| Object { json, is_hashed: false }));
            }
            None => {
                let mut below = Vec::new();
                accumulate(files, &path, &mut below)?;
                all.append(&mut below);
            }
        }
    }
    for generator in &kustomization.config_map_generator {
        generate(generator, &kustomization.generator_options, all, |file| {
            read(&join(directory, file)).map(|text| text.to_string())
        })?;
    }
    // Components see what was generated, and patches see what components made.
    for component in &kustomization.components {
        accumulate(files, &join(directory, component), all)?;
    }
    for Patch { target, patch, .. } in &kustomization.patches {
        let operations: Vec<Vec<Operation>> = parse(patch).map_err(wrong)?;
        let mut meant = all.iter_mut().filter(|object| target.matches(&object.json)).peekable();
        ensure!(meant.peek().is_some(), "{place}: no object matches the patch for {target:?}");
        for object in meant {
            for operation in operations.iter().flatten() {
                apply(&mut object.json, operation).map_err(wrong)?;
            }
        }
    }
    for object in all {
        let json = &mut object.json;
        if let Some(namespace) = &kustomization.namespace {
            set_namespace(json, namespace);
        }
        for label in &kustomization.labels {
            ensure!(!label.include_selectors, "{place}: labels in selectors are not supported");
            add_labels(json, label);
        }
        for image in &kustomization.images {
            name_image(json, image);
        }
    }
    Ok(())
}

fn text(json: &Json) -> String {
    json.as_str().unwrap_or_default().into()
}

/// Joins a relative path to a directory and resolves `..`.
fn join(directory: &str, path: &str) -> String {
    let mut parts: Vec<&str> = directory.split('/').filter(|part| !part.is_empty()).collect();
    for part in path.split('/') {
        match part {
            ".." => drop(parts.pop()),
            "." | "" => {}
            part => parts.push(part),
        }
    }
    parts.join("/")
}

fn generate(
    generator: &Generator,
    options: &GeneratorOptions,
    all: &mut Vec<Object>,
    read: impl Fn(&str) -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    let mut data = Map::new();
    for file in &generator.files {
        let key = file.rsplit('/').next().unwrap_or(file);
        data.insert(key.into(), read(file)?.into());
    }
    let before = all.iter_mut().find(|o| o.json["kind"] == "ConfigMap" && o.json["metadata"]["name"] == generator.name);
    match (generator.behavior, before) {
        (Behavior::Create, None) => {
            let mut metadata = json!({"name": generator.name});
            for (field, pairs) in [("labels", &options.labels), ("annotations", &options.annotations)] {
                if !pairs.is_empty() {
                    metadata[field] = json!(pairs);
                }
            }
            let json = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
            all.push(Object { json, is_hashed: !options.disable_name_suffix_hash });
        }
        (Behavior::Replace, Some(object)) => object.json["data"] = data.into(),
        (Behavior::Merge, Some(object)) => {
            object.json["data"].as_object_mut().expect("it was made here").append(&mut data);
        }
        (Behavior::Create, Some(_)) => bail!("ConfigMap {} already exists", generator.name),
        (_, None) => bail!("cannot merge or replace ConfigMap {}: not found", generator.name),
    }
    Ok(())
}

/// Applies one JSON Patch operation: add, replace or remove.
fn apply(json: &mut Json, operation: &Operation) -> anyhow::Result<()> {
    let Operation { op, path, value } = operation;
    let (parent, key) = path.rsplit_once('/').with_context(|| format!("invalid patch path {path}"))?;
    let key = key.replace("~1", "/").replace("~0", "~");
    let nothing = || anyhow!("cannot {op} {path}: path not found");
    let parent = json.pointer_mut(parent).ok_or_else(nothing)?;
    match (op.as_str(), parent) {
        ("add" | "replace", Json::Object(map)) if op == "add" || map.contains_key(&key) => {
            map.insert(key, value.clone());
        }
        ("remove", Json::Object(map)) => drop(map.remove(&key).ok_or_else(nothing)?),
        ("add", Json::Array(list)) if key == "-" => list.push(value.clone()),
        ("add", Json::Array(list)) => {
            let at = key.parse::<usize>().ok().filter(|at| *at <= list.len()).ok_or_else(nothing)?;
            list.insert(at, value.clone());
        }
        ("replace", Json::Array(list)) => {
            *key.parse().ok().and_then(|at: usize| list.get_mut(at)).ok_or_else(nothing)? = value.clone();
        }
        ("remove", Json::Array(list)) => {
            let at = key.parse::<usize>().ok().filter(|at| *at < list.len()).ok_or_else(nothing)?;
            list.remove(at);
        }
        ("add" | "replace" | "remove", _) => return Err(nothing()),
        _ => bail!("patch operation {op} is not supported"),
    }
    Ok(())
}

/// Puts an object into a namespace, unless it belongs to the whole cluster.
fn set_namespace(json: &mut Json, namespace: &str) {
    if json["kind"] == "Namespace" {
        json["metadata"]["name"] = json!(namespace);
        return;
    }
    let kind = text(&json["kind"]);
    if !kind.starts_with("ClusterRole") && !kind.starts_with("ValidatingAdmissionPolicy") {
        json["metadata"]["namespace"] = json!(namespace);
    }
    if kind.ends_with("RoleBinding") {
        let subjects = json["subjects"].as_array_mut().into_iter().flatten();
        subjects.for_each(|subject| subject["namespace"] = json!(namespace));
    }
}

fn add_labels(json: &mut Json, label: &Label) {
    let add = |object: &mut Json| {
        for (name, value) in &label.pairs {
            object["metadata"]["labels"][name] = json!(value);
        }
    };
    add(json);
    if label.include_templates && json["spec"]["template"].is_object() {
        add(&mut json["spec"]["template"]);
        json["spec"]["volumeClaimTemplates"].as_array_mut().into_iter().flatten().for_each(add);
    }
}

fn name_image(json: &mut Json, image: &Image) {
    let containers = json.pointer_mut("/spec/template/spec/containers").and_then(Json::as_array_mut);
    for container in containers.into_iter().flatten().filter(|c| c["image"] == *image.name) {
        let tag = image.new_tag.iter().map(|tag| format!(":{tag}"));
        let digest = image.digest.iter().map(|digest| format!("@{digest}"));
        container["image"] = json!(image.new_name.clone() + &tag.chain(digest).collect::<String>());
    }
}

/// The content hash that is appended to a ConfigMap's name, so that pods restart when it changes.
///
/// # Source
/// kustomize, `api/hasher/hasher.go`.
fn hash(data: &Json) -> String {
    // Match Go's JSON encoding: sorted keys, and `<`, `>` and `&` escaped. kustomize always hashes an empty name.
    let data: BTreeMap<&String, &Json> = data.as_object().into_iter().flatten().collect();
    let text = format!(r#"{{"data":{},"kind":"ConfigMap","name":""}}"#, json!(data));
    let text = text.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let digest = hex::encode(Sha256::digest(text.as_bytes()));
    let letter = |c| match c {
        '0' => 'g',
        '1' => 'h',
        '3' => 'k',
        'a' => 'm',
        'e' => 't',
        c => c,
    };
    digest.chars().take(10).map(letter).collect()
}

/// Gives ConfigMaps their final names wherever pods name them.
fn rename_config_maps(json: &mut Json, names: &BTreeMap<String, String>) {
    match json {
        Json::Object(map) => {
            if let Some(name) = map.get_mut("configMap").and_then(|volume| volume.get_mut("name"))
                && let Some(new) = names.get(&text(name))
            {
                *name = json!(new);
            }
            map.values_mut().for_each(|child| rename_config_maps(child, names));
        }
        Json::Array(list) => list.iter_mut().for_each(|child| rename_config_maps(child, names)),
        _ => {}
    }
}
