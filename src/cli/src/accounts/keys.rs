//! `isthmus key`. Names, policies and one's own keys go through the admin API, because the socket has no user.
use super::{
    KeyArgs, Named, ask, bucket_key, change_one, list, print, print_answer, print_key, revoke, rotate, show, view_key,
};
use crate::RequestArgs;
use crate::accounts::check_policy::print_warnings;
use crate::shared::client::{api, call};
use crate::shared::input;
use crate::shared::remote::Remote;
use crate::shared::socket::Error;
use anyhow::anyhow;
use clap::{ArgGroup, Subcommand};
use isthmus_support::exit;
use std::path::PathBuf;
use storage_core::access::user_policy_warnings;
use storage_services::account::AccountRequest::{AddKey, DisableKey, RemoveKey};
use storage_services::account::{AccountAnswer, AccountList, AccountRequest, GivenKey, ListedUser};

/// The subcommands of `isthmus key`.
#[derive(Subcommand, Debug)]
pub(crate) enum KeyCommand {
    /// Create an access key for one bucket, for yourself or for a user, and print the secret key once.
    Add {
        /// Name of the user, whom --bucket creates if needed. Default: your own, or one named after the bucket.
        user: Option<String>,
        /// Limit the key to the objects of this bucket. A new user's key works at every site that shares accounts.
        #[arg(long, value_name = "BUCKET[/PREFIX]", conflicts_with = "policy_file")]
        bucket: Option<String>,
        /// Choose what the key may do there. Only read-write includes deleting, and history lets it create keys with --at.
        /// Default: read-write.
        #[arg(long, value_parser = ["read", "write", "read-write", "history"], requires = "bucket")]
        access: Option<String>,
        /// Make the key read-only, and show it the bucket as it was at this time: an age such as 2h, or a time with a zone.
        #[arg(long, value_name = "TIME", requires = "bucket")]
        at: Option<String>,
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
    Show(OneKey),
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
        /// Expire the key after a duration such as 90d, or at a time such as 2027-01-31T00:00:00Z.
        #[arg(long, value_name = "TIME")]
        expires: Option<String>,
        /// Remove the key's expiry time.
        #[arg(long, conflicts_with = "expires")]
        no_expiry: bool,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// Disable an access key.
    Disable(OneKey),
    /// Enable a disabled access key.
    Enable(OneKey),
    /// Remove an access key permanently. Keys created with it stay valid, so use `revoke` after a leak.
    Remove(OneKey),
    /// Disable a leaked access key and all keys created with it, also those of other users, and check that every peer refuses them.
    Revoke(OneKey),
    /// Create a new access key for a user, and expire the others after an overlap.
    Rotate {
        /// Name of the user.
        user: String,
        /// How long the old keys stay valid, such as `7d` or `30m`.
        #[arg(long, value_name = "TIME", default_value = "24h")]
        overlap: String,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        request: RequestArgs,
    },
}

#[derive(clap::Args, Debug)]
pub(crate) struct OneKey {
    /// The access key, as `isthmus key list` shows it.
    #[arg(value_name = "ACCESS_KEY")]
    name: String,
    #[command(flatten)]
    request: RequestArgs,
}

impl OneKey {
    /// Applies the change that `request_for` makes of the access key.
    async fn change(self, request_for: impl FnOnce(String) -> AccountRequest, done: &str) -> u8 {
        let change = request_for(self.name.clone());
        change_one(&Named { name: self.name, request: self.request }, change, done).await
    }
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
    fn settings(self, given: GivenKey) -> anyhow::Result<api::KeySettings> {
        let mut policy = None;
        if let Some(file) = &self.policy_file {
            // The API would take a file that contains `null` for no policy.
            let fields = storage_core::json::parse(input::read(file)?);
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
        match self {
            Self::Add { user: Some(user), bucket: None, details, key, request, .. }
                if details == Details::default() =>
            {
                let change = AddKey { user: user.clone(), key: key.given().map_err(Error::refused)? };
                let answer = ask(&request, &change).await?;
                Ok(print_key(&request, &answer, &format!("key for {user} created")).await)
            }
            Self::Add { user, bucket: Some(path), access, at: Some(at), details, key, request } => {
                if access.is_some_and(|access| access != "read") {
                    return Err(Error::refused("a key with --at can only read; leave out --access"));
                }
                let key = key.given().map_err(Error::refused)?;
                let settings = details.settings(key.clone()).map_err(Error::refused)?;
                let (path, user) = (path.trim_start_matches("s3://"), user.as_deref());
                let wanted = view_key::Wanted { path, at: &at, user, access_key: key.access_key.as_deref() };
                view_key::add(&request, wanted, &settings).await
            }
            Self::Add { user, bucket, access, details, key, request, .. } => {
                let key = key.given().map_err(Error::refused)?;
                let mut settings = details.settings(key.clone()).map_err(Error::refused)?;
                if let Some(path) = bucket.as_deref().map(|path| path.trim_start_matches("s3://")) {
                    let policy = bucket_key::policy(path, access.as_deref().unwrap_or("read-write"))?;
                    bucket_key::warn(&request, path).await;
                    if let Some(answer) = bucket_key::issue(&request, user.as_deref(), &policy, key.clone()).await? {
                        return print_and_label(&request, &answer, &settings).await;
                    }
                    eprintln!("NOTE  the key can do only what its user may already do in {path}");
                    settings.policy = Some(policy.document);
                }
                let query = [("user", user.as_deref()), ("access_key", key.access_key.as_deref())];
                let query = Vec::from_iter(query.into_iter().filter_map(|(name, value)| Some((name, value?))));
                let answer = send(&request, api::ADD_KEY, &query, &settings).await?;
                Ok(print_key(&request, &answer, "key created").await)
            }
            Self::Set { access_key, details, no_policy, secret_key_file, expires, no_expiry, request } => {
                let key = KeyArgs { access_key: None, secret_key_file, expires };
                let settings = key.given().and_then(|key| details.settings(key)).map_err(Error::refused)?;
                let settings = api::KeySettings { remove_policy: no_policy, remove_expiry: no_expiry, ..settings };
                let answer = send(&request, api::CHANGE_KEY, &[("access_key", &access_key)], &settings).await?;
                Ok(print_answer(request.output, &answer, "changed"))
            }
            Self::Revoke(OneKey { name, request }) => revoke::run(&request, &name).await,
            Self::List { own: true, request } => list_own(&request).await,
            Self::List { own: false, request } => Ok(list(&request, print::keys).await),
            Self::Show(OneKey { name, request }) => Ok(show(&Named { name, request }, print::key).await),
            Self::Disable(key) => {
                Ok(key.change(|access_key| DisableKey { access_key, disabled: true }, "disabled").await)
            }
            Self::Enable(key) => {
                Ok(key.change(|access_key| DisableKey { access_key, disabled: false }, "enabled").await)
            }
            Self::Remove(key) => Ok(key.change(|access_key| RemoveKey { access_key }, "removed").await),
            Self::Rotate { user, overlap, key, request } => rotate::run(&request, &user, &overlap, &key).await,
        }
    }
}

/// Prints a key that an account request has created, and then gives it the name that such a request cannot carry.
async fn print_and_label(request: &RequestArgs, answer: &AccountAnswer, with: &api::KeySettings) -> Result<u8, Error> {
    let new = answer.key.clone().unwrap_or_default();
    print_answer(request.output, answer, &format!("key for {} created", new.user));
    if with.name.is_some() || with.description.is_some() {
        send(request, api::CHANGE_KEY, &[("access_key", &new.access_key)], with).await?;
    }
    Ok(exit::OK)
}

async fn send(
    request: &RequestArgs,
    operation: api::Operation<AccountAnswer>,
    query: &[(&str, &str)],
    settings: &api::KeySettings,
) -> Result<AccountAnswer, Error> {
    let remote = Remote::of_site(&request.socket)?;
    call(&request.socket, operation).through(&remote).query(query).json(settings).send().await
}

async fn list_own(request: &RequestArgs) -> Result<u8, Error> {
    let remote = Remote::of_site(&request.socket)?;
    let own = call(&request.socket, api::LIST_KEYS).through(&remote).send().await?;
    let users = vec![ListedUser { name: own.user, keys: own.keys, ..ListedUser::default() }];
    print::keys(&AccountList { users, ..AccountList::default() }, request.output);
    Ok(exit::OK)
}
