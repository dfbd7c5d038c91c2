//! Writes and removes a resource of any kind as a file of its own.
use super::{Folder, PATCHED, Place, write};
use crate::setup::resources::documents::free_name;
use crate::setup::resources::stored::{manifest, to_yaml};
use anyhow::{Context, bail};
use isthmus_rule::paths::shown;
use serde_json::Value as Json;
use storage_core::durable;

/// Creates a resource or replaces its spec, and returns its file.
pub(super) fn put(folder: &Folder, kind: &str, name: &str, spec: &Json) -> anyhow::Result<String> {
    let mut resource = manifest(kind, name, spec);
    let file = if let Some(place) = find(folder, kind, name)? {
        resource["metadata"] = place.node.to_json()["metadata"].take();
        place.file
    } else {
        let sites = folder.places_with(&["Site"])?;
        if let Some(namespace) = sites.iter().find_map(|place| place.node.get("metadata")?.text("namespace")) {
            resource["metadata"]["namespace"] = namespace.into();
        }
        folder.file(&free_name(&format!("{}-{name}", kind.to_lowercase()), |stem| folder.file(stem).exists()))
    };
    write(&file, &format!("{PATCHED}{}", to_yaml(&resource)))?;
    Ok(shown(&file))
}

/// Removes the file of a resource, and returns its name.
pub(super) fn remove(folder: &Folder, kind: &str, name: &str) -> anyhow::Result<String> {
    let file = find(folder, kind, name)?.with_context(|| folder.not_found(&format!("the {kind} {name}")))?.file;
    durable::remove_file(&file).with_context(|| format!("cannot remove {}", file.display()))?;
    Ok(shown(&file))
}

/// Finds a resource, and checks that it is alone in its file.
fn find(folder: &Folder, kind: &str, name: &str) -> anyhow::Result<Option<Place>> {
    let found = folder.find(kind, name)?;
    if let Some(Place { file, line, among: 2.., .. }) = &found {
        bail!("{}:{line}: the file has other resources; change {kind} {name} by hand", shown(file));
    }
    Ok(found)
}
