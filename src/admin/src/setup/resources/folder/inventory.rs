//! Lists the resources in a directory, and finds out who manages their files.
use super::managers::{self, Managers};
use super::{Folder, Place, name_of};
use crate::setup::resources::documents::RuleChange;
use crate::setup::resources::stored::{Inventory, RULE, StoredResource};
use isthmus_rule::kinds::is_declared;
use isthmus_rule::paths::shown;
use isthmus_rule::watch_directory::read_text;
use isthmus_support::document::Node;

/// Reads all resources, or `only` those of one kind.
pub(super) fn read(folder: &Folder, only: Option<&str>) -> anyhow::Result<Inventory> {
    let (mut managers, on_nodes) = (Managers::default(), managers::on_nodes(&folder.rules));
    let mut resources = Vec::new();
    for place in only.map_or_else(|| folder.places(), |kind| folder.places_with(&[kind]))? {
        let kind = place.node.text("kind").filter(|kind| is_declared(kind) && only.is_none_or(|only| only == *kind));
        let (Some(kind), Some(name)) = (kind, name_of(&place.node)) else { continue };
        // The file may have been removed since it was read.
        let Ok(file) = place.file.canonicalize() else { continue };
        let spec = place.node.get("spec").map(Node::to_json).unwrap_or_default();
        let manager = managers
            .of(&file)
            .or_else(|| Some(on_nodes.get(place.file.file_name()?.to_str()?)?))
            .or_else(|| (!is_generated(&place, kind, name, &spec)).then_some("hand"));
        let namespace = place.node.get("metadata").and_then(|it| it.text("namespace")).map(String::from);
        let place = format!("{}:{}", shown(&place.file), place.line);
        let managed_by = manager.map(String::from);
        resources.push(StoredResource { kind: kind.into(), name: name.into(), namespace, place, managed_by, spec });
    }
    let directory =
        folder.rules.canonicalize().map_err(|e| anyhow::anyhow!("cannot read {}: {e}", folder.rules.display()))?;
    Ok(Inventory {
        resources,
        managed_by: managers::volume_manager(&directory).map(String::from).or_else(|| on_nodes.get("").cloned()),
    })
}

/// Whether isthmus wrote a file. A rule must be unchanged, because it is rewritten or removed as a whole. A Site or Peer is
/// recognized by a comment of its template, because operators are expected to add settings, and a new grant keeps those.
pub(super) fn is_generated(place: &Place, kind: &str, name: &str, spec: &serde_json::Value) -> bool {
    if place.among > 1 || place.file.is_symlink() {
        return false;
    }
    let has = |comment: &str| read_text(&place.file).is_ok_and(|text| text.contains(comment));
    let is_named = |stem: &str| place.file.file_stem().is_some_and(|it| it == stem);
    let text = |pointer| spec.pointer(pointer).and_then(|value| value.as_str()).unwrap_or_default();
    match kind {
        "Site" => has("# where other sites reach this one"),
        "Peer" => has(&format!("# what {name} may write here")),
        "Migration" => is_named(&format!("migration-{name}")) && !has("#"),
        RULE if place.is_patched() => true,
        RULE => {
            let [site, bucket, peer] = ["/siteRef/name", "/bucket", "/destinations/0/peer"].map(text);
            let rule = RuleChange { existing: None, site, bucket, peer, active_active: false };
            is_named(name) && name.starts_with(&rule.free_name(|_| false)) && place.holds_only(name, &rule)
        }
        _ => place.is_patched(),
    }
}
