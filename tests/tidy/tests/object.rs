//! Checks the structure of the engine's object layer.
use crate::imports::{Imports, Module, assert_layers, grouped, imports, in_forbidden_cycle, paths, sources};
use crate::sources::{assert_only_in, code_lines, read};

const DIRECTORY: &str = "storage-engine/object/src";
/// The modules of the object layer, from the lowest to the highest.
const LAYERS: [&str; 8] = ["body", "set", "pool", "metadata", "request", "background", "objects", "admin"];

/// Returns the imports of each file. A name that `lib.rs` re-exports counts as an import of the file that it comes from.
fn object_imports() -> Imports {
    let root = read(&format!("{DIRECTORY}/lib.rs"));
    let exports = paths(&code_lines(&root).collect::<Vec<_>>().join("\n").replace("super::", ""));
    let mut sources = sources(DIRECTORY);
    for (file, code) in &mut sources {
        for path in paths(code) {
            let relative = vec!["super".to_owned(); file.len()];
            let inside = path.strip_prefix(&["crate".to_owned()]).or(path.strip_prefix(&relative[..]));
            let Some(name) = inside.and_then(|inside| inside.iter().find(|name| *name != "pools")) else { continue };
            for export in exports.iter().filter(|export| export.last() == Some(name)) {
                *code += &format!("\ncrate::{};", export.join("::"));
            }
        }
    }
    imports(&sources)
}

#[test]
fn each_layer_uses_only_the_layers_below_it() {
    assert_layers(&object_imports(), &LAYERS);
}

#[test]
fn the_services_of_a_layer_form_no_cycle() {
    // The files of `set` and of `pool` implement one type each, and those of `set` also the services that refer to it.
    let services = grouped(&object_imports(), |file| if ["set", "pool"].contains(&file[0].as_str()) { 1 } else { 2 });
    assert_eq!(in_forbidden_cycle(&services), Vec::<String>::new());
}

#[test]
fn an_import_through_a_re_export_is_found() {
    let module = |path: &str| path.split('/').map(String::from).collect::<Module>();
    assert!(object_imports()[&module("objects/tasks")].contains(&module("background/tiers")));
}

#[test]
fn only_the_top_layers_add_methods_to_objects() {
    let allowed = ["storage-engine/object/src/objects", "storage-engine/object/src/admin.rs"];
    assert_only_in(&[DIRECTORY], "impl Objects", &allowed);
}
