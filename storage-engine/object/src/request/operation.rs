//! The writes that clients perform on objects, one per file.
pub mod delete;
mod entries;
mod lock;
pub(crate) mod multipart;
pub(crate) mod put;
mod tag;
mod visibility;

use super::coordination::Coordinator;
use super::read::Reader;
use super::uploads::Uploads;
use super::writer::VersionWriter;
use crate::metadata::bucket::Buckets;
use crate::metadata::encryption::Encryptor;
use crate::metadata::leftovers::Leftovers;
use crate::metadata::quotas::Quotas;
use crate::metadata::system::SystemObjects;
use crate::pool::Sets;
use std::sync::Arc;

/// Executes the writes of clients.
pub struct Operations {
    pub(crate) sets: Arc<Sets>,
    pub(crate) system: Arc<SystemObjects>,
    pub(crate) buckets: Arc<Buckets>,
    pub(crate) encryptor: Arc<Encryptor>,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) leftovers: Arc<Leftovers>,
    pub(crate) reader: Arc<Reader>,
    pub(crate) writer: Arc<VersionWriter>,
    pub(crate) coordinator: Arc<Coordinator>,
    pub(crate) uploads: Arc<Uploads>,
}
