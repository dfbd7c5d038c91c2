//! What the commands for peers and rules share: their subject, and the resources behind them.
use super::client::{api, call};
use super::output;
use super::socket::Error;
use crate::RequestArgs;
use isthmus_report::Kind;
use isthmus_report::resources::ResourceReport;
use isthmus_rule::accept::parse_bytes;
use isthmus_rule::resource::shared::Bytes;
use isthmus_support::exit;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// Timeout of a change to resources. The other site may have to call back, and both wait until their resources are applied.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(45);

/// Arguments of a command for one peer.
#[derive(clap::Args, Debug)]
pub(crate) struct OnePeer {
    /// Name of the peer.
    #[arg(value_name = "PEER")]
    pub name: String,
    #[command(flatten)]
    pub request: RequestArgs,
}

/// Arguments of a command for one rule.
#[derive(clap::Args, Debug)]
pub(crate) struct OneRule {
    /// Name of the rule, or of a bucket that has only one.
    #[arg(value_name = "RULE")]
    pub name: String,
    #[command(flatten)]
    pub request: RequestArgs,
}

/// The value of an option that turns a setting on or off.
#[derive(clap::ValueEnum, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Switch {
    On,
    Off,
}

/// Converts a rate such as `10MB/s` to a resource's quantity. Other units, which may mean bits, are refused.
pub(crate) fn rate(text: &str) -> Result<String, &'static str> {
    let quantity = text.trim_end_matches("/s").trim_end_matches('B').replace('K', "k").replace("ki", "Ki");
    let is_valid = ["", "none"].contains(&text) || parse_bytes(&Bytes(quantity.clone())).is_ok();
    is_valid.then_some(quantity).ok_or("expected a whole number of bytes per second, such as 10Mi, 10MiB/s or 10MB/s")
}

/// Sends a request for the rule `name`. If there is no such rule, a bucket of that name stands for its only rule.
pub(crate) async fn for_rule<T>(
    site: &Path,
    name: &str,
    request: impl AsyncFn(&str) -> Result<T, Error>,
) -> Result<T, Error> {
    let refusal = match request(name).await {
        Err(refusal @ Error::Refused(_)) => refusal,
        other => return other,
    };
    let Ok(report) = call(site, api::GET_STATUS).send().await else { return Err(refusal) };
    // A rejected rule has no link, and an imported bucket's rule has no resource.
    let is_stored = list(site, Kind::Rule).await.is_ok_and(|rules| rules.iter().any(|rule| rule.name == name));
    if is_stored || report.links.iter().any(|link| link.rule == name) {
        return Err(refusal);
    }
    let rules: BTreeSet<&str> =
        report.links.iter().filter(|link| link.bucket == name).map(|link| &*link.rule).collect();
    match &Vec::from_iter(rules)[..] {
        [] => Err(refusal),
        [rule] => {
            eprintln!("Bucket {name} stands for rule {rule}.");
            request(rule).await
        }
        rules => Err(Error::Refused(format!("bucket {name} has several rules; name one of {}", rules.join(", ")))),
    }
}

/// Lists the resources of one kind, including rejected ones.
pub(crate) async fn list(site: &Path, kind: Kind) -> Result<Vec<ResourceReport>, Error> {
    let mut resources = call(site, api::LIST_RESOURCES).send().await?;
    resources.retain(|resource| resource.kind == kind.word());
    Ok(resources)
}

/// A resource and its state, as a list prints them for programs.
#[derive(Serialize)]
pub(crate) struct Listed<'a, T> {
    #[serde(flatten)]
    pub resource: &'a ResourceReport,
    pub status: T,
}

pub(crate) fn manager(resource: &ResourceReport) -> &str {
    resource.managed_by.as_deref().unwrap_or("isthmus")
}

/// Prints a resource's manifest.
pub(crate) async fn show(request: &RequestArgs, kind: Kind, name: &str) -> Result<u8, Error> {
    let resource = list(&request.socket, kind).await?.into_iter().find(|resource| resource.name == name);
    let resource = resource
        .ok_or_else(|| Error::Refused(format!("{} {name:?} not found; run `list` to see what exists", kind.word())))?;
    output::data_or(request.output, &resource, || {
        say!("# {}, managed by {}", resource.place, manager(&resource));
        say_all!(resource.yaml);
    });
    Ok(exit::OK)
}
