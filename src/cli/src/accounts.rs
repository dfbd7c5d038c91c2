//! `isthmus user`, `group`, `policy` and `key`: manage the accounts of a running store.
//!
//! The store keeps these accounts; the commands never write a configuration file. Configured accounts are read-only here.
mod bucket_key;
pub mod check_policy;
pub(super) mod keys;
mod print;
mod revoke;
mod rotate;
mod view_key;

use super::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::gaps::SHARED_KEY;
use crate::shared::input;
use crate::shared::output::{self, Format};
use crate::shared::socket::Error;
use anyhow::anyhow;
use clap::Subcommand;
use isthmus_rule::accept::parse_duration;
use isthmus_rule::days::parse_days;
use isthmus_rule::resource::shared::Duration;
use isthmus_support::exit;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;
use std::path::PathBuf;
use storage_core::clock::{Clock, SystemClock};
use storage_services::account::AccountRequest::{
    AddGroup, AddPolicy, AddUser, Attach, Detach, DisableKey, DisableUser, Export, Inherit, List, RemoveGroup,
    RemoveKey, RemovePolicy, RemoveUser, Replace,
};
use storage_services::account::{
    AccountAnswer, AccountList, AccountRequest, GivenKey, Holder, ListedUser, ManagedAccounts, Secret,
};

