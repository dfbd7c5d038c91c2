//! Creates the directory of one node of a site that spans several machines.
//!
//! Every node has the configurations of a standalone store and replicator, and issues its own certificates from a CA key that all
//! nodes share. The certificate that peers trust comes from another CA, and reaches the other nodes through the store.
pub mod members;
pub mod token;

use super::{CONFIGURATION, GITIGNORE, OWN_TLS, UNFINISHED, documents};
use crate::store::cluster::pools_as_written;
use anyhow::Context;
use isthmus_support::certificate::{self, Authority, write};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::path::Path;
use storage_cluster::Member;
use storage_core::durable;
use storage_core::text_file;
use token::NodeToken;

/// The node's configuration file. It is written last, so its presence means that the directory is complete.
pub const STORE: &str = "store.yaml";
/// The replicator's configuration file.
pub const REPLICATOR: &str = "replicator.yaml";
/// The name that a converted site's `site.yaml` gets.
const CONVERTED: &str = "site.yaml.converted";
/// The directory of the certificate with which nodes authenticate each other.
const TLS_DIR: &str = "node-tls";
const CA_KEY: &str = "node-tls/ca.key";

/// Whether `isthmus serve` has set up a node in this directory. A conversion is not complete while `site.yaml` exists.
pub fn exists(dir: &Path) -> bool {
    dir.join(STORE).is_file() && dir.join(CA_KEY).is_file() && !dir.join(CONFIGURATION).exists()
}

/// Reads the key of the nodes' CA, in the form that a token has.
///
/// # Errors
/// The file is missing or holds no key.
pub fn ca_key(dir: &Path) -> anyhow::Result<Vec<u8>> {
    let path = dir.join(CA_KEY);
    let context = || format!("cannot read {}", path.display());
    Ok(rcgen::KeyPair::from_pem(&text_file::read(&path).with_context(context)?).with_context(context)?.serialize_der())
}

/// The parameters of a node to create.
pub struct NewNode<'a> {
    pub dir: &'a Path,
    pub token: &'a NodeToken,
    /// The node's position among the members of all pools.
    pub position: usize,
    /// The paths of the drives, absolute or relative to `dir`, in the order of the node's pools.
    pub drives: Vec<String>,
    pub s3_listen: SocketAddr,
    /// The console's address on this node, if the site has a console.
    pub console_listen: Option<SocketAddr>,
    pub admin_listen: SocketAddr,
    /// The host name or IP address at which clients and other sites reach this machine.
    pub host: String,
}

/// The listen addresses of a new site's replicator.
pub struct NewReplicator {
    pub peer_listen: SocketAddr,
    pub admin_listen: SocketAddr,
}

/// What a new node gets apart from its store.
pub struct NodeOptions<'a> {
    pub replicator: Option<NewReplicator>,
    /// Whether the node creates the Site resource and its certificate, instead of getting them from the store.
    pub creates_site: bool,
    pub zone: Option<&'a str>,
}

