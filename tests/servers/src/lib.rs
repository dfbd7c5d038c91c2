//! Servers for tests. This crate uses no other of the workspace, so unit tests that need it compile quickly.
pub mod api_server;
pub mod postgres;
