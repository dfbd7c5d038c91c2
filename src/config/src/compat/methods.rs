//! Hidden methods that were released. The product uses the functions that they call.
use crate::install::keys::Keys;
use crate::install::manifests::Files;
use crate::install::{ClusterSite, site_documents, site_tree};
use crate::setup::node::{NewNode, NodeOptions, node_configuration, write_node};
use crate::{Role, guess_role};
use serde_json::Value as Json;

#[deprecated(note = "internal to isthmus")]
impl ClusterSite {
    pub fn documents_with(&self, keys: &Keys, further: &[&str]) -> anyhow::Result<Vec<Json>> {
        site_documents(self, keys, further)
    }

    pub fn tree_with(&self, further: &[&str]) -> Files {
        site_tree(self, further)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Role {
    pub fn guess(text: &str) -> Role {
        guess_role(text)
    }
}

#[deprecated(note = "internal to isthmus")]
impl NewNode<'_> {
    pub fn configuration_in(&self, zone: Option<&str>) -> anyhow::Result<String> {
        node_configuration(self, zone)
    }

    pub fn write_with(&self, options: NodeOptions<'_>) -> anyhow::Result<()> {
        write_node(self, options)
    }
}
