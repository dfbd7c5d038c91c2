//! Finds the S3 endpoint and an administrator's keys of a site that a command reaches through its admin socket.
use super::config_file::ConfigFile;
use super::profiles::{self, Profile};
use super::socket::Error;
use isthmus_support::https::signing::Keys;
use std::path::{Path, PathBuf};
use storage_core::text_file;
use storage_services::config::Settings;

/// The directory beside the socket of a replicator that lacks the store's configuration, as in a pod. It has the files
/// `endpoint`, `access_key` and `secret_key`, and optionally `ca.crt`.
const LOGIN_DIRECTORY: &str = "s3-login";

/// Returns the login from the store's configuration beside the socket, or else from the login directory.
pub(super) fn beside(socket: &Path) -> Result<Option<Profile>, Error> {
    let configured = ConfigFile::beside(socket)?.and_then(|file| of_store(&file.settings));
    Ok(configured.or_else(|| of_directory(&socket.with_file_name(LOGIN_DIRECTORY))))
}

fn of_store(store: &Settings) -> Option<Profile> {
    let administrators =
        store.users.iter().filter(|user| !user.disabled && user.policies.is_none() && user.groups.is_empty());
    let key = administrators.flat_map(|user| &user.keys).find(|key| key.expires_millis.is_none())?;
    let secret_key = read_value(&key.secret_key_file)?;

    let scheme = if store.s3_tls_dir.is_some() { "https" } else { "http" };
    (store.s3_listen.port() != 0).then(|| Profile {
        endpoint: format!("{scheme}://{}", isthmus_config::address::near(store.s3_listen)),
        keys: Keys { access_key: key.access_key.clone(), secret_key, session_token: None },
        ca_file: store.s3_tls_dir.as_deref().and_then(ca_in),
    })
}

fn of_directory(dir: &Path) -> Option<Profile> {
    let read = |name| read_value(&dir.join(name));
    Some(Profile {
        endpoint: profiles::parse_endpoint(&read("endpoint")?).ok()?,
        keys: Keys { access_key: read("access_key")?, secret_key: read("secret_key")?, session_token: None },
        ca_file: ca_in(dir),
    })
}

fn read_value(path: &Path) -> Option<String> {
    Some(text_file::read(path).ok()?.trim().into())
}

/// Returns the directory's CA file. cert-manager leaves it empty for some issuers.
fn ca_in(dir: &Path) -> Option<PathBuf> {
    Some(dir.join("ca.crt")).filter(|ca| ca.metadata().is_ok_and(|it| it.is_file() && it.len() > 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_login_directory_counts_once_it_has_the_secret_key() {
        let site = tempfile::tempdir().unwrap();
        let (socket, dir) = (site.path().join("admin.sock"), site.path().join(LOGIN_DIRECTORY));
        fs::create_dir(&dir).unwrap();
        for (name, text) in [("endpoint", "https://s3.test:9000"), ("access_key", "admin"), ("ca.crt", "")] {
            fs::write(dir.join(name), text).unwrap();
        }
        assert!(beside(&socket).unwrap().is_none());

        fs::write(dir.join("secret_key"), "secret\n").unwrap();
        let Profile { endpoint, keys, ca_file } = beside(&socket).unwrap().unwrap();
        assert_eq!((&*endpoint, &*keys.access_key, &*keys.secret_key), ("https://s3.test:9000", "admin", "secret"));
        assert_eq!(ca_file, None);

        fs::write(dir.join("ca.crt"), "certificate").unwrap();
        assert_eq!(beside(&socket).unwrap().unwrap().ca_file, Some(dir.join("ca.crt")));
    }
}
