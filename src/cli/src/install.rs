//! `isthmus install`: prints the Kubernetes manifests for a site, for `kubectl apply --server-side -f -`. The `install`
//! module generates them.

use anyhow::{anyhow, bail};
use isthmus_admin::setup::joining::token::Token;
use isthmus_admin::setup::{is_endpoint, is_site};
use isthmus_config as config;
use isthmus_config::install::keys::{Keys, USER};
use isthmus_config::install::layout::StoreLayout;
use isthmus_config::install::{ClusterSite, Component, yaml};
use isthmus_support::{certificate, exit};
use std::path::{Path, PathBuf};

/// Port that peers dial, where none is given.
const PEER_PORT: u16 = 8443;

/// Arguments of `isthmus install`.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
Example: isthmus install --site fra --replace-unready | kubectl apply --server-side -f -

Everything is installed in the namespace isthmus, one site per cluster. To change an installation, run the command again \
with different options.")]
pub struct Args {
    /// Set the site's name. It must be unique among all sites and cannot be changed.
    #[arg(long, value_name = "NAME")]
    site: String,
    /// Expose the site to peers at this host name or IP address, optionally with a port other than 8443. Creates a
    /// LoadBalancer Service, or a NodePort Service for ports 30000 to 32767 [default: not exposed].
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Use this container image [default: the image of this release, or isthmus:VERSION if built from source].
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// Create these buckets, with versioning enabled.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    bucket: Vec<String>,
    /// Install these optional components.
    #[arg(long, value_name = "COMPONENT", value_enum, value_delimiter = ',', num_args = 1..)]
    with: Vec<Component>,
    /// Let later updates replace a replicator that is not Ready. Use it for every new site. To add or drop it later, first
    /// run `kubectl -n isthmus delete statefulset isthmus-replicator --cascade=orphan`.
    #[arg(long)]
    replace_unready: bool,
    /// Serve the Bucket and BucketAccess resources of other namespaces, which needs permissions in the whole cluster
    /// and opens the S3 port to all namespaces.
    #[arg(long)]
    teams: bool,
    /// Run the store on this many nodes: 1, or at least 3 to survive the loss of one. It cannot be changed later.
    #[arg(long, value_name = "COUNT", default_value_t = StoreLayout::default().nodes())]
    nodes: usize,
    /// Give each node this many drives, each on its own volume. More than 16 in all form several erasure sets.
    #[arg(long, value_name = "COUNT", default_value_t = StoreLayout::default().drives())]
    drives: usize,
    /// Use this many parity shards in each erasure set, such as 4 for 75 % usable space on four nodes with four drives.
    /// It cannot be changed later [default: as `isthmus storage plan` shows].
    #[arg(long, value_name = "COUNT")]
    parity: Option<u8>,
    /// Set the size of each drive, such as 200Gi.
    #[arg(long, value_name = "SIZE", default_value = "20Gi")]
    drive_size: String,
    /// Use this StorageClass for the volumes [default: the cluster's default].
    #[arg(long, value_name = "CLASS")]
    storage_class: Option<String>,
    /// Join another site on startup, using the token from its `isthmus peer invite`. Requires --address.
    #[arg(long, value_name = "TOKEN", requires = "address")]
    join: Option<String>,
    /// Write the manifests to this directory as a kustomize overlay. Only the Namespace and Secrets are printed, so
    /// that Secrets stay out of Git.
    #[arg(long, value_name = "DIR")]
    write: Option<PathBuf>,
    /// Keep the site's certificates and first secret key in this directory, creating it if needed [default:
    /// isthmus-NAME].
    #[arg(long, value_name = "DIR")]
    keys: Option<PathBuf>,
}

/// Prints the manifests. Exit code: 0 on success, 64 if an option is invalid.
pub fn run(args: &Args) -> u8 {
    let Ok(text) = documents(args).inspect_err(|why| eprintln!("isthmus install: {why:#}")) else { return exit::USAGE };
    say_all!(text);
    exit::OK
}