impl NewNode<'_> {
    /// Returns the text of the node's `store.yaml`, which names `zone` if there is one.
    ///
    /// # Errors
    /// The settings cannot be written as YAML.
    pub fn configuration(&self, zone: Option<&str>) -> anyhow::Result<String> {
        let NodeToken { site, members, drives_per_node, pools, settings, .. } = self.token;
        let own = &self.token.all_members()[self.position];
        let mut cluster = json!({ "node": own.name, "listen": members::listen_address(own) });
        if let Some(zone) = zone {
            cluster["zone"] = json!(zone);
        }
        if !members.is_empty() {
            cluster["members"] = json!(members);
        }
        if !members.is_empty() && !pools.is_empty() {
            cluster["drives_per_node"] = json!(drives_per_node);
        }
        if !pools.is_empty() {
            cluster["pools"] = pools_as_written(members, pools);
        }
        let mut store = settings.clone();
        store.extend(self.drives_by_pool(own));
        store.insert("s3_listen".into(), json!(self.s3_listen));
        if let Some(Json::Object(console)) = store.get_mut("console") {
            console.insert("listen".into(), json!(self.console_listen));
        }
        let file = json!({
            "origin": site,
            "store": store,
            // Only a replicator in the same process uses the private API, and it presents the node's certificate.
            "api": { "listen": "127.0.0.1:0", "tls_dir": TLS_DIR, "clients": [self.identity()] },
            "cluster": cluster,
            "admin_listen": self.admin_listen,
        });
        yaml(STORE, &file)
    }

    /// Writes the node's directory. `store.yaml` gets its name last, once the other files are complete, so after an
    /// interruption this can be called again.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, options: NodeOptions<'_>) -> anyhow::Result<()> {
        let NodeOptions { replicator, creates_site, zone } = options;
        let at = |path: &str| self.dir.join(path);
        let (site, ca) = (&self.token.site, self.authority()?);
        write(&at(UNFINISHED), &self.configuration(zone)?, 0o600)?;
        self.write_identity(&ca)?;
        let domain = documents::trust_domain(site);
        let all = self.token.all_members();
        let hosts = super::certificate_names(&domain, &self.host, all.iter().map(members::host));
        certificate::write_holder(&ca, &at("s3-tls"), site, &hosts, None)?;
        let mut ignored = GITIGNORE.to_owned();
        for (path, text) in &self.token.files {
            write(&at(path), text, 0o600)?;
            let line = format!("/{}\n", path.trim_start_matches("./"));
            if !ignored.contains(&line) {
                ignored.push_str(&line);
            }
        }
        write(&at(".gitignore"), &ignored, 0o644)?;
        if let Some(NewReplicator { peer_listen, .. }) = replicator.as_ref().filter(|_| creates_site) {
            super::peer_key::generate(&at("refs/secrets").join(OWN_TLS), site, &hosts)?;
            let endpoint = documents::endpoint(&self.host, peer_listen.port());
            write(&at("rules/site.yaml"), &documents::site(site, &domain, &endpoint), 0o644)?;
        }
        if let Some(NewReplicator { peer_listen, admin_listen }) = replicator {
            durable::create_dir_all(&at("rules")).context("cannot create directory rules")?;
            let file = json!({ "peer_listen": peer_listen, "admin_listen": admin_listen });
            write(&at(REPLICATOR), &yaml(REPLICATOR, &file)?, 0o644)?;
        }
        for drive in &self.drives {
            durable::create_dir_all(&at(drive)).with_context(|| format!("cannot create directory {drive}"))?;
        }
        durable::rename(&at(UNFINISHED), &at(STORE)).context("cannot create store.yaml")
    }

    /// Turns the directory of a site on one machine into that of its first node. `replicator` is the content of `site.yaml`
    /// without the `store` section. Resources, certificates, the journal and the drives are not touched.
    ///
    /// # Errors
    /// A file cannot be written, or an operator's file would be overwritten.
    pub fn convert(&self, replicator: &Json) -> anyhow::Result<()> {
        let at = |path: &str| self.dir.join(path);
        // With a CA key, these files are the remains of an earlier conversion.
        if !at(CA_KEY).exists()
            && let Some(path) = [STORE, REPLICATOR, TLS_DIR, CONVERTED].map(at).iter().find(|path| path.exists())
        {
            anyhow::bail!("the conversion would overwrite {}; move it elsewhere", path.display());
        }
        self.write_identity(&self.authority()?)?;
        write(&at(REPLICATOR), &yaml(REPLICATOR, replicator)?, 0o644)?;
        write(&at(STORE), &self.configuration(None)?, 0o600)?;
        durable::rename(&at(CONFIGURATION), &at(CONVERTED)).context("cannot rename site.yaml")
    }

    /// Returns the keys `drives` and `pools` of the `store` section. The node's first pool gets the drives that the later ones leave.
    fn drives_by_pool(&self, own: &Member) -> Vec<(String, Json)> {
        let mut later: Vec<_> = self.token.pools.iter().filter(|pool| pool.members.contains(own)).collect();
        later.sort_by_key(|pool| pool.id);
        let later = later.get(usize::from(!self.token.members.contains(own))..).unwrap_or_default();
        let in_later: usize = later.iter().map(|pool| pool.drives_per_node).sum();
        let (first, others) = self.drives.split_at(self.drives.len().saturating_sub(in_later));

        let (mut others, mut pools) = (others.iter(), Vec::new());
        for pool in later {
            let drives: Vec<&String> = others.by_ref().take(pool.drives_per_node).collect();
            pools.push(json!({ "id": pool.id, "drives": drives }));
        }
        let mut keys = Vec::new();
        keys.extend((!first.is_empty() || pools.is_empty()).then(|| ("drives".to_owned(), json!(first))));
        keys.extend((!pools.is_empty()).then(|| ("pools".to_owned(), json!(pools))));
        keys
    }

    fn identity(&self) -> String {
        certificate::store_id(&documents::trust_domain(&self.token.site), &self.token.site)
    }

    fn authority(&self) -> anyhow::Result<Authority> {
        let key =
            rcgen::KeyPair::try_from(self.token.ca_key.as_slice()).context("the node token has an invalid key")?;
        certificate::authority_with_key(&format!("isthmus {} nodes", self.token.site), key)
    }

    fn write_identity(&self, ca: &Authority) -> anyhow::Result<()> {
        let dir = self.dir.join(TLS_DIR);
        write(&self.dir.join(CA_KEY), &ca.key().serialize_pem(), 0o600)?;
        write(&dir.join(".gitignore"), "*.key\n", 0o644)?;
        certificate::write_holder(ca, &dir, &self.token.site, &["localhost"], Some(&self.identity()))
    }
}

fn yaml(name: &str, file: &Json) -> anyhow::Result<String> {
    let text = serde_saphyr::to_string(file)?;
    Ok(format!("# After editing this file, validate it with `isthmus check --config {name}`.\n{text}"))
}
