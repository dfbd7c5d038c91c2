//! Decides which object keys can become paths. Anyone who may write to a bucket chooses its keys. Pure.

/// Splits the part of a key below its folder into names that cannot leave a directory.
pub(super) fn names(relative: &str) -> Result<Vec<&str>, String> {
    relative.split('/').map(check_path_segment).collect()
}

/// Returns the last name of a key.
pub(in crate::object) fn file_name(key: &str) -> Result<&str, String> {
    check_path_segment(key.rsplit('/').next().unwrap_or_default())
}

fn check_path_segment(name: &str) -> Result<&str, String> {
    match name {
        "" => Err("the key has an empty name before or after a slash, so it is not a valid path".into()),
        "." | ".." => Err(format!("the key has the name {name:?}, which is not safe in a path")),
        _ if name.contains('\0') => Err("the key has a NUL character, so it is not a valid path".into()),
        _ => Ok(name),
    }
}

/// Finds the keys of a sorted listing that are also folders, such as `a` beside `a/b`. Other keys, such as `a.txt`, sort
/// between those two, so each key is held until the listing has passed its folder.
pub(super) struct Shadows<T> {
    /// Each of these keys is a prefix of the next, so there are no more than a key has bytes.
    held: Vec<(String, T)>,
}

/// A key whose folder the listing has reached or passed.
pub(super) struct Checked<T> {
    pub key: String,
    pub value: T,
    pub is_also_folder: bool,
}

impl<T> Shadows<T> {
    pub fn new() -> Self {
        Shadows { held: Vec::new() }
    }

    /// Takes the next key, and returns the earlier ones that it decides.
    pub fn add(&mut self, next: String, value: T) -> Vec<Checked<T>> {
        let following = |key: &str| next.strip_prefix(key).and_then(|rest| rest.bytes().next());
        let mut decided = Vec::new();
        while let Some((key, value)) =
            self.held.pop_if(|(key, _)| key.ends_with('/') || following(key).is_none_or(|byte| byte >= b'/'))
        {
            let is_also_folder = !key.ends_with('/') && following(&key) == Some(b'/');
            decided.push(Checked { key, value, is_also_folder });
        }
        self.held.push((next, value));
        decided
    }

    /// Returns the remaining keys at the end of the listing.
    pub fn finish(&mut self) -> Vec<Checked<T>> {
        self.held.drain(..).map(|(key, value)| Checked { key, value, is_also_folder: false }).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;
    use std::path::{Component, PathBuf};

    proptest! {
        #[test]
        fn an_accepted_key_is_a_path_below_the_directory(key in "[a./\0]{0,8}") {
            if let Ok(names) = names(&key) {
                let path = PathBuf::from_iter(names);
                prop_assert!(path.components().all(|it| matches!(it, Component::Normal(_))));
                prop_assert_eq!(path.to_str(), Some(key.as_str()));
            }
        }

        #[test]
        fn exactly_the_keys_that_are_also_folders_are_found(keys in prop::collection::btree_set("[a./-]{1,4}", 0..40)) {
            let mut shadows = Shadows::new();
            let mut all = Vec::from_iter(keys.iter().flat_map(|key| shadows.add(key.clone(), ())));
            all.extend(shadows.finish());
            prop_assert_eq!(all.len(), keys.len());

            let is_folder = |key: &str| !key.ends_with('/') && keys.iter().any(|it| it.starts_with(&format!("{key}/")));
            let expected = BTreeMap::from_iter(keys.iter().map(|key| (key.clone(), is_folder(key))));
            prop_assert_eq!(BTreeMap::from_iter(all.into_iter().map(|it| (it.key, it.is_also_folder))), expected);
        }
    }
}
