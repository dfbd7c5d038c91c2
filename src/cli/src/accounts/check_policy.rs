//! `isthmus policy check`: reports whether a user may perform an action, and which policy statement decides.
//!
//! The users come from a running store, or from a configuration file without a running process.
use crate::shared::client::{api, call};
use crate::shared::output::{self, Format};
use crate::shared::socket::Error;
use crate::shared::target::TargetArgs;
use anyhow::{anyhow, bail};
use isthmus_config as config;
use isthmus_support::exit;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use storage_core::access::acl::{Grant, Grantee};
use storage_core::access::{
    AccessRequest, AccessSettings, Acl, BUCKET_ARN, CONDITION_KEYS, Lists, Owner, Permission, Policy, USER_ARN, User,
    action, decide, is_condition_key,
};
use storage_core::text_file;
use storage_s3::admin::Decision;
use storage_services::account::AccountRequest;

/// The word for requests without a signature.
const ANONYMOUS: &str = "anonymous";

/// Arguments of `isthmus policy check`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Read the users from this site or store configuration instead of asking a running process, which also knows
    /// StoreUsers and users created with the CLI.
    #[arg(long, value_name = "FILE", conflicts_with_all = TargetArgs::IDS)]
    config: Option<PathBuf>,
    #[command(flatten)]
    target: TargetArgs,
    /// Apply this bucket policy, as printed by `aws s3api get-bucket-policy --query Policy --output text`. Default: none.
    #[arg(long, value_name = "FILE")]
    bucket_policy: Option<PathBuf>,
    /// Assume that this user owns the bucket. Default: no recorded owner.
    #[arg(long, value_name = "USER")]
    bucket_owner: Option<String>,
    /// Apply this bucket ACL: a canned ACL such as `public-read`, or a file with the output of `aws s3api get-bucket-acl`.
    /// Use it only for buckets that have ACLs enabled.
    #[arg(long, value_name = "NAME|FILE")]
    bucket_acl: Option<String>,
    /// Apply this object ACL: a canned ACL, or a file with the output of `aws s3api get-object-acl`.
    #[arg(long, value_name = "NAME|FILE")]
    object_acl: Option<String>,
    /// Set a condition key of the request, such as `aws:SourceIp=10.1.2.3`. Can be repeated.
    #[arg(long = "condition", value_name = "KEY=VALUE")]
    facts: Vec<String>,
    /// User name, or `anonymous`.
    user: String,
    /// Action, such as `s3:GetObject` or `admin:CreateUser`.
    action: String,
    /// Bucket, bucket and key (`photos/cat.jpg`), or ARN. Admin actions have no resource.
    resource: Option<String>,
    /// Set the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// The identity whose access is evaluated.
struct Known {
    /// The user, or `None` if no user has this name.
    user: Option<Arc<User>>,
    is_disabled: bool,
    /// Where the users are defined, for messages.
    place: String,
}

/// Evaluates the request and prints the decision. Exit code: 0 if allowed, 1 if denied, 2 if the store cannot be
/// queried, 64 if a name or file is invalid.
pub async fn run(args: &Args) -> u8 {
    let known = match &args.config {
        Some(file) => configured_user(file, &args.user),
        None => Ok(or_report!(running_store_user(&args.target, &args.user).await)),
    };
    let explained = known.and_then(|known| explain(args, &known)).inspect_err(|why| eprintln!("{why:#}"));
    let Ok(explained) = explained else { return exit::USAGE };
    output::data_or(args.output, &explained, || say!("{}", explained.why));
    if explained.allowed { exit::OK } else { exit::DEGRADED }
}

fn explain(args: &Args, known: &Known) -> anyhow::Result<Decision> {
    let user = match args.user.as_str() {
        ANONYMOUS => None,
        name => Some(known.user.as_deref().ok_or_else(|| {
            anyhow!("user {name:?} not found in {}; use {ANONYMOUS} for unsigned requests", known.place)
        })?),
    };
    if known.is_disabled {
        return Ok(Decision { allowed: false, why: format!("{} is disabled and may do nothing", args.user) });
    }
    let (action, at) = action_and_resource(args)?;
    let bucket = at.split_once('/').map_or(at, |(bucket, _)| bucket);
    let policy = args.bucket_policy.as_ref().map(|file| policy(file, bucket)).transpose()?;
    let mut facts = facts(&args.facts)?;
    if let Some(user) = user {
        let arn = format!("{USER_ARN}{}", user.name);
        let own = [("aws:username", user.name.clone()), ("aws:userid", user.name.clone()), ("aws:principalarn", arn)];
        facts.extend(own.map(|(key, value)| (key.to_owned(), vec![value])));
    }
    let is_admin = action::ADMIN.contains(&action.as_str());
    let resource = if is_admin { storage_core::access::resource("", None) } else { format!("{BUCKET_ARN}{at}") };
    let request = AccessRequest { user, action: &action, resource, facts: &facts };
    let acl = |given: &Option<String>| given.as_deref().map(acl).transpose();
    let (of_bucket, of_object) = (acl(&args.bucket_acl)?, acl(&args.object_acl)?);
    let are_counted = of_bucket.is_some() || of_object.is_some();
    let private = acl(&Some("private".into()))?.expect("it was just named");
    let of_object = Some(of_object.as_ref().unwrap_or(&private));
    let lists = Lists { of_bucket: of_bucket.as_ref().unwrap_or(&private), of_object, ignore_public: false };
    let owner = args.bucket_owner.as_deref();
    let lists = are_counted.then_some(lists);
    let verdict = decide(&request, AccessSettings { policy: policy.as_ref(), foreign: &[], owner, lists });
    Ok(Decision { allowed: verdict.is_allowed(), why: verdict.to_string() })
}

