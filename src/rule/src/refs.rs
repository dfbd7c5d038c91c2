//! Resolves references to Secrets and ConfigMaps to the paths `secrets/<name>/<key>` and `configmaps/<name>/<key>`
//! under `refs_dir`. The files are mounted or placed there by an operator, or written by `rule/watch_kube/secrets.rs`.
//!
//! This module returns paths and checks that files exist, but never reads a secret.
use super::cause::ProblemCause;
use super::{FileRef, ForeignDoc, PeerDoc, Problem, Resources, SiteDoc, StoreUserDoc};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use storage_core::identity::{self, CaBundle, IdentityFiles};

/// Keys of a Secret with credentials for an S3 endpoint.
pub const CREDENTIALS: [&str; 2] = ["accessKeyId", "secretAccessKey"];

/// The directory of referenced Secrets and ConfigMaps (`refs_dir`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refs {
    dir: PathBuf,
    /// Whether the files are copies of Kubernetes objects, which an operator does not create by hand.
    is_watched: bool,
}

/// The three files of a kubernetes.io/tls Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// `tls.crt`: the certificate and its chain.
    pub certificate: PathBuf,
    /// `tls.key`: the private key.
    pub key: PathBuf,
    /// `ca.crt`: the issuing CA.
    pub ca: PathBuf,
}

/// An invalid name of a Secret, ConfigMap or key: used in a path, it could escape `refs_dir`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid Secret, ConfigMap or key name: use letters, digits, `-`, `_` and `.`")]
pub struct BadName(pub String);

impl Refs {
    /// Resolves references relative to `dir`.
    pub fn new(dir: &Path) -> Self {
        Refs { dir: dir.into(), is_watched: false }
    }

    /// Returns the path of one key of a Secret or ConfigMap.
    ///
    /// # Errors
    /// [`BadName`]: the reference is not a plain name.
    pub fn file(&self, reference: &FileRef) -> Result<PathBuf, BadName> {
        for part in [&reference.name, &reference.key] {
            let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
            if part.is_empty() || part.starts_with('.') || !part.chars().all(is_plain) {
                return Err(BadName(part.clone()));
            }
        }
        let kind = if reference.is_secret { "secrets" } else { "configmaps" };
        Ok(self.dir.join(kind).join(&reference.name).join(&reference.key))
    }

    /// Directory of a Secret or ConfigMap.
    ///
    /// # Errors
    /// [`BadName`]: the name could escape the directory.
    pub fn folder(&self, is_secret: bool, name: &str) -> Result<PathBuf, BadName> {
        let file = self.file(&FileRef { is_secret, name: name.into(), key: "key".into() })?;
        Ok(file.parent().expect("a key file has a parent directory").into())
    }

    /// Paths of a TLS Secret.
    ///
    /// # Errors
    /// [`BadName`]: the Secret's name could escape the directory.
    pub fn tls(&self, secret: &str) -> Result<TlsFiles, BadName> {
        let file = |key: &str| self.file(&FileRef { is_secret: true, name: secret.into(), key: key.into() });
        Ok(TlsFiles { certificate: file("tls.crt")?, key: file("tls.key")?, ca: file("ca.crt")? })
    }

    /// Returns the certificate and key of a TLS Secret. The remote side's certificate must chain to the CA in the same
    /// Secret.
    ///
    /// # Errors
    /// [`BadName`]: the Secret's name could escape the directory.
    pub fn identity(&self, secret: &str) -> Result<IdentityFiles, BadName> {
        let own = self.tls(secret)?;
        Ok(IdentityFiles { certificate: own.certificate, key: own.key, authorities: vec![own.ca.into()] })
    }

    /// Returns the certificate and key that a site presents to a peer, and the CA bundle that the peer's certificate must
    /// chain to.
    ///
    /// # Errors
    /// [`BadName`]: a referenced name could escape the directory.
    pub fn towards(&self, site: &SiteDoc, peer: &PeerDoc) -> Result<IdentityFiles, BadName> {
        let own = self.tls(peer.client_secret.as_ref().unwrap_or(&site.tls_secret))?;
        Ok(IdentityFiles { certificate: own.certificate, key: own.key, authorities: vec![self.bundle(peer)?] })
    }

    /// The CA bundle that a peer's certificate must chain to, with its revocation lists.
    ///
    /// # Errors
    /// [`BadName`]: a referenced name could escape the directory.
    pub fn bundle(&self, peer: &PeerDoc) -> Result<CaBundle, BadName> {
        let revocations = peer.crl.as_ref().map(|list| self.file(list)).transpose()?;
        Ok(CaBundle { authorities: self.file(&peer.ca)?, revocations })
    }

    /// Reports referenced files that do not exist. The rules stay active, because a file may appear shortly afterwards.
    pub fn missing(&self, set: &Resources) -> Vec<Problem> {
        let mut problems = Vec::new();
        for site in set.sites.values() {
            self.check(
                &format!("Site/{}", site.name),
                "spec.listener.tlsSecretRef",
                &site_references(site),
                &mut problems,
            );
            if let Some(store) = &site.external {
                self.check(
                    &format!("Site/{}", site.name),
                    "spec.store.s3",
                    &s3_target_references(store),
                    &mut problems,
                );
            }
        }
        for peer in set.peers.values() {
            self.check(&format!("Peer/{}", peer.name), "spec.replicator.tls", &peer_references(peer), &mut problems);
        }
        for user in set.users.values() {
            self.check(&format!("StoreUser/{}", user.name), "spec.keys", &user_references(user), &mut problems);
        }
        for target in set.foreign.values() {
            self.check(&format!("Peer/{}", target.name), "spec.s3", &s3_target_references(target), &mut problems);
        }
        problems
    }

