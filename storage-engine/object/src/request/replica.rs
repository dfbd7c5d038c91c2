//! Stores the versions that other stores replicate to this one.
pub(crate) mod apply;
mod null;
pub(crate) mod pieces;
mod repair;

use super::read::Reader;
use super::writer::VersionWriter;
use crate::metadata::bucket::Buckets;
use crate::metadata::damage::DamageList;
use crate::metadata::encryption::Encryptor;
use crate::metadata::leftovers::Leftovers;
use crate::metadata::packed::Packs;
use crate::metadata::system::SystemObjects;
use crate::pool::Sets;
use pieces::EarlySpace;
use std::sync::Arc;
use tokio::sync::RwLock;

/// Stores the versions and data that other sites send.
pub struct Replicas {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) encryptor: Arc<Encryptor>,
    pub(crate) packs: Arc<Packs>,
    pub(crate) damage: Arc<DamageList>,
    pub(crate) leftovers: Arc<Leftovers>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) writer: Arc<VersionWriter>,
    pub(crate) early_space: EarlySpace,
    /// Held shared from the assembly of transfer chunks until a record references their blobs, and exclusively by an erasure.
    pub(crate) assemblies: RwLock<()>,
}
