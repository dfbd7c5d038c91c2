//! The S3 operations on objects, with the bucket defaults for their tags, ACLs, locks and encryption.
pub(super) mod acl;
pub(super) mod encryption;
pub(super) mod html_form;
pub(super) mod list;
pub(super) mod lock;
pub(super) mod multipart;
pub(super) mod read;
pub(super) mod restore;
pub(super) mod storage_class;
pub(super) mod tag;
pub(super) mod write;
