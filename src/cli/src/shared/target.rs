//! Selects the site that a command addresses: an admin socket, an endpoint or a profile.
//!
//! Commands pass their site around as a path. A profile is the path `profile:NAME`, and an endpoint is its URL, optionally
//! followed by `#` and a CA file. [`remote`] tells them from the path of a socket.
use super::hints::{self, Place};
use super::output::Format;
use super::profiles::{self, Profile};
use super::remote::Remote;
use super::socket;
use crate::RequestArgs;
use anyhow::{Context, bail, ensure};
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, FromArgMatches};
use isthmus_support::words::{printable, shell_word};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

const PROFILE_PREFIX: &str = "profile:";

/// The site that this process's command addresses, if the user has named it.
static NAMED: OnceLock<Named> = OnceLock::new();

/// A site, and how the user has named it.
struct Named {
    site: PathBuf,
    /// The value of `--site` or of ISTHMUS_SITE.
    name: String,
    /// The options that a suggested command repeats. The variable needs none.
    options: String,
}

/// The options that select a site.
#[derive(clap::Args, Debug, Default)]
pub(crate) struct TargetArgs {
    /// Use the site with this profile, directory or S3 endpoint. An endpoint needs ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY.
    /// Default: ISTHMUS_SITE, then the default profile, then a site in or directly below the current directory.
    #[arg(short = 's', long = "site", value_name = "NAME|DIR|URL")]
    pub selected: Option<String>,
    /// Trust the CA certificates in this PEM file for a --site URL. Default: AWS_CA_BUNDLE, or the system's CAs.
    #[arg(long, value_name = "FILE")]
    endpoint_ca: Option<String>,
}

impl TargetArgs {
    /// The IDs of these options, for others that conflict with them.
    pub const IDS: [&str; 2] = ["selected", "endpoint_ca"];

    /// Whether an option selects the site.
    pub fn is_given(&self) -> bool {
        self.selected.is_some()
    }

    /// Returns the selected site, and remembers its name for the commands that the output suggests.
    pub fn resolve(&self) -> anyhow::Result<PathBuf> {
        let site = self.locate()?;
        if let Some(name) = self.name() {
            let given = [("site", &self.selected), ("endpoint-ca", &self.endpoint_ca)];
            let spelled = given.iter().filter_map(|(option, value)| Some(format_option(option, value.as_deref()?)));
            NAMED.get_or_init(|| Named { site: site.clone(), name, options: spelled.collect() });
        }
        Ok(site)
    }

    /// Returns the value of `--site`, or else that of ISTHMUS_SITE.
    fn name(&self) -> Option<String> {
        self.selected.clone().or_else(|| profiles::variable("ISTHMUS_SITE"))
    }

    fn locate(&self) -> anyhow::Result<PathBuf> {
        socket::find(self.selection()?.as_deref().unwrap_or(".")).map_err(anyhow::Error::msg)
    }

    /// Returns the selected site, if any, after checking that its keys are available. A local path is returned as it was typed.
    pub fn selection(&self) -> anyhow::Result<Option<String>> {
        let of_profile = |name: String| format!("{PROFILE_PREFIX}{name}");
        let typed = self.name();
        // A script that still sets this variable must not change another site than it means.
        let has_removed_variable = profiles::variable("ISTHMUS_PROFILE").is_some();
        ensure!(typed.is_some() || !has_removed_variable, "ISTHMUS_PROFILE selects no site; set ISTHMUS_SITE instead");

        let default = typed.is_none().then(profiles::default).flatten().map(of_profile);
        if let Some(profile) =
            default.as_ref().filter(|_| Path::new("site.yaml").exists() || Path::new(socket::SOCKET).exists())
        {
            bail!("this is a site's directory, and there is a default profile; add `--site .` or `--site {profile}`");
        }
        let typed = typed.or(default);
        let mut site = typed.as_deref().map(interpret).transpose()?;
        if let Some(ca) = &self.endpoint_ca {
            let url = site.filter(|site| site.contains("://")).context("--endpoint-ca needs --site with a URL")?;
            site = Some(format!("{url}#{ca}"));
        }
        site.as_deref().map(Path::new).map(remote).transpose()?;
        Ok(site)
    }
}

/// Decides whether the value of `--site` is a URL, a profile or a local path.
fn interpret(typed: &str) -> anyhow::Result<String> {
    if typed.contains("://") {
        return profiles::parse_endpoint(typed);
    }
    if typed.contains('/') || typed.starts_with(PROFILE_PREFIX) {
        return Ok(typed.into());
    }
    let is_profile = profiles::load().map(|profiles| profiles.contains_key(typed));
    if Path::new(typed).exists() {
        ensure!(
            !is_profile.unwrap_or_default(),
            "{typed} is both a profile and a local path; write {PROFILE_PREFIX}{typed} or ./{typed}"
        );
        return Ok(typed.into());
    }
    ensure!(
        is_profile?,
        "site {typed:?} not found: expected a profile, a directory or a URL; see `isthmus profile list`"
    );
    Ok(format!("{PROFILE_PREFIX}{typed}"))
}