fn documents(args: &Args) -> anyhow::Result<String> {
    if !is_site(&args.site) {
        bail!("invalid --site {:?}: use 1 to 32 lower-case letters, digits and hyphens, such as fra", args.site);
    }
    let address = args.address.as_deref().map(host_and_port).transpose()?;
    check_quantity(&args.drive_size)?;
    let token = args.join.as_deref().map(Token::read).transpose().map_err(anyhow::Error::msg)?;
    if let Some(token) = token.filter(|token| token.to != args.site) {
        let (from, to, site) = (&token.from, &token.to, &args.site);
        bail!("the join token is for site {to}; to get one for this site, run at {from}: isthmus peer invite {site}");
    }
    let layout = StoreLayout::new(args.nodes, args.drives)
        .map_err(|error| anyhow!("invalid --nodes {} with --drives {}: {error}", args.nodes, args.drives))?;
    let mut components = args.with.clone();
    components.push(Component::Layout(layout.with_parity(args.parity)));
    components.sort();
    components.dedup();
    if components.contains(&Component::Postgres) && !components.contains(&Component::Ha) {
        bail!("--with postgres requires the ha component; use --with ha,postgres");
    }
    let mut site = ClusterSite {
        site: args.site.clone(),
        trust_domain: String::new(),
        address: address.clone(),
        image: args.image.clone().unwrap_or_else(default_image),
        buckets: args.bucket.clone(),
        components,
        drive_size: args.drive_size.clone(),
        storage_class: args.storage_class.clone(),
    };
    // The configuration is validated before any file is written.
    let problems = config::store_text(Path::new("store.yaml"), &site.store()).err().unwrap_or_default();
    if let Some(problem) = problems.first() {
        let option = match problem.key.as_str() {
            "store.parity" => "--parity",
            key if key.starts_with("store.buckets") => "--bucket",
            key => key,
        };
        bail!("{option}: {}", problem.message);
    }
    let dir = args.keys.clone().unwrap_or_else(|| format!("isthmus-{}", args.site).into());
    let by_files = !site.components.contains(&Component::CertManager);
    let mut keys = Keys::open(&dir, &args.site, address.as_ref().map(|(host, _)| host.as_str()), by_files)
        .map_err(anyhow::Error::msg)?;
    if let Some(text) = &args.join {
        keys.add_token(text);
    }
    site.trust_domain = keys.trust_domain.clone();
    let mut further = Vec::from_iter(args.teams.then_some("teams"));
    // The Deployment of `ha` always replaces such pods.
    further.extend((args.replace_unready && !args.with.contains(&Component::Ha)).then_some("replace-unready"));
    let mut all = site.documents(&keys, &further)?;
    if let Some(tree) = &args.write {
        write(tree, &site, &further)?;
        all.retain(|document| document["kind"] == "Namespace" || document["kind"] == "Secret");
    }
    print_prerequisites(&site, &keys, &dir, args.teams);
    Ok(all.iter().map(|document| format!("---\n{}", yaml(document))).collect())
}

/// Writes the kustomize tree. An existing overlay is left unchanged, because the operator may have edited it.
fn write(tree: &Path, site: &ClusterSite, further: &[&str]) -> anyhow::Result<()> {
    let own = tree.join(site.folder());
    let is_there = own.exists();
    for (path, text) in site.tree(further) {
        let path = tree.join(path);
        if !(is_there && path.starts_with(&own)) {
            certificate::write(&path, &text, 0o644)?;
        }
    }
    let what = if is_there {
        "already exists and was not changed; the other files were regenerated"
    } else {
        "was created and is yours to edit"
    };
    eprintln!("{} {what}. Apply it with Argo CD, Flux or: kubectl apply --server-side -k {0}", own.display());
    Ok(())
}

/// Returns the image of this version, in the repository that `bin/release` has named while it built the binary.
fn default_image() -> String {
    let repository = option_env!("ISTHMUS_IMAGE_REPOSITORY").unwrap_or("isthmus");
    format!("{repository}:{}", env!("CARGO_PKG_VERSION"))
}

