//! The source of claims without Kubernetes, and the files that stand for Secrets: `teams/NAMESPACE/NAME.env` in `refs_dir`.
use super::credentials::{CA, Credentials};
use isthmus_report::teams::{ClaimState, TeamAccess};
use isthmus_rule::ClaimId;
use isthmus_rule::claims::{Claims, Invalid, KEY_VARIABLES, OwnKey};
use isthmus_rule::paths::shown;
use isthmus_rule::watch_directory::teams::{DIRECTORY, TeamFiles};
use isthmus_rule::watch_directory::{POLL, read_text};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};
use storage_core::durable;
use storage_services::account::Secret;
use tokio::sync::watch::Sender;
use tokio::task::spawn_blocking;

/// Begins a generated file, followed by the name of its BucketAccess. No other file is ever replaced or removed.
const HEADER: &str = "# Written by isthmus for the BucketAccess ";

pub(super) type SharedFiles = Arc<parking_lot::Mutex<TeamFiles>>;

/// Waits until the published claims are those of the files, but not for long, because a team may keep changing them.
pub(super) async fn until_published(files: &SharedFiles) {
    for files in std::iter::repeat_n(files.clone(), 8) {
        let Ok(true) = spawn_blocking(move || files.lock().is_stale()).await else { return };
        tokio::time::sleep(POLL / 2).await;
    }
}

/// A replicator's `rules_dir` and `refs_dir`.
#[derive(Clone)]
pub struct Directories {
    pub rules: PathBuf,
    pub refs: PathBuf,
}

impl Directories {
    /// Publishes the claims after each change, until the future is dropped.
    pub(super) async fn watch(&self, files: &SharedFiles, claims: &Sender<Option<Arc<Claims>>>) {
        loop {
            let (directories, files, claims) = (self.clone(), files.clone(), claims.clone());
            // This fails only when the runtime ends, or by a panic.
            let Ok(()) = spawn_blocking(move || directories.poll(&mut files.lock(), &claims)).await else { return };
            tokio::time::sleep(POLL).await;
        }
    }

    fn poll(&self, files: &mut TeamFiles, published: &Sender<Option<Arc<Claims>>>) {
        let before = published.borrow().clone();
        let now = match files.poll() {
            Ok(false) if before.as_ref().is_some_and(|it| it.own_keys == self.own_keys(it)) => return,
            Ok(_) => {
                let claims = files.claims();
                Some(Arc::new(Claims { own_keys: self.own_keys(&claims), ..claims }))
            }
            Err(_) => None,
        };
        if now != before {
            published.send_replace(now);
        }
    }

    fn secret(&self, namespace: &str, name: &str) -> PathBuf {
        self.refs.join(DIRECTORY).join(namespace).join(format!("{name}.env"))
    }

    fn own_keys(&self, claims: &Claims) -> BTreeMap<ClaimId, Result<OwnKey, Invalid>> {
        let named =
            claims.accesses.iter().filter_map(|(id, it)| Some((id, it.spec.as_ref().ok()?.key_secret_ref.as_ref()?)));
        named.map(|(id, secret)| (id.clone(), read_key(&self.secret(&id.namespace, &secret.name)))).collect()
    }

    /// Brings the generated files up to date. A BucketAccess whose file cannot be written is not ready.
    pub(super) async fn publish(
        &self,
        claims: &Arc<Claims>,
        secrets: &BTreeMap<ClaimId, Credentials>,
        rows: &mut Vec<TeamAccess>,
    ) {
        let (directories, claims, secrets) = (self.clone(), claims.clone(), secrets.clone());
        let mut updated = std::mem::take(rows);
        let write = spawn_blocking(move || {
            directories.remove_unused(&claims);
            for TeamAccess { claim, .. } in &mut updated {
                let Some(credentials) = secrets.get(&ClaimId::new(&claim.namespace, &claim.name)) else { continue };
                let path = directories.secret(&claim.namespace, &credentials.secret_name);
                if let Err(error) = write_secret(&path, &claim.name, credentials) {
                    claim.state = ClaimState::Refused;
                    claim.reason = "SecretNotWritten".into();
                    claim.message = format!("cannot write {}: {error}", shown(&path));
                }
            }
            updated
        });
        *rows = write.await.unwrap_or_default();
    }

