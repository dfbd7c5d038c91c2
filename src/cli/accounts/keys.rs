//! `isthmus key`. Names, policies and one's own keys go through the admin API, because the socket has no user.
use super::{KeyArgs, KeyVerb, Named, print, print_answer, read};
use crate::RequestArgs;
use crate::client::{api, call};
use crate::explain_access::print_warnings;
use crate::remote::Remote;
use crate::socket::Error;
use anyhow::anyhow;
use clap::{ArgGroup, Subcommand};
use isthmus_support::exit;
use std::path::PathBuf;
use storage_core::access::user_policy_warnings;
use storage_services::account::{AccountAnswer, AccountList, ListedUser};

// This repeats variants of `KeyVerb`, which is a released, exhaustive enum and so cannot get new variants or fields.
#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Create another access key for yourself or a user, and print the secret key once.
    Add {
        /// Name of the user. Default: your own.
        user: Option<String>,
        #[command(flatten)]
        details: Details,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// List access keys and their users, without secrets.
    List {
        /// List only your own keys, which needs no admin action.
        #[arg(long)]
        own: bool,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Show an access key and its user.
    Show(Named),
    /// Change the secret, name, policy or expiry time of an access key.
    #[command(group(ArgGroup::new("change").required(true).multiple(true).args(
        ["name", "description", "policy_file", "no_policy", "secret_key_file", "expires", "no_expiry"]
    )))]
    Set {
        /// The access key.
        access_key: String,
        #[command(flatten)]
        details: Details,
        /// Remove the key's policy, so that it has all permissions of its user.
        #[arg(long, conflicts_with = "policy_file")]
        no_policy: bool,
        /// Read the new secret key from this file, or `-` for standard input.
        #[arg(long, value_name = "FILE")]
        secret_key_file: Option<PathBuf>,
        /// Expire the key at this time, such as 2027-01-31T00:00:00Z.
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// Remove the key's expiry time.
        #[arg(long, conflicts_with = "expires")]
        no_expiry: bool,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Disable an access key.
    Disable(Named),
    /// Enable a disabled access key.
    Enable(Named),
    /// Remove an access key permanently.
    Remove(Named),
    /// Create a new access key for a user, and expire the others after an overlap.
    Rotate {
        /// Name of the user.
        user: String,
        /// How long the old keys stay valid, such as `24h` or `30m`.
        #[arg(long, value_name = "TIME", default_value = "24h")]
        overlap: String,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        request: RequestArgs,
    },
}

#[derive(clap::Args, Debug, Default, PartialEq)]
pub(crate) struct Details {
    /// Label the key with this name.
    #[arg(long)]
    name: Option<String>,
    /// Say what the key is for.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Limit the key to what both its user and the IAM policy in this JSON file allow.
    #[arg(long, value_name = "FILE")]
    policy_file: Option<PathBuf>,
}

impl Details {
    fn settings(self, key: &KeyArgs) -> anyhow::Result<api::KeySettings> {
        let given = key.given()?;
        let mut policy = None;
        if let Some(file) = &self.policy_file {
            // The API would take a file that contains `null` for no policy.
            let fields = serde_json::from_str(&read(file)?);
            let document =
                serde_json::Value::Object(fields.map_err(|e| anyhow!("{}: invalid JSON: {e}", file.display()))?);
            print_warnings(&user_policy_warnings(&document));
            policy = Some(document);
        }
        Ok(api::KeySettings {
            name: self.name,
            description: self.description,
            policy,
            ends_millis: given.ends_millis,
            secret_key: given.secret_key,
            ..api::KeySettings::default()
        })
    }
}

impl KeyCommand {
    /// Runs the command and returns its exit code.
    pub async fn run(self) -> Result<u8, Error> {
        let verb = match self {
            Self::Add { user: Some(user), details, key, request } if details == Details::default() => {
                KeyVerb::Add { user, key, request }
            }
            Self::Add { user, details, key, request } => {
                let settings = details.settings(&key).map_err(Error::refused)?;
                let query = [("user", user.as_deref()), ("access_key", key.access_key.as_deref())];
                let query = Vec::from_iter(query.into_iter().filter_map(|(name, value)| Some((name, value?))));
                return send(&request, api::ADD_KEY, &query, &settings, "key created").await;
            }
            Self::Set { access_key, details, no_policy, secret_key_file, expires, no_expiry, request } => {
                let key = KeyArgs { access_key: None, secret_key_file, expires };
                let settings = details.settings(&key).map_err(Error::refused)?;
                let settings = api::KeySettings { remove_policy: no_policy, remove_expiry: no_expiry, ..settings };
                return send(&request, api::CHANGE_KEY, &[("access_key", &access_key)], &settings, "changed").await;
            }
            Self::List { own: true, request } => return list_own(&request).await,
            Self::List { own: false, request } => KeyVerb::List(request),
            Self::Show(of) => KeyVerb::Show(of),
            Self::Disable(of) => KeyVerb::Disable(of),
            Self::Enable(of) => KeyVerb::Enable(of),
            Self::Remove(of) => KeyVerb::Remove(of),
            Self::Rotate { user, overlap, key, request } => KeyVerb::Rotate { user, overlap, key, request },
        };
        Ok(super::key(&verb).await)
    }
}

async fn send(
    request: &RequestArgs,
    operation: api::Operation<AccountAnswer>,
    query: &[(&str, &str)],
    settings: &api::KeySettings,
    done: &str,
) -> Result<u8, Error> {
    let remote = Remote::of_site(&request.socket)?;
    let answer = call(&request.socket, operation).through(&remote).query(query).json(settings).send().await?;
    Ok(print_answer(request.output, &answer, done))
}

async fn list_own(request: &RequestArgs) -> Result<u8, Error> {
    let remote = Remote::of_site(&request.socket)?;
    let own = call(&request.socket, api::LIST_KEYS).through(&remote).send().await?;
    let users = vec![ListedUser { name: own.user, keys: own.keys, ..ListedUser::default() }];
    print::keys(&AccountList { users, ..AccountList::default() }, request.output);
    Ok(exit::OK)
}
