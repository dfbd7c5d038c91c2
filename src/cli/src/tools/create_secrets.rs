//! `isthmus tools create-secrets`: creates a site's missing Secrets in a cluster. The Helm chart runs it in a hook Job.
use isthmus_admin::setup::is_site;
use isthmus_config::install::secrets::{Wanted, api};
use isthmus_config::setup::documents::trust_domain;
use isthmus_support::exit;
use std::path::PathBuf;

/// Arguments of `isthmus tools create-secrets`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Create the Secrets for this site.
    #[arg(long, value_name = "NAME", value_parser = site)]
    site: String,
    /// Use this SPIFFE trust domain [default: NAME.isthmus.internal].
    #[arg(long, value_name = "DOMAIN")]
    trust_domain: Option<String>,
    /// Create isthmus-tls and isthmus-store-tls, the certificates of the replicator and the store.
    #[arg(long)]
    site_certificates: bool,
    /// Add this host name or IP address to a new replicator certificate.
    #[arg(long, value_name = "HOST", requires = "site_certificates")]
    peer_host: Option<String>,
    /// Create isthmus-s3-tls, and publish its CA in the ConfigMap isthmus-s3-ca.
    #[arg(long)]
    s3_certificate: bool,
    /// Add this host name or IP address to the S3 certificate. Repeat for several hosts.
    #[arg(long, value_name = "HOST", requires = "s3_certificate")]
    s3_host: Vec<String>,
    /// Create isthmus-users, with the secret key of the user admin.
    #[arg(long)]
    admin: bool,
    /// Create isthmus-console, with the key of the console's login cookies.
    #[arg(long)]
    console: bool,
    /// Create isthmus-user-NAME, with the keys of this user. Repeat for several users.
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// Connect with this kubeconfig [default: the pod's service account].
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Create the Secrets in this namespace [default: that of the kubeconfig or pod].
    #[arg(long, value_name = "NAME")]
    namespace: Option<String>,
}

fn site(name: &str) -> Result<String, &'static str> {
    is_site(name).then(|| name.into()).ok_or("use 1 to 32 lower-case letters, digits and hyphens, such as fra")
}

/// Creates the Secrets. Exit code: 0 if all exist now, 2 if a request failed, 64 if an existing Secret does not fit.
pub async fn run(args: Args) -> u8 {
    let wanted = Wanted {
        trust_domain: args.trust_domain.unwrap_or_else(|| trust_domain(&args.site)),
        site: args.site,
        site_certificates: args.site_certificates,
        peer_host: args.peer_host,
        s3_certificate: args.s3_certificate,
        s3_hosts: args.s3_host,
        admin: args.admin,
        console: args.console,
        users: args.user,
    };
    match api::create(&wanted, args.kubeconfig, args.namespace).await {
        Ok(created) if created.is_empty() => say!("All Secrets exist."),
        Ok(created) => say!("Created these Secrets: {}.", created.join(", ")),
        Err(error) => {
            eprintln!("isthmus: {error}");
            return match error {
                api::Error::Refused(_) => exit::USAGE,
                api::Error::Request { .. } => exit::UNKNOWN,
            };
        }
    }
    exit::OK
}
