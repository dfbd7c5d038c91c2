//! The web console: server-rendered pages for replication, objects and administration.
//!
//! The console has no permissions of its own. It signs S3 and admin API requests with the credentials of the user who has
//! logged in (`client`), so the store's policies, limits and audit log apply as to any other client.
//!
//! `server` accepts connections. `routes` checks the login (`session`) and the origin (`browser`), and passes a `Visit` to a
//! function in `pages`. That returns a `Reply`, which `view` renders from `templates/`.
mod browser;
mod client;
mod error;
mod form;
mod login;
mod oidc;
mod pages;
mod params;
mod routes;
mod server;
mod session;
mod view;
mod wording;

use anyhow::{Context, ensure};
use session::Cookies;
use std::sync::Arc;
use storage_core::clock::SystemClock;
use storage_core::identity::ServerCertificate;
use storage_drive::entropy;
use storage_node::StoreNode;
use storage_s3::LocalConnector;
use storage_services::config::ConsoleSettings;
use tokio::sync::Semaphore;

/// The minimum length of the console's secret. Anyone who has a cookie could guess a shorter one offline.
const SECRET_BYTES_MIN: usize = 32;

/// The state that all requests to the console share.
pub struct Console {
    site: String,
    settings: ConsoleSettings,
    has_admin_api: bool,
    store: LocalConnector,
    s3_port: u16,
    certificate: Option<Arc<ServerCertificate>>,
    cookies: Cookies,
    /// The bytes that are left for ZIP downloads.
    archive_memory: Arc<Semaphore>,
}

impl Console {
    /// Creates the console of a store whose S3 listener is bound.
    ///
    /// # Errors
    /// The session key file is unreadable or too short.
    pub async fn open(
        node: &StoreNode,
        settings: ConsoleSettings,
        site: &str,
        has_admin_api: bool,
    ) -> anyhow::Result<Console> {
        let secret = match &settings.session_key_file {
            Some(file) => {
                let secret = tokio::fs::read(file).await.with_context(|| format!("cannot read {}", file.display()))?;
                ensure!(
                    secret.trim_ascii().len() >= SECRET_BYTES_MIN,
                    "{} has fewer than {SECRET_BYTES_MIN} bytes; fill it from `openssl rand -base64 32`",
                    file.display()
                );
                secret.trim_ascii().to_vec()
            }
            None => entropy::secret::<SECRET_BYTES_MIN>().to_vec(),
        };
        Ok(Console {
            site: site.to_owned(),
            settings,
            has_admin_api,
            store: node.local_connector(),
            s3_port: node.s3_addr().context("the S3 listener is not bound")?.port(),
            certificate: node.certificate(),
            cookies: Cookies::new(&secret, site, Arc::new(SystemClock)),
            archive_memory: Arc::new(Semaphore::new(pages::archive::MEMORY_BYTES)),
        })
    }

    /// Returns the URL scheme of the console's listener and of the S3 listener.
    pub fn scheme(&self) -> &'static str {
        if self.certificate.is_some() { "https" } else { "http" }
    }

    /// Serves connections until the future is dropped.
    pub async fn serve(self, listener: tokio::net::TcpListener) {
        server::serve(Arc::new(self), listener).await;
    }
}
