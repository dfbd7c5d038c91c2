//! The resources, certificates and other files that the nodes of a site share.
//!
//! They are rows in the journal, which is in the store. The primary writes them into a directory for its replicator (`active`).
//! Every node also has copies for operators, and passes their edits on (`copies`). `merge` decides which side wins.
pub mod active;
pub mod copies;
mod merge;
mod tree;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::io;

/// The file with the ID that distinguishes these files from those that the store had before it lost them.
const ID: &str = "id";
/// The replicator's configuration on the node that the files came from.
pub const SETTINGS: &str = "settings";

/// The site's files by relative path, such as `rules/site.yaml`.
pub type Files = BTreeMap<String, File>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct File {
    digest: String,
    base64: String,
    /// Whether this version comes from Git or a ConfigMap, which will also bring it to the other nodes that use one.
    is_managed: bool,
}

impl File {
    pub fn new(content: &[u8]) -> File {
        let digest = hex::encode(&Sha256::digest(content)[..16]);
        File { digest, base64: BASE64_STANDARD.encode(content), is_managed: false }
    }

    pub fn content(&self) -> io::Result<Vec<u8>> {
        BASE64_STANDARD.decode(&self.base64).map_err(io::Error::other)
    }
}

/// An edit that a node passes on. It applies only while the site's file has the expected digest.
#[derive(Debug, Serialize, Deserialize)]
pub struct Change {
    name: String,
    expected: Option<String>,
    /// The new file, or `None` to delete it.
    file: Option<File>,
}

fn digest_in(files: &Files, name: &str) -> Option<String> {
    files.get(name).map(|file| file.digest.clone())
}

#[cfg(test)]
mod tests;
