//! Selects the site that a command addresses: an admin socket, an endpoint or a profile.
//!
//! Commands pass their site around as a path. A profile is the path `profile:NAME`, and an endpoint is its URL, optionally
//! followed by `#` and a CA file. [`remote`] tells them from the path of a socket.
use super::profile::file::{self, Profile};
use super::remote::Remote;
use super::{RequestArgs, output::Format, socket};
use crate::words::printable;
use clap::error::ErrorKind;
use clap::{ArgMatches, Command, FromArgMatches};
use std::ops::Deref;
use std::path::{Path, PathBuf};

const PROFILE_PREFIX: &str = "profile:";

/// The options that select a site on the network.
#[derive(clap::Args, Debug)]
pub(super) struct RemoteArgs {
    /// Connect to the site of this profile. Default: ISTHMUS_PROFILE, unless another option selects a site.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["endpoint", "endpoint_ca"])]
    profile: Option<String>,
    /// Connect to this S3 endpoint, with the keys in ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY or in AWS's variables.
    #[arg(long, value_name = "URL")]
    endpoint: Option<String>,
    /// Trust the CA certificates in this PEM file for --endpoint. Default: AWS_CA_BUNDLE, or the system's CAs.
    #[arg(long, value_name = "FILE", requires = "endpoint")]
    endpoint_ca: Option<String>,
}

impl RemoteArgs {
    /// Returns the site that the options or the environment select, if any, after checking that its keys are available.
    pub fn resolve(&self) -> Result<Option<PathBuf>, String> {
        let site = match (&self.endpoint, self.profile.clone().or_else(|| file::variable("ISTHMUS_PROFILE"))) {
            (Some(url), _) => {
                let ca = self.endpoint_ca.as_ref().map(|file| format!("#{file}")).unwrap_or_default();
                PathBuf::from(file::parse_endpoint(url)? + &ca)
            }
            (None, Some(name)) => format!("{PROFILE_PREFIX}{name}").into(),
            (None, None) => return Ok(None),
        };
        remote(&site)?;
        Ok(Some(site))
    }
}

/// The options that select a site.
#[derive(clap::Args, Debug)]
pub(super) struct TargetArgs {
    /// Connect to this admin socket or site directory. The default finds a site in or directly below the current
    /// directory.
    #[arg(long, value_name = "PATH", value_parser = socket::find)]
    #[arg(conflicts_with_all = ["profile", "endpoint", "endpoint_ca"])]
    socket: Option<PathBuf>,
    #[command(flatten)]
    remote: RemoteArgs,
}

impl TargetArgs {
    /// Whether an option selects the site.
    pub fn is_given(&self) -> bool {
        self.socket.is_some() || self.remote.profile.is_some() || self.remote.endpoint.is_some()
    }

    /// Returns the selected site.
    pub fn resolve(&self) -> Result<PathBuf, String> {
        match &self.socket {
            Some(socket) => Ok(socket.clone()),
            None => self.remote.resolve()?.map_or_else(|| socket::find("."), Ok),
        }
    }
}

/// Whether a site is reached over the network.
pub(super) fn is_remote(site: &Path) -> bool {
    [PROFILE_PREFIX, "http://", "https://"].iter().any(|prefix| site.to_string_lossy().starts_with(prefix))
}

/// Returns the client for a site on the network, or `None` for a socket.
pub(super) fn remote(site: &Path) -> Result<Option<Remote>, String> {
    let Some(text) = site.to_str().filter(|_| is_remote(site)) else { return Ok(None) };
    Remote::cached(text, || match (text.strip_prefix(PROFILE_PREFIX), text.split_once('#')) {
        (Some(name), _) => file::find(name),
        (None, Some((url, ca))) => Profile::new(url, file::keys_of_environment()?, Some(Path::new(ca))),
        (None, None) => Profile::new(text, file::keys_of_environment()?, None),
    })
    .map(Some)
}

/// The site that the command line selects.
#[derive(Debug)]
pub struct Target(PathBuf);

impl Deref for Target {
    type Target = PathBuf;

    fn deref(&self) -> &PathBuf {
        &self.0
    }
}

/// The options behind [`RequestArgs`].
#[derive(clap::Args)]
struct RequestOptions {
    #[command(flatten)]
    target: Target,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// Lets clap parse a type by converting other options, because it cannot derive one field from several of them.
macro_rules! parsed_from {
    ($parsed:ty, $options:ty, $convert:expr) => {
        impl FromArgMatches for $parsed {
            fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
                let convert: fn($options) -> Result<Self, String> = $convert;
                convert(<$options>::from_arg_matches(matches)?)
                    .map_err(|why| clap::Error::raw(ErrorKind::ValueValidation, printable(&why)))
            }

            fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
                Self::from_arg_matches(matches).map(|parsed| *self = parsed)
            }
        }

        impl clap::Args for $parsed {
            fn augment_args(command: Command) -> Command {
                <$options>::augment_args(command)
            }

            fn augment_args_for_update(command: Command) -> Command {
                <$options>::augment_args_for_update(command)
            }
        }
    };
}

parsed_from!(Target, TargetArgs, |options| options.resolve().map(Target));
parsed_from!(RequestArgs, RequestOptions, |options| Ok(RequestArgs {
    socket: options.target.0,
    output: options.output
}));
