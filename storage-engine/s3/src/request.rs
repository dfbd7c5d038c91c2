//! Reads and validates the parts of an S3 request that many operations share: options, bodies and checksums.
pub(super) mod body;
pub(super) mod checksum;
pub(super) mod detour;
pub(super) mod document;
pub(super) mod dropped;
pub(super) mod lenient;
pub(super) mod options;
mod overrides;
pub(super) mod supported;
#[cfg(test)]
mod tests;
pub(super) mod withheld;