/// Returns the site that an argument names in the way of `--site`.
pub(crate) fn find(typed: &str) -> anyhow::Result<PathBuf> {
    socket::find(&interpret(typed)?).map_err(anyhow::Error::msg)
}

fn format_option(option: &str, value: &str) -> String {
    format!(" --{option} {}", printable(&shell_word(value)))
}

/// Returns what a suggested command needs in order to address this site: the user's own `--site`, or nothing for the default one.
pub(crate) fn option_for(site: &Path) -> String {
    if let Some(named) = NAMED.get().filter(|named| named.site == site) {
        return named.options.clone();
    }
    if TargetArgs::default().locate().is_ok_and(|default| default == site) {
        return String::new();
    }
    let text = site.to_string_lossy();
    match text.split_once('#').filter(|_| is_remote(site)) {
        Some((url, ca)) => format_option("site", url) + &format_option("endpoint-ca", ca),
        None => format_option("site", &text),
    }
}

/// Returns the option for another site, if the user can name it in the same way as this one: by a directory beside this site's,
/// or by a profile. Otherwise the command is for another machine, where it needs none.
pub(crate) fn option_for_peer(peer: &str) -> String {
    let Some(Named { site, name, .. }) = NAMED.get() else { return String::new() };
    if peer.is_empty() || peer.contains(['/', '.']) {
        return String::new();
    }
    if is_remote(site) {
        let has_profile = interpret(peer).is_ok_and(|found| found.starts_with(PROFILE_PREFIX));
        return if has_profile { format_option("site", peer) } else { String::new() };
    }
    let beside = Path::new(name).with_file_name(peer).to_string_lossy().into_owned();
    if find(&beside).is_ok_and(|socket| socket.exists()) { format_option("site", &beside) } else { String::new() }
}

/// Completes the commands in a message of `site`, so that they work when pasted.
pub(crate) fn addressed(message: &str, site: &Path) -> String {
    let own = std::cell::LazyCell::new(|| option_for(site));
    hints::complete(message, |place| match place {
        Place::Here => String::clone(&own),
        Place::Named(peer) => option_for_peer(peer),
        Place::There => String::new(),
    })
}

/// Like [`addressed`], for the site that the user has named.
pub(crate) fn hinted(message: &str) -> String {
    NAMED.get().map_or_else(|| message.into(), |named| addressed(message, &named.site))
}

/// Prints a line that was formatted from `template`. Only a template with a command can get `--site`, so that values such as
/// object keys stay as they are.
pub(crate) fn print_line(template: &str, line: &str) {
    let line = if template.contains("isthmus ") { hinted(line) } else { line.to_owned() };
    say_all!(line + "\n");
}

/// Whether a site is reached over the network.
pub(crate) fn is_remote(site: &Path) -> bool {
    [PROFILE_PREFIX, "http://", "https://"].iter().any(|prefix| site.to_string_lossy().starts_with(prefix))
}

/// Returns the client for a site on the network, or `None` for a socket.
pub(crate) fn remote(site: &Path) -> anyhow::Result<Option<Remote>> {
    let Some(text) = site.to_str().filter(|_| is_remote(site)) else { return Ok(None) };
    Remote::cached(text, || match (text.strip_prefix(PROFILE_PREFIX), text.split_once('#')) {
        (Some(name), _) => profiles::find(name),
        (None, Some((url, ca))) => Profile::new(url, profiles::keys_of_environment()?, Some(Path::new(ca))),
        (None, None) => Profile::new(text, profiles::keys_of_environment()?, None),
    })
    .map(Some)
}

/// The options behind [`RequestArgs`], which resolves the site while it is parsed.
#[derive(clap::Args)]
struct RequestOptions {
    #[command(flatten)]
    target: TargetArgs,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

impl FromArgMatches for RequestArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let RequestOptions { target, output } = RequestOptions::from_arg_matches(matches)?;
        let invalid = |why: anyhow::Error| clap::Error::raw(ErrorKind::ValueValidation, printable(&format!("{why:#}")));
        Ok(RequestArgs { socket: target.resolve().map_err(invalid)?, output })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|parsed| *self = parsed)
    }
}

impl clap::Args for RequestArgs {
    fn augment_args(command: Command) -> Command {
        RequestOptions::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        RequestOptions::augment_args_for_update(command)
    }
}
