//! Finds, reads and replaces the configuration file of the store that a command for pools addresses.
use crate::shared::socket::{Error, SOCKET};
use crate::shared::target::is_remote;
use anyhow::{Context, anyhow};
use isthmus_config::setup::CONFIGURATION;
use isthmus_config::setup::node::STORE;
use isthmus_config::{self as config, Problem, Role};
use std::path::{Path, PathBuf};
use storage_core::text_file;
use storage_services::config::Settings;

/// The valid configuration of a site or a standalone store.
pub(crate) struct ConfigFile {
    /// An absolute path, so that the drives in `settings` are absolute too.
    pub path: PathBuf,
    pub text: String,
    pub settings: Settings,
    /// The site's admin socket. For a standalone store, it is that of a replicator in the same directory.
    pub socket: PathBuf,
    pub is_node: bool,
}

fn in_directory(dir: &Path) -> Option<PathBuf> {
    [CONFIGURATION, STORE].into_iter().map(|name| dir.join(name)).find(|file| file.is_file())
}

impl ConfigFile {
    /// Reads a file, or the configuration in a directory.
    pub fn read(given: &Path) -> Result<ConfigFile, Error> {
        let unreadable = |error| Error::Refused(format!("cannot read the configuration {}: {error}", given.display()));
        let path = std::path::absolute(in_directory(given).as_deref().unwrap_or(given)).map_err(unreadable)?;
        let text = text_file::read(&path).map_err(unreadable)?;
        ConfigFile::parse(path, text).map_err(|problems| Error::Refused(config::listed(&problems)))
    }

    /// Reads the configuration in the directory of an admin socket, unless it is that of another process.
    pub fn beside(socket: &Path) -> Result<Option<ConfigFile>, Error> {
        let path = socket.parent().filter(|_| !is_remote(socket)).and_then(in_directory);
        let file = path.as_deref().map(ConfigFile::read).transpose()?;
        Ok(file.filter(|file| file.socket.canonicalize().ok() == socket.canonicalize().ok()))
    }

    fn parse(path: PathBuf, text: String) -> Result<ConfigFile, Vec<Problem>> {
        let (settings, socket, is_node) = if Role::guess(&text) == Role::Store {
            let store = config::store_text(&path, &text)?;
            (store.store, path.with_file_name(SOCKET), store.cluster.is_some())
        } else {
            let site = config::site_text(&path, &text)?;
            (site.store, site.replicator.admin_socket, false)
        };
        Ok(ConfigFile { path, text, settings, socket, is_node })
    }

    /// Returns the directory at which the file's relative paths start.
    pub fn dir(&self) -> &Path {
        self.path.parent().unwrap_or(&self.path)
    }

    /// Replaces the file with the result of an edit.
    pub fn replace(&self, edited: Option<String>) -> anyhow::Result<()> {
        let text = edited.context("its `store` section is not written with one key per line")?;
        ConfigFile::parse(self.path.clone(), text.clone()).map_err(|problems| anyhow!(config::listed(&problems)))?;
        config::edit::replace(&self.path, &self.text, &text)
    }
}
