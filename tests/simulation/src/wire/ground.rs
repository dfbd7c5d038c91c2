//! Certificates and resources shared by all runs, generated once for two and for three sites that replicate one bucket
//! to each other.
use super::net::PORT;
use super::store::BUCKET;
use isthmus_rule::Resources;
use isthmus_rule::refs::Refs;
use isthmus_support::certificate;
use std::path::{Path, PathBuf};
use storage_core::identity::IdentityFiles;

const TRUST: &str = "wire.example";
const HEAD: &str = "apiVersion: replication.isthmus.dev/v1alpha1\n";
/// All sites; a smaller group has the first of them.
pub const SITES: [&str; 3] = ["ams", "fra", "lon"];

/// Certificates and documents, removed when dropped.
pub struct Ground {
    dir: tempfile::TempDir,
}

impl Ground {
    /// Writes the files into a temporary folder.
    pub fn new() -> anyhow::Result<Ground> {
        let dir = tempfile::tempdir()?;
        let hosts = SITES.map(|site| (site, [site]));
        let holders: Vec<(&str, &[&str])> = hosts.iter().map(|(site, hosts)| (*site, &hosts[..])).collect();
        certificate::make(&dir.path().join("secrets"), TRUST, &holders)?;
        let ground = Ground { dir };
        for count in 2..=SITES.len() {
            SITES[..count].iter().try_for_each(|site| write_resources(&ground.folder(count, site), count, site, ""))?;
        }
        Ok(ground)
    }

    fn folder(&self, count: usize, site: &str) -> PathBuf {
        self.dir.path().join(format!("of-{count}")).join(site)
    }

    /// The documents of a site in a group of `count`.
    pub fn documents(&self, count: usize, site: &str) -> Resources {
        isthmus_rule::watch_directory::read(&self.folder(count, site), None).snapshot
    }

    pub fn refs(&self) -> Refs {
        Refs::new(self.dir.path())
    }

    /// The certificate of a site.
    pub fn files(&self, site: &str) -> IdentityFiles {
        IdentityFiles::in_folder(&self.dir.path().join("secrets").join(site))
    }

    /// The URI in a site's certificate.
    pub fn identity(site: &str) -> String {
        certificate::spiffe_id(TRUST, site)
    }
}

/// Writes the resources of a site in a group of `count`. `options` has further lines for the spec of its rule.
pub(super) fn write_resources(folder: &Path, count: usize, site: &str, options: &str) -> std::io::Result<()> {
    std::fs::create_dir_all(folder)?;
    let own = format!(
        "{HEAD}kind: Site\nmetadata: {{name: {site}}}\nspec:\n  siteID: {site}\n  trustDomain: {TRUST}\n  \
         store: {{apiEndpoint: \"https://{site}:1\", apiTlsSecretRef: {{name: {site}}}}}\n  \
         listener: {{advertisedEndpoint: \"https://{site}:{PORT}\", tlsSecretRef: {{name: {site}}}}}\n"
    );
    std::fs::write(folder.join("site.yaml"), own)?;
    let peers: Vec<_> = SITES[..count].iter().filter(|other| **other != site).collect();
    for peer in &peers {
        let text = format!(
            "{HEAD}kind: Peer\nmetadata: {{name: {peer}}}\nspec:\n  type: Replicator\n  replicator:\n    siteID: {peer}\n    \
             endpoint: \"https://{peer}:{PORT}\"\n    tls:\n      caRef: {{kind: Secret, name: {site}}}\n      \
             identities: [\"{}\"]\n    inbound: [{{bucket: {BUCKET}, versionDeletes: Enabled}}]\n",
            certificate::spiffe_id(TRUST, peer)
        );
        std::fs::write(folder.join(format!("peer-{peer}.yaml")), text)?;
    }
    let to: Vec<_> = peers.iter().map(|peer| format!("{{peer: {peer}}}")).collect();
    let rule = format!(
        "{HEAD}kind: ReplicationRule\nmetadata: {{name: {BUCKET}}}\nspec:\n  siteRef: {{name: {site}}}\n  bucket: {BUCKET}\n  \
         mode: ActiveActive\n  destinations: [{}]\n  replicate: {{versionDeletes: Enabled}}\n  \
         recoveryPointObjective: 15m\n{options}",
        to.join(", ")
    );
    std::fs::write(folder.join("rule.yaml"), rule)
}
