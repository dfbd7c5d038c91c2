//! Tests replication to external S3 targets: an isthmus store used as a plain S3 server, third-party servers, and a
//! mock that records requests.
pub mod clouds;
mod hiding;
pub mod moto;
mod plain;
mod real;
mod restore;
pub mod site;
mod wire;
