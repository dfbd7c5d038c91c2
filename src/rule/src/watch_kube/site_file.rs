//! Creates the Site resource at startup from a file next to the configuration. This allows installation with a single
//! `kubectl apply`, which cannot create a custom resource together with its CRD.
use super::cluster::{Cluster, Error, chain};
use isthmus_report::Kind;
use isthmus_support::document;
use kube::api::{Patch, PatchParams};
use std::path::{Path, PathBuf};
use std::time::Duration;
use storage_core::text_file;

/// Owner of the fields that come from the file.
const MANAGER: &str = "isthmus-site-file";
/// How often the file is read. The kubelet takes up to a minute to update it.
const READ_EVERY: Duration = Duration::from_secs(2);

/// Applies the Site and any SiteReplication in `file`, if the file exists. Manual changes to the objects are preserved.
///
/// # Errors
/// [`Error::Away`]: the API server is unreachable. [`Error::Unusable`]: the file is invalid or the API server rejects
/// it.
pub async fn apply(cluster: &Cluster, file: &Path) -> Result<(), Error> {
    let wrong = |why: String| Error::Unusable(format!("{}: {why}", file.display()));
    let text = match text_file::read(file) {
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => return Ok(()),
        text => text.map_err(|e| wrong(e.to_string()))?,
    };
    let documents = document::parse(&text).map_err(|e| wrong(format!("line {}: {}", e.line, e.message)))?;
    let site = documents.iter().find(|document| document.text("kind") == Some(Kind::Site.word()));
    let site = site.ok_or_else(|| wrong("the file contains no Site resource".into()))?;
    let groups = documents.iter().filter(|document| document.text("kind") == Some(Kind::SiteReplication.word()));
    let resources =
        Vec::from_iter([(Kind::Site, site)].into_iter().chain(groups.map(|it| (Kind::SiteReplication, it))));
    for (kind, resource) in resources {
        let kind = kind.word();
        let name = resource.get("metadata").and_then(|metadata| metadata.text("name"));
        let name = name.ok_or_else(|| wrong(format!("the {kind} resource has no metadata.name")))?;
        let manifest = resource.to_json();
        match cluster.api(kind).patch(name, &PatchParams::apply(MANAGER), &Patch::Apply(manifest)).await {
            Ok(_) => {}
            Err(kube::Error::Api(status)) if status.code == 409 => {
                let why = status.message;
                tracing::info!(name, why, "The {kind} resource was modified by another client; leaving it unchanged.");
            }
            Err(kube::Error::Api(status)) if status.code < 500 => return Err(wrong(status.message)),
            Err(e) => return Err(Error::Away(chain(&e))),
        }
    }
    Ok(())
}

/// Applies `file` whenever its content changes from `applied`. A wrong store endpoint keeps the pod from becoming Ready, and an
/// OrderedReady StatefulSet never replaces such a pod, so the correction must reach the running process.
pub async fn follow(cluster: Cluster, file: PathBuf, mut applied: Option<Vec<u8>>) {
    let mut last_error = None;
    loop {
        tokio::time::sleep(READ_EVERY).await;
        let content = std::fs::read(&file).ok();
        if content == applied {
            continue;
        }
        let error = apply(&cluster, &file).await.err().map(|error| error.to_string());
        match &error {
            None => applied = content,
            Some(why) if error != last_error => {
                tracing::warn!(error = %why, "Cannot apply the changed Site file; will retry.")
            }
            Some(_) => {}
        }
        last_error = error;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::watch_kube::tests::mock::Mock;
    use std::assert_matches;

    #[tokio::test]
    async fn a_site_in_a_file_is_made_and_a_wrong_file_is_named() {
        let (dir, mock) = (tempfile::tempdir().unwrap(), Mock::default());
        let file = dir.path().join("site.yaml");
        apply(&mock.cluster(), &file).await.expect("somebody else applies it");

        let site = isthmus_config::setup::documents::site("fra", "fra.isthmus.internal", "https://fra:8443");
        for suspended in [false, true] {
            std::fs::write(&file, format!("{site}  suspend: {suspended}\n")).unwrap();
            apply(&mock.cluster(), &file).await.expect("it is applied");
            assert_eq!(mock.get("Site", "fra")["spec"]["suspend"], suspended);
        }
        mock.fail("Site", Some(409));
        apply(&mock.cluster(), &file).await.expect("what a person changed stays");
        mock.fail("Site", Some(500));
        assert_matches!(apply(&mock.cluster(), &file).await, Err(Error::Away(_)));
        for text in ["kind: Peer\n", "a: [", ""] {
            std::fs::write(&file, text).unwrap();
            let wrong = apply(&mock.cluster(), &file).await.unwrap_err().to_string();
            assert!(wrong.contains("site.yaml"), "{wrong}");
        }
    }
}
