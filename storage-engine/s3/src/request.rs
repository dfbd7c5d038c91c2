//! Reads and validates the parts of an S3 request that many operations share: options, bodies and checksums.
pub(super) mod body;
pub(super) mod checksum;
pub(super) mod detour;
pub(super) mod document;
pub(super) mod lenient;
#[cfg(test)]
mod malformed;
pub(super) mod options;
pub(super) mod text;
pub(super) mod withheld;