    fn check(&self, document: &str, field: &str, references: &[FileRef], problems: &mut Vec<Problem>) {
        for reference in references {
            let cause =
                if reference.is_secret { ProblemCause::SecretNotFound } else { ProblemCause::ConfigMapNotFound };
            let message = match self.file(reference) {
                Ok(path) if path.is_file() => continue,
                Ok(_) if self.is_watched => {
                    let FileRef { is_secret, name, key } = reference;
                    let kind = if *is_secret { "Secret" } else { "ConfigMap" };
                    format!(
                        "{kind} {name} does not exist, cannot be read or lacks the key {key}; create it in this namespace"
                    )
                }
                Ok(path) => format!("file {} does not exist; create it", super::paths::shown(&path)),
                Err(bad) => bad.to_string(),
            };
            problems.push(Problem { document: document.into(), place: field.into(), cause, message });
        }
    }

    /// Sets whether the files are copied from an API server. Messages then name the Secret or ConfigMap instead of its file.
    pub fn watched(self, is_watched: bool) -> Refs {
        Refs { is_watched, ..self }
    }
}

pub(crate) fn is_missing(problem: &Problem) -> bool {
    problem.cause.is_missing_file()
}

/// Lists all Secrets and ConfigMaps that the resources refer to, as `(is_secret, name)`. This includes the Secret with the
/// client certificate for the local store.
pub fn named(set: &Resources) -> BTreeSet<(bool, String)> {
    let of_store = set.sites.values().flat_map(|site| match &site.external {
        Some(store) => s3_target_references(store),
        None => vec![secret(&site.api_secret, "tls.crt")],
    });
    let all = set
        .sites
        .values()
        .flat_map(site_references)
        .chain(set.peers.values().flat_map(peer_references))
        .chain(of_store);
    let all = all
        .chain(set.foreign.values().flat_map(s3_target_references))
        .chain(set.users.values().flat_map(user_references));
    let all = all.chain(
        set.migrations.values().flat_map(|m| s3_target_references(&m.from).into_iter().chain(m.iam_export.clone())),
    );
    all.map(|reference| (reference.is_secret, reference.name)).collect()
}

fn secret(name: &str, key: &str) -> FileRef {
    FileRef { is_secret: true, name: name.into(), key: key.into() }
}
fn site_references(site: &SiteDoc) -> Vec<FileRef> {
    ["tls.crt", "tls.key", "ca.crt"].map(|key| secret(&site.tls_secret, key)).to_vec()
}
fn s3_target_references(target: &ForeignDoc) -> Vec<FileRef> {
    let keys = target.credentials_secret.iter().flat_map(|name| CREDENTIALS.map(|key| secret(name, key)));
    keys.chain(target.ca.clone()).chain(target.changes.secret()).collect()
}
fn user_references(user: &StoreUserDoc) -> Vec<FileRef> {
    user.keys.iter().flat_map(|(name, _)| CREDENTIALS.map(|key| secret(name, key))).collect()
}
fn peer_references(peer: &PeerDoc) -> Vec<FileRef> {
    let own = peer.client_secret.iter().flat_map(|name| ["tls.crt", "tls.key"].map(|key| secret(name, key)));
    std::iter::once(peer.ca.clone()).chain(peer.crl.clone()).chain(own).collect()
}

/// Returns the cause of an error in loading a peer's TLS `files`. It says whether a revocation list or a
/// certificate is at fault.
pub fn unusable(files: &IdentityFiles, e: &identity::Error) -> ProblemCause {
    if is_about_revocation_list(files, e) { ProblemCause::InvalidCrl } else { ProblemCause::InvalidCertificate }
}

/// Whether an error in loading a peer's TLS `files` concerns one of its revocation lists.
pub fn is_about_revocation_list(files: &IdentityFiles, e: &identity::Error) -> bool {
    use identity::Error::{Pem, Read, Unusable};
    let (Read { path, .. } | Pem { path, .. } | Unusable { path, .. }) = e else { return false };
    files.authorities.iter().any(|bundle| bundle.revocations.as_ref() == Some(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_stay_inside_the_folder() {
        let refs = Refs::new(Path::new("/refs"));
        assert_eq!(refs.tls("site-tls").unwrap().key, Path::new("/refs/secrets/site-tls/tls.key"));
        let config = FileRef { is_secret: false, name: "ca".into(), key: "ca.crt".into() };
        assert_eq!(refs.file(&config).unwrap(), Path::new("/refs/configmaps/ca/ca.crt"));
        for name in ["", "..", "../x", "a/b", "/etc", ".hidden", "a\0"] {
            assert!(refs.tls(name).is_err(), "{name:?}");
        }
    }
}