/// The subcommands of `isthmus user`.
#[derive(Subcommand, Debug)]
pub enum UserVerb {
    /// Create a user with an access key, and print the secret key once.
    Add {
        /// User name, as used in policies and `${aws:username}`.
        name: String,
        /// Attach this policy, such as readonly or readwrite. Can be repeated. A user without policies or groups has no permissions.
        #[arg(long = "policy", value_name = "NAME")]
        policies: Vec<String>,
        /// Add the user to this group. Can be repeated.
        #[arg(long = "group", value_name = "NAME")]
        groups: Vec<String>,
        #[command(flatten)]
        key: KeyArgs,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// List all users, including those in the configuration.
    List(RequestArgs),
    /// Show a user's policies, groups and keys.
    Show(Named),
    /// Disable a user, including its keys, sessions, listeners and inventories.
    Disable(Named),
    /// Enable a disabled user.
    Enable(Named),
    /// Remove a user and its keys. Its buckets and objects are kept.
    Remove(Named),
    /// Give a recreated user the buckets and grants of earlier users of the same name.
    Inherit(Named),
    /// Attach policies or groups to a user.
    Attach(UserParts),
    /// Detach policies or groups from a user.
    Detach(UserParts),
    /// Print the users, groups and policies created with the CLI, including secret keys, for `import` at another site.
    Export(RequestArgs),
    /// Import another site's `export`, replacing the previous import from that site.
    Import {
        /// Output of `export`, or `-` for standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Name of the other site.
        #[arg(long, value_name = "NAME")]
        from: String,
        #[command(flatten)]
        request: RequestArgs,
    },
}

/// The subcommands of `isthmus group`.
#[derive(Subcommand, Debug)]
pub enum GroupVerb {
    /// Create a group.
    Add(GroupParts),
    /// List all groups, including those in the configuration.
    List(RequestArgs),
    /// Show a group's policies and members.
    Show(Named),
    /// Remove a group that has no members.
    Remove(Named),
    /// Attach policies to a group.
    Attach(GroupParts),
    /// Detach policies from a group.
    Detach(GroupParts),
}

/// The subcommands of `isthmus policy`.
#[derive(Subcommand, Debug)]
pub enum PolicyVerb {
    /// Create a named policy.
    Add {
        /// Name of the policy.
        name: String,
        /// IAM policy document in JSON, or `-` for standard input.
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Overwrite an existing policy of this name.
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        request: RequestArgs,
    },
    /// List all policies, including those in the configuration.
    List(RequestArgs),
    /// Print a policy as JSON.
    Show(Named),
    /// Remove a policy that is not attached to any user or group.
    Remove(Named),
    /// Check whether a user may perform an action, and show the deciding policy statement.
    Check(Box<check_policy::Args>),
}

/// Arguments of the subcommands that take the name of one user, group, policy or access key.
#[derive(clap::Args, Debug)]
pub struct Named {
    /// Name of the user, group or policy, or the access key.
    name: String,
    #[command(flatten)]
    request: RequestArgs,
}

/// Arguments that name a user and the policies and groups to attach or detach.
#[derive(clap::Args, Debug)]
pub struct UserParts {
    /// Name of the user.
    name: String,
    /// Name of a policy. Can be repeated.
    #[arg(long = "policy", value_name = "NAME", required_unless_present = "groups")]
    policies: Vec<String>,
    /// Name of a group. Can be repeated.
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
    #[command(flatten)]
    request: RequestArgs,
}

/// Arguments that name a group and the policies to attach or detach.
#[derive(clap::Args, Debug)]
pub struct GroupParts {
    /// Name of the group.
    name: String,
    /// Name of a policy. Can be repeated.
    #[arg(long = "policy", value_name = "NAME", required = true)]
    policies: Vec<String>,
    #[command(flatten)]
    request: RequestArgs,
}

/// Options for a new access key: its expiry, and existing credentials to reuse (for example from MinIO) instead of random ones.
#[derive(clap::Args, Debug)]
pub struct KeyArgs {
    /// Use this access key. Default: a random one.
    #[arg(long, value_name = "KEY")]
    access_key: Option<String>,
    /// Read the secret key from this file, or `-` for standard input. Default: a random one.
    #[arg(long, value_name = "FILE")]
    secret_key_file: Option<PathBuf>,
    /// Expire the key after a duration such as 90d, or at a time such as 2027-01-31T00:00:00Z. Default: never.
    #[arg(long, value_name = "TIME")]
    expires: Option<String>,
}

impl KeyArgs {
    fn given(&self) -> anyhow::Result<GivenKey> {
        let secret = self.secret_key_file.as_deref().map(input::read).transpose()?;
        let ends_millis = self.expires.as_ref().map(|text| {
            let date = text.parse::<jiff::Timestamp>().ok().and_then(|at| u64::try_from(at.as_millisecond()).ok());
            let date = date.or_else(|| SystemClock.now_millis().checked_add(duration_millis(text)?));
            date.ok_or_else(|| anyhow!("invalid time {text:?}: expected a form such as 90d or 2027-01-31T00:00:00Z"))
        });
        Ok(GivenKey {
            access_key: self.access_key.clone(),
            secret_key: secret.map(|text| Secret(text.trim_end().to_owned())),
            ends_millis: ends_millis.transpose()?,
        })
    }
}

/// Parses a duration such as `90d` or `1h30m`.
pub(super) fn duration_millis(text: &str) -> Option<u64> {
    parse_days(text).ok().map(|days| u64::from(days) * 86_400_000).or_else(|| parse_duration(&Duration(text.into())))
}

/// Runs an `isthmus user` subcommand. Exit code: 0 on success, 2 if the result is unknown, 64 if the request was refused.
pub async fn user(verb: &UserVerb) -> u8 {
    let disable = |of: &Named, disabled| DisableUser { user: of.name.clone(), disabled };
    let parts = |of: &UserParts| (Holder::User(of.name.clone()), of.policies.clone(), of.groups.clone());
    match verb {
        UserVerb::List(request) => list(request, print::users).await,
        UserVerb::Show(of) => show(of, print::user).await,
        UserVerb::Add { name, policies, groups, key, request } => {
            let (user, policies, groups) = (name.clone(), policies.clone(), groups.clone());
            let change = key.given().map(|key| AddUser { user, policies, groups, key });
            apply_and_print(request, change, &format!("user {name} created")).await
        }
        UserVerb::Disable(of) => change_one(of, disable(of, true), "disabled").await,
        UserVerb::Enable(of) => change_one(of, disable(of, false), "enabled").await,
        UserVerb::Remove(of) => change_one(of, RemoveUser { user: of.name.clone() }, "removed").await,
        UserVerb::Inherit(of) => apply_and_print(&of.request, Ok(Inherit { user: of.name.clone() }), "inherited").await,
        UserVerb::Attach(of) => {
            let (to, policies, groups) = parts(of);
            apply_and_print(&of.request, Ok(Attach { to, policies, groups }), "attached").await
        }
        UserVerb::Detach(of) => {
            let (from, policies, groups) = parts(of);
            apply_and_print(&of.request, Ok(Detach { from, policies, groups }), "detached").await
        }
        UserVerb::Export(request) => {
            output::data(Format::Json, &or_report!(ask(request, &Export).await).export);
            exit::OK
        }
        UserVerb::Import { file, from, request } => {
            let accounts = input::read(file).and_then(|text| {
                parse_export(&text).map_err(|e| anyhow!("{}: invalid user export: {e}", file.display()))
            });
            let change = accounts.map(|accounts| Replace { from: format!("site {from}"), accounts, kept: None });
            apply_and_print(request, change, "imported").await
        }
    }
}

/// Parses an export. Any other JSON object would pass for an empty one, and remove the accounts of the previous import.
fn parse_export(text: &str) -> serde_json::Result<ManagedAccounts> {
    let fields: BTreeMap<String, IgnoredAny> = serde_json::from_str(text)?;
    if !["users", "groups", "policies"].iter().any(|field| fields.contains_key(*field)) {
        return Err(serde::de::Error::custom("expected the output of `isthmus user export`"));
    }
    storage_core::json::parse(text)
}

/// Runs an `isthmus group` subcommand. Exit code: 0 on success, 2 if the result is unknown, 64 if the request was refused.
pub async fn group(verb: &GroupVerb) -> u8 {
    let holder = |of: &GroupParts| (Holder::Group(of.name.clone()), of.policies.clone());
    match verb {
        GroupVerb::List(request) => list(request, print::groups).await,
        GroupVerb::Show(of) => show(of, print::group).await,
        GroupVerb::Add(of) => {
            let change = AddGroup { group: of.name.clone(), policies: of.policies.clone() };
            apply_and_print(&of.request, Ok(change), &format!("group {} created", of.name)).await
        }
        GroupVerb::Remove(of) => change_one(of, RemoveGroup { group: of.name.clone() }, "removed").await,
        GroupVerb::Attach(of) => {
            let (to, policies) = holder(of);
            apply_and_print(&of.request, Ok(Attach { to, policies, groups: Vec::new() }), "attached").await
        }
        GroupVerb::Detach(of) => {
            let (from, policies) = holder(of);
            apply_and_print(&of.request, Ok(Detach { from, policies, groups: Vec::new() }), "detached").await
        }
    }
}

/// Runs an `isthmus policy` subcommand. Exit code: 0 on success, 2 if the result is unknown, 64 if the request was refused.
pub async fn policy(verb: &PolicyVerb) -> u8 {
    match verb {
        PolicyVerb::List(request) => list(request, print::policies).await,
        PolicyVerb::Show(of) => show(of, print::policy).await,
        PolicyVerb::Add { name, file, replace, request } => {
            let document = input::read(file).and_then(|text| {
                storage_core::json::parse(&text).map_err(|e| anyhow!("{}: invalid JSON: {e}", file.display()))
            });
            let (policy, replace) = (name.clone(), *replace);
            let change = document.map(|document| AddPolicy { policy, document, replace });
            apply_and_print(request, change, &format!("policy {name} saved")).await
        }
        PolicyVerb::Remove(of) => change_one(of, RemovePolicy { policy: of.name.clone() }, "removed").await,
        PolicyVerb::Check(args) => check_policy::run(args).await,
    }
}

/// Removes, disables or enables an account or a key, and names it in the output for people.
async fn change_one(Named { name, request }: &Named, change: AccountRequest, done: &str) -> u8 {
    or_report!(ask(request, &change).await);
    if request.output.is_data() {
        return output::done(request.output, done);
    }
    say!("DONE  {done} {name}");
    if matches!(change, RemoveKey { .. } | DisableKey { disabled: true, .. }) {
        let site = crate::shared::target::option_for(&request.socket);
        eprintln!("NOTE  keys created with it stay valid. If it has leaked, run: isthmus key revoke {name}{site}");
    }
    exit::OK
}

async fn ask(request: &RequestArgs, change: &AccountRequest) -> Result<AccountAnswer, Error> {
    call(&request.socket, api::CHANGE_ACCOUNTS).json(change).send().await
}

/// Asks for a change, and prints what was done.
async fn apply_and_print(request: &RequestArgs, change: anyhow::Result<AccountRequest>, done: &str) -> u8 {
    let Ok(change) = change.inspect_err(|why| eprintln!("{why:#}")) else { return exit::USAGE };
    crate::accounts::check_policy::print_warnings(&isthmus_admin::api::warnings::of_request(&change));
    print_answer(request.output, &or_report!(ask(request, &change).await), done)
}

/// Prints a new key, with a warning if it belongs to a configured user, whom no other site gets.
async fn print_key(request: &RequestArgs, answer: &AccountAnswer, done: &str) -> u8 {
    if let Some(key) = answer.key.as_ref().filter(|_| !request.output.is_data())
        && let Ok(all) = accounts(request).await
        && let Some(ListedUser { name, declared_in: Some(place), .. }) = all.users.iter().find(|it| it.name == key.user)
    {
        eprintln!("WARNING  this key works only at this site, because {name} is declared in {place}; {SHARED_KEY}");
    }
    print_answer(request.output, answer, done)
}

fn print_answer(format: Format, answer: &AccountAnswer, done: &str) -> u8 {
    match (format, &answer.key) {
        (format @ (Format::Json | Format::Yaml), Some(key)) => output::data(format, key),
        (_, Some(key)) => {
            say!("DONE  {done}\n\naccess key  {}\nsecret key  {}\n", key.access_key, key.secret_key.0);
            say!("The secret is not shown again.");
        }
        (format, None) => return output::done(format, done),
    }
    exit::OK
}

async fn accounts(request: &RequestArgs) -> Result<AccountList, Error> {
    Ok(ask(request, &List).await?.accounts.unwrap_or_default())
}

async fn list(request: &RequestArgs, print: fn(&AccountList, Format)) -> u8 {
    print(&or_report!(accounts(request).await), request.output);
    exit::OK
}

async fn show(of: &Named, print: fn(&AccountList, &str, Format) -> bool) -> u8 {
    if print(&or_report!(accounts(&of.request).await), &of.name, of.request.output) {
        return exit::OK;
    }
    Error::Refused(format!("{:?} not found; run `list` to see what exists", of.name)).report()
}