    /// Removes the generated files that no BucketAccess names any more. The next pass repeats a removal that fails.
    fn remove_unused(&self, claims: &Claims) {
        let entries = |directory: PathBuf| fs::read_dir(directory).into_iter().flatten().flatten();
        for directory in entries(self.refs.join(DIRECTORY)) {
            let namespace = directory.file_name().to_string_lossy().into_owned();
            let paths = entries(directory.path()).map(|entry| entry.path());
            for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == "env")) {
                let Some(name) = owner(&path) else { continue };
                let is_used = match claims.accesses.get(&ClaimId::new(&namespace, &name)).map(|claim| &claim.spec) {
                    Some(Ok(spec)) => spec.secret_name.as_ref().is_some_and(|it| self.secret(&namespace, it) == path),
                    Some(Err(_)) => true,
                    None => claims.unreadable.contains_key(&namespace),
                };
                if !is_used && !self.is_own_key(claims, &namespace, &path) {
                    _ = update(&path.with_extension(CA), None).and_then(|()| update(&path, None));
                }
            }
        }
    }

    /// Whether a BucketAccess names this file as the source of its own key. A team may have created it from a generated file.
    fn is_own_key(&self, claims: &Claims, namespace: &str, path: &Path) -> bool {
        let specs = claims.own_keys.keys().filter_map(|id| claims.accesses.get(id)?.spec.as_ref().ok());
        specs.filter_map(|spec| spec.key_secret_ref.as_ref()).any(|it| self.secret(namespace, &it.name) == path)
    }
}

/// Returns the name of the BucketAccess for which a file was generated.
fn owner(path: &Path) -> Option<String> {
    Some(read_text(path).ok()?.lines().next()?.strip_prefix(HEADER)?.to_owned())
}

fn write_secret(path: &Path, access: &str, credentials: &Credentials) -> io::Result<()> {
    if !path.exists() {
        path.parent().map_or(Ok(()), durable::create_private_dir_all)?;
        let ignored = path.with_file_name(".gitignore");
        if !ignored.exists() {
            update(&ignored, Some("*\n"))?;
        }
    } else if owner(path).as_deref() != Some(access) {
        return Err(io::Error::other("it does not belong to this BucketAccess; choose another secretName"));
    }
    let variables = credentials.data.iter().filter(|(name, _)| name.as_str() != CA);
    let lines = Vec::from_iter(variables.map(|(name, value)| format!("{name}={value}\n"))).concat();
    update(&path.with_extension(CA), credentials.data.get(CA).map(String::as_str))?;
    update(path, Some(&format!("{HEADER}{access}\n{lines}")))
}

/// Replaces or removes a file, unless it already is as wanted.
fn update(path: &Path, wanted: Option<&str>) -> io::Result<()> {
    match wanted {
        _ if read_text(path).ok().as_deref() == wanted => Ok(()),
        Some(text) => durable::write(path, text, durable::SECRET),
        None => durable::remove_file(path),
    }
}

fn read_key(path: &Path) -> Result<OwnKey, Invalid> {
    let text = read_text(path).map_err(|error| Invalid(format!("cannot read {}: {error}", shown(path))))?;
    let [access_key, secret_key] = KEY_VARIABLES.map(|name| {
        let value = text.rsplit(['\r', '\n']).find_map(|line| value_of(line, name)).map(str::to_owned);
        value.ok_or_else(|| Invalid(format!("{} has no line {name}=VALUE", shown(path))))
    });
    Ok(OwnKey { access_key: access_key?, secret_key: Secret(secret_key?) })
}

/// Reads a line of an environment file, which may have `export`, quotes and a comment.
fn value_of<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    let (left, right) = line.split_once('=')?;
    let right = right.trim();
    let quoted = ['"', '\''].into_iter().find_map(|quote| right.strip_prefix(quote)?.split_once(quote));
    let value = quoted.map_or_else(|| right.split(" #").next().unwrap_or(right).trim_end(), |(value, _)| value);
    (left.trim().trim_start_matches("export ").trim() == name).then_some(value)
}