/// Prints the endpoint, credentials and prerequisites to standard error.
fn print_prerequisites(site: &ClusterSite, keys: &Keys, dir: &Path, serves_teams: bool) {
    let made = if keys.are_new { "were created in" } else { "were read from" };
    let (name, dir, image) = (&site.site, dir.display(), &site.image);
    eprintln!("Site {name}: the keys {made} {dir}. Keep that directory; you need it to run this command again.");
    eprintln!("  image       {image}; the nodes must have it or be able to pull it");
    if serves_teams {
        eprintln!("  S3          https://isthmus-s3.isthmus.svc:9000, for all namespaces");
    } else {
        eprintln!("  S3          https://isthmus-s3.isthmus.svc:9000, for namespaces with this label:");
        eprintln!("              kubectl label namespace NAMESPACE replication.isthmus.dev/s3-client=true");
    }
    eprintln!("  access key  {USER}, with the secret key in {}", keys.secret_key.display());
    match &keys.ca {
        Some(ca) => eprintln!("  CA          {}", ca.display()),
        None => {
            eprintln!("  CA          ca.crt in Secret isthmus-s3-tls, issued by cert-manager, which must be installed")
        }
    }
    let has = |component| site.components.contains(&component);
    let nodes = site.layout().nodes();
    if nodes > 1 {
        eprintln!("  nodes       the store needs {nodes} schedulable nodes and Kubernetes 1.30 or later; to check it:");
        eprintln!("              kubectl -n isthmus exec isthmus-store-0 -- isthmus storage nodes");
        eprintln!("              if this site ran on one node, Kubernetes refuses the change; to convert the site,");
        eprintln!("              see docs/operations/kubernetes.md");
    }
    if has(Component::Postgres) {
        eprintln!("  PostgreSQL  created by the CloudNativePG operator, which must be installed in cnpg-system");
    } else if has(Component::Ha) {
        eprintln!("  PostgreSQL  create the Secret isthmus-journal with the keys uri and ca.crt");
    }
    if has(Component::Ha) {
        eprintln!("  ha          if this site ran without ha, the new replicators wait until you delete the old one:");
        eprintln!("              kubectl -n isthmus delete statefulset isthmus-replicator --ignore-not-found");
    }
    if has(Component::Monitoring) {
        eprintln!(
            "  monitoring  the Prometheus Operator must be installed, with Prometheus in the namespace monitoring"
        );
    }
    eprintln!("  status      kubectl -n isthmus get sites,pods");
}

/// Parses a host with its port, as users type it.
fn host_and_port(typed: &str) -> anyhow::Result<(String, u16)> {
    let bare = typed.split("://").last().unwrap_or_default().trim_end_matches('/');
    let (host, port) = match bare.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, port.parse().ok()),
        _ => (bare, Some(PEER_PORT)),
    };
    let host = host.trim_start_matches('[').trim_end_matches(']');
    match port.filter(|port| is_endpoint(&format!("{host}:{port}"))) {
        Some(port) => Ok((host.into(), port)),
        None => Err(anyhow!(
            "invalid --address {typed:?}: expected a host name or IP address, such as replication.fra.example.org \
             or 10.0.0.4:30443"
        )),
    }
}

/// Checks that a size is a Kubernetes quantity. An API server would refuse an invalid one only after the other objects were
/// applied.
fn check_quantity(size: &str) -> anyhow::Result<()> {
    let digits = size.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let is_size = digits.parse::<u64>().is_ok_and(|n| n > 0)
        && ["Gi", "Ti", "Pi", "G", "T", "P"].contains(&&size[digits.len()..]);
    if is_size { Ok(()) } else { Err(anyhow!("invalid --drive-size {size:?}: expected a size such as 200Gi or 2Ti")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_text_is_an_address_or_refused(text in "[a-z0-9:./\\[\\] -]{0,40}", junk in any::<String>()) {
            for typed in [text, junk] {
                if let Ok((host, port)) = host_and_port(&typed) {
                    prop_assert!(port > 0 && !host.is_empty() && !host.contains([' ', '/', '"']));
                }
                let _ = check_quantity(&typed);
            }
        }
    }

    #[test]
    fn addresses_and_sizes_are_read_as_people_type_them() {
        for (typed, meant) in [
            ("fra.example.org", ("fra.example.org", 8443)),
            ("https://fra.example.org:443/", ("fra.example.org", 443)),
            ("10.0.0.4:30443", ("10.0.0.4", 30443)),
            ("::1", ("::1", 8443)),
            ("[::1]:9", ("::1", 9)),
        ] {
            assert_eq!(host_and_port(typed).ok(), Some((meant.0.into(), meant.1)), "{typed}");
        }
        for typed in ["", "a b", "fra:port", "fra:0", "fra:99999", "https://"] {
            assert!(host_and_port(typed).is_err(), "{typed}");
        }
        assert!(["200Gi", "2Ti", "500G"].iter().all(|size| check_quantity(size).is_ok()));
        assert!(["200", "200GB", "0Gi", "Gi", "1.5Ti", "-1Gi", ""].iter().all(|size| check_quantity(size).is_err()));
    }
}