/// Returns the action in its canonical spelling, and the resource without its ARN prefix.
fn action_and_resource(args: &Args) -> anyhow::Result<(String, &str)> {
    if let Some(action) = action::ADMIN.iter().find(|name| name.eq_ignore_ascii_case(&args.action)) {
        let of_bucket = [&args.bucket_owner, &args.bucket_acl, &args.object_acl].iter().any(|option| option.is_some());
        if of_bucket || args.bucket_policy.is_some() || args.resource.as_deref().is_some_and(|given| given != "*") {
            bail!("{action} takes no resource or bucket options; for one bucket, add --condition isthmus:Bucket=NAME");
        }
        return Ok(((*action).to_owned(), ""));
    }
    let [name] = action::named(&args.action)[..] else {
        let action = &args.action;
        bail!("invalid action {action:?}: expected one S3 action, such as s3:GetObject, or one admin action");
    };
    let resource =
        args.resource.as_deref().ok_or_else(|| anyhow!("s3:{name} needs a resource, such as photos/cat.jpg"))?;
    Ok((format!("s3:{name}"), resource.strip_prefix(BUCKET_ARN).unwrap_or(resource)))
}

/// Looks up a user in a configuration file.
fn configured_user(file: &Path, name: &str) -> anyhow::Result<Known> {
    let place = file.display().to_string();
    let inspection = config::inspect(file, None, false).map_err(|problem| anyhow!("{problem}"))?;
    let problems = || inspection.problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
    match &inspection.store {
        Some(store) => Ok(Known {
            user: store.access().map_err(|problems| anyhow!(problems.join("\n")))?.by_name(name).cloned(),
            is_disabled: store.users.iter().any(|user| user.name == name && user.disabled),
            place,
        }),
        None if inspection.problems.is_empty() => Err(anyhow!("{place} has no store section, so it defines no users")),
        None => Err(anyhow!(problems())),
    }
}

/// Looks up a user in a running store.
async fn running_store_user(target: &TargetArgs, name: &str) -> Result<Known, Error> {
    let socket = target.resolve().map_err(Error::refused)?;
    let answer = call(&socket, api::CHANGE_ACCOUNTS).json(&AccountRequest::List).send().await?;
    let accounts = answer.accounts.unwrap_or_default();
    let is_disabled = accounts.users.iter().find(|user| user.name == name).is_some_and(|user| user.disabled);
    let known = |user| Known { user, is_disabled, place: format!("the store at {}", socket.display()) };
    accounts.access_of(name).map(known).map_err(|problems| Error::Refused(problems.join("; ")))
}

fn policy(file: &Path, bucket: &str) -> anyhow::Result<Policy> {
    let said = |why: String| anyhow!("{}: {why}", file.display());
    let text = text_file::read(file).map_err(|e| said(e.to_string()))?;
    let document = storage_core::json::parse(&text).map_err(|e| said(format!("invalid JSON: {e}")))?;
    let policy = Policy::parse(&document, Owner::Bucket(bucket)).map_err(said)?;
    print_warnings(&policy.warnings());
    Ok(policy)
}

/// Prints warnings to standard error, so that standard output stays readable by programs.
pub(crate) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("WARNING  {warning}");
    }
}

/// Parses an ACL from its name in S3, or from the output of the AWS CLI.
fn acl(given: &str) -> anyhow::Result<Acl> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Printed {
        owner: Named,
        grants: Vec<PrintedGrant>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct PrintedGrant {
        grantee: Named,
        permission: Permission,
    }
    #[derive(Deserialize)]
    struct Named {
        #[serde(rename = "ID")]
        id: Option<String>,
        #[serde(rename = "URI")]
        uri: Option<String>,
    }
    if let Some(canned) = Acl::canned(given) {
        return Ok(canned);
    }
    let said = |why: String| {
        anyhow!("invalid ACL {given:?}: expected a canned ACL such as public-read, or a file with an ACL: {why}")
    };
    let text = text_file::read(given).map_err(|e| said(e.to_string()))?;
    let printed: Printed = serde_json::from_str(&text).map_err(|e| said(e.to_string()))?;
    let grant = |PrintedGrant { grantee, permission }| {
        let to = match (grantee.id, grantee.uri) {
            (Some(user), _) => Grantee::User(user),
            (None, Some(group)) => Grantee::group(&group).ok_or_else(|| said(format!("unknown group {group:?}")))?,
            (None, None) => return Err(said("a grant has no grantee".into())),
        };
        Ok(Grant { to, permission })
    };
    Ok(Acl { owner: printed.owner.id, grants: printed.grants.into_iter().map(grant).collect::<Result<_, _>>()? })
}

fn facts(given: &[String]) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut facts: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for fact in given {
        let (key, value) = fact
            .split_once('=')
            .ok_or_else(|| anyhow!("invalid condition {fact:?}: expected KEY=VALUE, such as aws:SourceIp=10.1.2.3"))?;
        let key = key.to_ascii_lowercase();
        if !is_condition_key(&key) {
            bail!(
                "unsupported condition key {key:?}; supported are {}, and tag keys such as s3:ExistingObjectTag/team",
                CONDITION_KEYS.join(", ")
            );
        }
        facts.entry(key).or_default().push(value.to_owned());
    }
    Ok(facts)
}
