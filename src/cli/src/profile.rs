//! `isthmus profile`: saves the endpoints and keys of sites under names, for `--site`.

use crate::shared::input;
use crate::shared::output::{self, Format};
use crate::shared::profiles::{self, Profile};
use crate::shared::remote::Remote;
use crate::shared::socket::Error;
use anyhow::{anyhow, ensure};
use isthmus_support::exit;
use isthmus_support::https::signing::Keys;
use serde_json::json;
use std::path::{Path, PathBuf};
use storage_services::account::is_valid_name;

/// The subcommands of `isthmus profile`.
#[derive(clap::Subcommand, Debug)]
pub enum ProfileVerb {
    /// Save a site's endpoint and keys under a name.
    Add(AddArgs),
    /// List the profiles, without their secret keys.
    List {
        /// Choose the output format.
        #[arg(short, long, value_enum, default_value_t = Format::Table)]
        output: Format,
    },
    /// Remove a profile. Its keys stay valid at the site.
    Remove {
        /// Name of the profile.
        name: String,
    },
    /// Make a profile the default for --site.
    Use {
        /// Name of the profile.
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Clear the default, so that commands look for a site in the current directory.
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
}

/// Arguments of `isthmus profile add`.
#[derive(clap::Args, Debug)]
pub struct AddArgs {
    /// Name of the profile.
    name: String,
    /// Connect to this S3 endpoint.
    #[arg(long, value_name = "URL")]
    endpoint: String,
    /// Trust the CA certificates in this PEM file. Default: AWS_CA_BUNDLE, or the system's CAs.
    #[arg(long, value_name = "FILE")]
    endpoint_ca: Option<PathBuf>,
    /// Sign with this access key. Default: the keys in ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY or in AWS's variables.
    #[arg(long, value_name = "KEY", requires = "secret_key_file")]
    access_key: Option<String>,
    /// Read the secret key from this file, or from standard input for `-`.
    #[arg(long, value_name = "FILE", requires = "access_key")]
    secret_key_file: Option<PathBuf>,
    /// Overwrite a profile of the same name.
    #[arg(long)]
    replace: bool,
}

/// Runs a subcommand. Exit code: 0 on success, 64 if an argument or the profile file cannot be used.
pub fn run(verb: &ProfileVerb) -> u8 {
    let result = match verb {
        ProfileVerb::Add(args) => add(args),
        ProfileVerb::List { output } => list(*output),
        ProfileVerb::Remove { name } => remove(name),
        ProfileVerb::Use { name, .. } => choose(name.as_deref()),
    };
    result.map_or_else(|why| Error::refused(why).report(), |()| exit::OK)
}

/// Sets or clears the default profile.
fn choose(name: Option<&str>) -> anyhow::Result<()> {
    profiles::set_default(name)?;
    say!("DONE  commands without --site now use {}", name.unwrap_or("a site in the current directory"));
    if profiles::variable("ISTHMUS_SITE").is_some() {
        eprintln!("WARNING  ISTHMUS_SITE takes precedence while it is set");
    }
    Ok(())
}

fn add(args: &AddArgs) -> anyhow::Result<()> {
    let name = &args.name;
    ensure!(is_valid_name(name), "invalid profile name {name:?}: use letters, digits and . _ -");
    let keys = match args.access_key.clone().zip(args.secret_key_file.as_deref()) {
        Some((access_key, file)) => Keys { access_key, secret_key: read_secret(file)?, session_token: None },
        None => profiles::keys_of_environment()
            .map_err(|why| anyhow!("{why}, or pass --access-key and --secret-key-file"))?,
    };
    let profile = Profile::new(&args.endpoint, keys, args.endpoint_ca.as_deref())?;
    Remote::new(profile.clone())?;
    let path = profiles::change(|profiles| match profiles.insert(name.clone(), profile) {
        Some(_) if !args.replace => Err(anyhow!("profile {name} already exists; pass --replace to overwrite it")),
        _ => Ok(()),
    })?;
    let prefix = if Path::new(name).exists() { "profile:" } else { "" };
    say!("DONE  profile {name} saved in {}. Test it with: isthmus status --site {prefix}{name}", path.display());
    Ok(())
}

fn read_secret(file: &Path) -> anyhow::Result<String> {
    let text = input::read(file)?;
    let secret = text.trim_end();
    ensure!(secret.lines().count() == 1, "--secret-key-file must hold only the secret key, on one line");
    Ok(secret.into())
}

fn list(format: Format) -> anyhow::Result<()> {
    let profiles = profiles::load()?;
    let default = profiles::default();
    if format.is_data() {
        let listed = profiles.iter().map(|(name, Profile { endpoint, keys, ca_file })| {
            let is_default = default.as_ref() == Some(name);
            json!({"name": name, "endpoint": endpoint, "access_key": keys.access_key, "ca_file": ca_file, "default": is_default})
        });
        output::data(format, &Vec::from_iter(listed));
    } else if profiles.is_empty() {
        say!("There are no profiles. Create one with: isthmus profile add NAME --endpoint URL");
    } else {
        let rows = profiles.iter().map(|(name, Profile { endpoint, keys, ca_file })| {
            let ca = ca_file.as_ref().map_or("-".into(), |file| file.display().to_string());
            vec![name.clone(), endpoint.clone(), keys.access_key.clone(), ca]
        });
        say!("{}", output::table(&["NAME", "ENDPOINT", "ACCESS KEY", "CA"], rows.collect()));
        if let Some(name) = default {
            say!("\nThe default is {name}.");
        }
    }
    Ok(())
}

fn remove(name: &str) -> anyhow::Result<()> {
    profiles::change(|profiles| profiles::take(profiles, name).map(drop))?;
    if profiles::default().as_deref() == Some(name) {
        profiles::set_default(None)?;
    }
    say!("DONE  profile {name} removed");
    Ok(())
}
