//! The node token, which holds everything that a machine needs to become a node of a site, including its secrets.
//!
//! After the prefix comes base64 of: the length of the CA key in one byte, the key, the other fields as JSON, and a checksum.
use anyhow::{Context, bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::path::{Component, Path};
use storage_cluster::{LayoutError, Member, PoolSettings, Topology};
use storage_core::text_file;

/// The prefix of every node token.
pub const PREFIX: &str = "isthmus-node1-";
/// The length of the trailing checksum, which detects a truncated token.
const CHECKSUM_BYTES: usize = 4;

/// The contents of a node token.
#[derive(Default, Serialize, Deserialize)]
pub struct NodeToken {
    /// The key of the nodes' CA, as PKCS #8. It also tells one site's tokens from another's.
    #[serde(skip)]
    pub ca_key: Vec<u8>,
    /// The site ID.
    pub site: String,
    /// The nodes of pool 1.
    pub members: Vec<Member>,
    #[serde(rename = "drives")]
    pub drives_per_node: usize,
    /// The other pools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pools: Vec<PoolSettings>,
    /// The `store` section of the configuration, without the drives and the listen address.
    pub settings: Map<String, Json>,
    /// The files in the site's directory that the settings name, by relative path.
    pub files: BTreeMap<String, String>,
    /// The ID of the store, once its drives are formatted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<String>,
    /// Whether each node must bring its drives from the machine that is being converted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub converts: bool,
}

impl NodeToken {
    /// Returns the nodes of all pools, beginning with those of pool 1.
    pub fn all_members(&self) -> Vec<Member> {
        let mut all = self.members.clone();
        for pool in &self.pools {
            // Pools may share their nodes.
            if !pool.members.iter().all(|member| all.contains(member)) {
                all.extend(pool.members.iter().cloned());
            }
        }
        all
    }

    /// Returns where the drives of each pool belong.
    ///
    /// # Errors
    /// A member list or a layout is invalid.
    pub fn topology(&self) -> Result<Topology, LayoutError> {
        Topology::new(&self.members, self.drives_per_node, None, &self.pools)
    }

    /// Takes the shared settings from the `store` section of a configuration in `dir`, and reads the files that they name.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn with_settings(mut self, dir: &Path, store: &Json) -> anyhow::Result<NodeToken> {
        self.settings = store.as_object().cloned().unwrap_or_default();
        self.settings.retain(|key, _| !["drives", "pools", "s3_listen"].contains(&key.as_str()));
        let mut paths = self.named_files();
        // The store does not need the CA of its S3 certificate, but clients look for it there.
        let ca = store["s3_tls_dir"].as_str().map(|tls| format!("{tls}/ca.crt"));
        paths.extend(ca.filter(|ca| dir.join(ca).exists()));
        for path in paths.into_iter().filter(|path| is_inside(path)) {
            let file = dir.join(&path);
            let text = text_file::load(&file)?;
            self.files.insert(path, text);
        }
        Ok(self)
    }

    /// Returns the paths of all files that the settings name.
    pub fn named_files(&self) -> Vec<String> {
        self.settings.iter().flat_map(|(key, value)| named_files(key, value)).collect()
    }

    /// Encodes the token as the text that operators copy.
    ///
    /// # Errors
    /// The CA key is not of the kind that isthmus generates.
    pub fn text(&self) -> anyhow::Result<String> {
        let mut bytes = vec![u8::try_from(self.ca_key.len()).context("the CA key is too long for a node token")?];
        bytes.extend_from_slice(&self.ca_key);
        bytes.extend(serde_json::to_vec(self)?);
        let checksum = Sha256::digest(&bytes);
        bytes.extend_from_slice(&checksum[..CHECKSUM_BYTES]);
        Ok(format!("{PREFIX}{}", BASE64.encode(bytes)))
    }

    /// Parses a token, even if it was wrapped over lines, quoted, or copied with its command.
    ///
    /// # Errors
    /// The text is not a node token, is damaged, or comes from an incompatible release. The message never quotes it.
    pub fn read(text: &str) -> anyhow::Result<NodeToken> {
        let text = text.split_once(" isthmus ").map_or(text, |(token, _)| token);
        let plain: String = text.chars().filter(|c| c.is_ascii_graphic() && !"'\"`\\".contains(*c)).collect();
        let Some((_, coded)) = plain.split_once(PREFIX) else {
            ensure!(
                !plain.contains("isthmus1-"),
                "this is a join token, which connects two sites with `isthmus peer join`; a node token starts with {PREFIX}"
            );
            bail!("invalid node token: expected text that starts with {PREFIX}");
        };
        let cut =
            "the node token is cut off or altered; run `isthmus serve DIR --print-token` on a node and copy all of it";
        let bytes = BASE64.decode(coded).ok().context(cut)?;
        let (content, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>().context(cut)?;
        ensure!(Sha256::digest(content)[..CHECKSUM_BYTES] == checksum[..], cut);
        let parts = content.split_first().and_then(|(length, rest)| rest.split_at_checked(usize::from(*length)));
        let (key, fields) = parts.context(cut)?;
        let token = serde_json::from_slice::<NodeToken>(fields).ok();
        let token = token.context("the node token comes from an incompatible release; use one release on all nodes")?;
        token.topology().context("invalid node token")?;
        ensure!(token.files.keys().all(|path| is_inside(path)), "invalid node token: a file is outside the directory");
        Ok(NodeToken { ca_key: key.to_vec(), ..token })
    }
}

/// Returns the files that a key of the `store` section names, at any depth.
pub fn named_files(key: &str, value: &Json) -> Vec<String> {
    match value {
        Json::String(dir) if key == "s3_tls_dir" => vec![format!("{dir}/tls.crt"), format!("{dir}/tls.key")],
        Json::String(path) if key.ends_with("_file") || (key == "keys" && !path.contains("://")) => vec![path.clone()],
        Json::Array(items) => items.iter().flat_map(|item| named_files(key, item)).collect(),
        Json::Object(map) if key != "document" => map.iter().flat_map(|(key, value)| named_files(key, value)).collect(),
        _ => Vec::new(),
    }
}

/// Whether a path is relative and stays inside its directory.
fn is_inside(path: &str) -> bool {
    Path::new(path).components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}
