//! The HTTP side of the S3 API: connections, limits, addressing and the entry point of each request.
pub(super) mod budget;
pub(super) mod codec;
pub(super) mod download;
pub(super) mod drill_client;
pub(super) mod gate;
pub(super) mod host;
pub(super) mod labels;
pub(super) mod listener;
pub(super) mod pace;
mod preflight;
pub(super) mod proxy;
pub(super) mod rates;
pub(super) mod standby;
