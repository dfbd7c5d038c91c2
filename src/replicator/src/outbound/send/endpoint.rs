//! Reads the credentials, the CA and the dialect that a resource names for an external store.
use isthmus_backend::s3::{Dialect, Endpoint, Keys};
use isthmus_rule::refs::{CREDENTIALS, Refs};
use isthmus_rule::{Dialect as DialectSetting, FileRef, ForeignDoc};
use storage_core::text_file;

/// Returns the configured dialect, or `None` if it must be detected.
pub(crate) fn dialect(doc: &ForeignDoc) -> Option<Dialect> {
    match doc.dialect {
        DialectSetting::Auto => None,
        DialectSetting::Aws => Some(Dialect::Aws),
        DialectSetting::MinIO => Some(Dialect::MinIO),
        DialectSetting::RustFS => Some(Dialect::RustFs),
        DialectSetting::Ceph => Some(Dialect::Ceph),
    }
}

/// Reads the credentials and the CA of a Peer of type S3.
///
/// # Errors
/// Returns a message that names the file that cannot be read.
pub async fn endpoint(refs: &Refs, doc: &ForeignDoc) -> Result<Endpoint, String> {
    let message = |error: anyhow::Error| error.to_string();
    let mut keys = None;
    if let Some(secret) = &doc.credentials_secret {
        let file = |key: &str| FileRef { is_secret: true, name: secret.clone(), key: key.into() };
        keys = Some(Keys {
            access_key_id: read(refs, &file(CREDENTIALS[0])).await.map_err(message)?,
            secret_access_key: read(refs, &file(CREDENTIALS[1])).await.map_err(message)?,
            // Only temporary credentials have a session token.
            session_token: read(refs, &file("sessionToken")).await.ok(),
        });
    }
    let ca = match &doc.ca {
        Some(reference) => Some(read(refs, reference).await.map_err(message)?.into_bytes()),
        None => None,
    };
    Ok(Endpoint { url: doc.endpoint.clone(), region: doc.region.clone(), path_style: doc.path_style, keys, ca })
}

async fn read(refs: &Refs, reference: &FileRef) -> anyhow::Result<String> {
    let path = refs.file(reference)?;
    let text = text_file::read_async(&path).await;
    let text = text.map_err(|error| anyhow::anyhow!("cannot read {}: {error}; create the file", path.display()))?;
    let value = text.trim();
    anyhow::ensure!(!value.is_empty(), "{} is empty; write the value into it", path.display());
    Ok(value.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_key_file_may_come_from_windows_but_must_not_be_empty() {
        let dir = tempfile::tempdir().unwrap();
        let refs = Refs::new(dir.path());
        let file = FileRef { is_secret: true, name: "keys".into(), key: "accessKeyId".into() };
        let path = refs.file(&file).unwrap();
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(&path, "\u{feff}key\r\n").unwrap();
        assert_eq!(read(&refs, &file).await.unwrap(), "key");
        std::fs::write(&path, "\n").unwrap();
        assert!(read(&refs, &file).await.unwrap_err().to_string().contains("accessKeyId is empty"));
    }
}
