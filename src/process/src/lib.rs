//! The roles that a process can run (site, store or replicator), and their shared code for exit codes, listeners and
//! the file of bound ports. Each role has one file, with one function that covers startup, running and shutdown.
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

#[macro_use]
extern crate isthmus_support;

mod admin_listener;
mod audit_webhook;
mod broker;
mod console;
mod event_receivers;
pub mod external;
mod failover;
mod issuer_keys;
mod listener;
mod node_hooks;
mod opening;
mod own_site;
mod private_files;
mod remote_store;
pub mod replication;
pub mod replicator;
pub mod site;
pub mod site_node;
pub mod store;
mod tiers;
mod vault;
mod watching;

use anyhow::Context;
use isthmus_admin::api::AdminApi;
use isthmus_config::Problem;
pub use isthmus_peer::visit::settings_to_join as unverified_tls;
use isthmus_support::exit;
use std::net::SocketAddr;
use std::path::Path;
use storage_core::{durable, listen};
use storage_node::StoreNode;
use storage_services::config::Settings;
use tokio::net::TcpListener;

/// Why a role failed, which decides the exit code.
enum Failed {
    /// The configuration, the drives or the documents are wrong.
    Configuration(anyhow::Error),
    /// The API server lacks the resource definitions, or grants too few rights.
    Unprepared(anyhow::Error),
    /// Anything else.
    Internal(anyhow::Error),
}

impl Failed {
    fn into_error(self) -> anyhow::Error {
        let (Failed::Configuration(error) | Failed::Unprepared(error) | Failed::Internal(error)) = self;
        error
    }
}

/// Prints the error of a role, if any, and returns the exit code.
fn exit_code(result: Result<(), Failed>) -> u8 {
    let (code, error) = match result {
        Ok(()) => return exit::OK,
        Err(Failed::Configuration(error)) => (exit::USAGE, error),
        Err(Failed::Unprepared(error)) => (exit::UNPREPARED, error),
        Err(Failed::Internal(error)) => (exit::INTERNAL, error),
    };
    eprintln!("isthmus: {error:#}");
    code
}

/// Prints every problem of a configuration and returns the exit code.
fn print_problems(problems: &[Problem]) -> u8 {
    problems.iter().for_each(|p| eprintln!("isthmus: {p}"));
    exit::USAGE
}

/// Gives a store its admin API, and clients for the outside services that its settings name: issuers, Vault, tiers, receivers.
async fn attach_services(node: &mut StoreNode, settings: &Settings) -> anyhow::Result<()> {
    node.serve_admin(std::sync::Arc::new(AdminApi { is_disabled: settings.disable_admin_api }));
    node.accounts().read_urls_by(issuer_keys::reader());
    vault::attach(node, settings).await?;
    tiers::attach(node, settings).await?;
    node.objects().migrations.set_old_connector(std::sync::Arc::new(isthmus_backend::forward::RestConnector));
    audit_webhook::attach(node, settings.audit_webhook.as_ref()).await?;
    event_receivers::attach(node, settings).await
}

/// Takes the listener for `address` out of those that were bound in advance.
fn take_reserved(reserved: &mut Vec<std::net::TcpListener>, address: SocketAddr) -> Option<TcpListener> {
    let index = reserved.iter().position(|listener| listener.local_addr().is_ok_and(|bound| bound == address))?;
    let listener = reserved.swap_remove(index);
    listener.set_nonblocking(true).ok()?;
    TcpListener::from_std(listener).ok()
}

/// Returns the listener that was bound in advance for `address`, or else binds one.
async fn take_or_bind(
    reserved: &mut Vec<std::net::TcpListener>,
    address: SocketAddr,
    what: &str,
) -> anyhow::Result<TcpListener> {
    match take_reserved(reserved, address) {
        Some(listener) => Ok(listener),
        None => Ok(listen::bind(what, address).await?),
    }
}

/// Writes the bound addresses to a file, if the settings name one.
fn write_ports(file: Option<&Path>, addresses: &serde_json::Value) -> anyhow::Result<()> {
    let Some(file) = file else { return Ok(()) };
    durable::write_output(file, addresses.to_string(), durable::ORDINARY)
        .and_then(|()| storage_drive::permissions::publish(file))
        .with_context(|| format!("cannot write {}", file.display()))
}

/// Makes a store follow the rate limits in its configuration file, and applies `store.minio_compatibility`.
async fn apply_file(node: &StoreNode, file: &std::path::Path, minio_compatibility: Option<bool>) {
    node.limit_rates(isthmus_config::rate_limits_in(file)).await;
    if let Some(is_on) = minio_compatibility {
        node.objects().migrations.set_minio_compatibility(is_on);
    }
}
