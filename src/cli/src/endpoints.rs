//! `isthmus endpoints`: shows where clients connect, how to log in, and the CAs that they must trust.
use super::RequestArgs;
use crate::serve::site::lines::Access;
use crate::shared::client::{api, call};
use crate::shared::config_file::ConfigFile;
use crate::shared::output::{self, or_dash};
use crate::shared::remote::Remote;
use crate::shared::socket::Error;
use crate::shared::target;
use isthmus_report::endpoints::bundle;
use isthmus_support::exit;
use std::path::Path;

const BUNDLE: &str = "ca-bundle.crt";

#[derive(clap::Args, Debug)]
pub(super) struct Args {
    /// Print only the CA bundle, with which a client trusts this site and all sites that it replicates to.
    #[arg(long, conflicts_with = "output")]
    ca: bool,
    #[command(flatten)]
    request: RequestArgs,
}

/// Prints the endpoints or the CA bundle. Exit code: 1 if the bundle was requested and lacks a site.
pub(super) async fn run(Args { ca, request: RequestArgs { socket: site, output: format } }: Args) -> Result<u8, Error> {
    let report = call(&site, api::GET_ENDPOINTS).send().await?;
    let mut all = vec![(report.site.clone(), report.own.clone())];
    all.extend(report.peers.iter().map(|(peer, it)| (peer.clone(), it.clone().unwrap_or_default())));
    if ca {
        say_all!(bundle(all.iter().filter_map(|(_, it)| it.ca.as_deref())));
        all.retain(|(_, it)| it.ca.is_none());
        for (name, _) in &all {
            eprintln!("WARNING  the bundle lacks {name}, which has no TLS or no ca.crt, or has not answered");
        }
        return Ok(if all.is_empty() { exit::OK } else { exit::DEGRADED });
    }
    output::data_or(format, &report, || {
        let rows = all.into_iter().map(|(name, it)| vec![name, or_dash(it.url), or_dash(it.console_url)]);
        say!("{}", output::table(&["SITE", "S3", "CONSOLE"], rows.collect()));

        // The secret key is shown only beside the store's configuration. A pod's output often ends up in logs.
        let has_configuration = ConfigFile::beside(&site).is_ok_and(|file| file.is_some());
        let Some(login) = Remote::of_site(&site).ok().filter(|_| has_configuration).map(|it| it.profile) else {
            say!("\nLog in with your access key and its secret key.");
            return;
        };
        let (access_key, secret_key) = (&login.keys.access_key, &login.keys.secret_key);
        say!("\nLog in at {} with access key {access_key} and secret key {secret_key}, or run:\n", report.site);
        let ca = report.own.ca.as_ref().map(|_| Path::new(BUNDLE));
        if ca.is_some() {
            say!("  {}", bundle_command(&site));
        }
        let endpoint = report.own.url.as_ref().unwrap_or(&login.endpoint);
        Access { endpoint, access_key, secret_key, ca }.lines(&report.site).iter().for_each(|line| say!("  {line}"));
        if !report.peers.is_empty() {
            say!("\nThis key works only at {}; {}.", report.site, crate::shared::gaps::SHARED_KEY);
        }
    });
    Ok(exit::OK)
}

fn bundle_command(site: &Path) -> String {
    format!("isthmus endpoints --ca{} > {BUNDLE}", target::option_for(site))
}

/// Returns the step before a failover to a peer whose CA is not among the site's own.
pub(super) async fn trust_step(site: &Path, peer: &str) -> Option<String> {
    let mut report = call(site, api::GET_ENDPOINTS).read().await.ok()?;
    let (own, theirs) = (report.own.ca?, report.peers.remove(peer)??.ca?);
    (bundle([&*own, &*theirs]) != bundle([&*own]))
        .then(|| format!("{peer} has another CA, so clients refuse it without the bundle: {}", bundle_command(site)))
}
