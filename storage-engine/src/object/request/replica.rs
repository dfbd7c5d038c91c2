//! Stores the versions that other stores replicate to this one.
pub(crate) mod apply;
mod null;
pub(crate) mod pieces;
mod restore;

use super::read::Reader;
use super::writer::VersionWriter;
use crate::object::metadata::bucket::Buckets;
use crate::object::metadata::damage::DamageList;
use crate::object::metadata::encryption::Encryptor;
use crate::object::metadata::leftovers::Leftovers;
use crate::object::metadata::packed::Packs;
use crate::object::metadata::system::SystemObjects;
use crate::object::pool::Sets;
use std::sync::Arc;

/// Stores the versions and data that other sites send.
pub(crate) struct Replicas {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) encryptor: Arc<Encryptor>,
    pub(crate) packs: Arc<Packs>,
    pub(crate) damage: Arc<DamageList>,
    pub(crate) leftovers: Arc<Leftovers>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) writer: Arc<VersionWriter>,
}
