//! `mc admin accesskey` and `mc admin user svcacct`. A service account is a further access key of its user.
use super::error::MinioError;
use super::lookup;
use super::request::{Answer, Request, empty, is_disabled, timestamp};
use crate::api::accounts::{CREATE_KEY, LIST_KEYS, REMOVE_KEY, UPDATE_KEY};
use crate::api::keys;
use hyper::StatusCode;
use isthmus_backend::migration::policy::exchange;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use storage_services::account::{AccountList, KeyChange, ListedKey, ListedUser, Secret};

/// The body that creates a key or, with the prefix `new`, changes one. An empty field is not set.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct KeyFields {
    target_user: Option<String>,
    access_key: Option<String>,
    #[serde(alias = "newSecretKey")]
    secret_key: Option<String>,
    #[serde(alias = "newStatus")]
    status: Option<String>,
    #[serde(alias = "newPolicy")]
    policy: Option<Value>,
    #[serde(alias = "newName")]
    name: Option<String>,
    #[serde(alias = "newDescription")]
    description: Option<String>,
    /// The name of the description in older clients.
    #[serde(alias = "newComment")]
    comment: Option<String>,
    #[serde(alias = "newExpiration")]
    expiration: Option<String>,
}

impl KeyFields {
    /// Returns the change, and the original of its policy if that was translated.
    fn change(&self) -> Result<(KeyChange, Option<Value>), MinioError> {
        let received = self.policy.as_ref().filter(|policy| !is_blank(policy)).map(exchange::receive);
        let received = received.transpose().map_err(MinioError::invalid_policy)?;
        let (document, as_sent) = received.map(|policy| (policy.document, policy.as_sent)).unzip();
        let change = KeyChange {
            secret_key: non_empty(&self.secret_key).map(Secret),
            disabled: non_empty(&self.status).as_deref().map(is_disabled).transpose()?,
            ends_millis: non_empty(&self.expiration).as_deref().map(parse_expiry).transpose()?,
            policy: self.policy.is_some().then_some(document),
            name: non_empty(&self.name),
            description: non_empty(&self.description).or(non_empty(&self.comment)),
        };
        Ok((change, as_sent.flatten()))
    }
}

fn non_empty(field: &Option<String>) -> Option<String> {
    field.clone().filter(|text| !text.is_empty())
}

/// Whether a document is `{}` or has only blank fields, which asks for all of the user's permissions.
fn is_blank(policy: &Value) -> bool {
    policy.as_object().is_some_and(|fields| fields.values().all(|value| value.is_null() || value == ""))
}

/// Parses an expiry time. The clients write "never" as the start of 1970 or of the year 1.
fn parse_expiry(text: &str) -> Result<Option<u64>, MinioError> {
    let time: Timestamp =
        text.parse().map_err(|error| MinioError::invalid(format!("invalid expiry time {text:?}: {error}")))?;
    Ok(u64::try_from(time.as_millisecond()).ok().filter(|millis| *millis > 0))
}

/// Returns the user that a request names, by default the caller. MinIO's clients name a user by its access key.
fn user_name<'a>(request: &'a Request, named: Option<&'a str>) -> &'a str {
    let caller = &request.call.caller;
    named.filter(|name| !name.is_empty() && *name != caller.access_key).unwrap_or(&caller.user.name)
}

/// Lists a service account with its user, if the caller has an action for it.
async fn look_up_service_account(
    request: &Request,
    action: &'static str,
    access_key: &str,
) -> Result<AccountList, MinioError> {
    let accounts = request.accounts_about(&[access_key]).await?;
    if !request.call.caller.may(action) {
        keys::find(&request.call, action, &accounts, access_key)?;
    }
    lookup::service_key(&accounts, access_key)?;
    Ok(accounts)
}

/// Lists at least these users with all of their keys, if the caller may see them.
async fn look_up_users(request: &Request, names: &[&str]) -> Result<AccountList, MinioError> {
    let call = &request.call;
    if call.caller.may(LIST_KEYS) {
        return request.accounts().await;
    }
    names.iter().try_for_each(|name| keys::authorize(call, LIST_KEYS, Some(*name)))?;
    Ok(call.accounts.list_keys_of(&call.caller.user.name).await?)
}

pub async fn add(request: &Request) -> Answer {
    let fields: KeyFields = request.decrypted().await?;
    let (change, as_sent) = fields.change()?;
    let ends_millis = change.ends_millis.flatten();
    let name = user_name(request, fields.target_user.as_deref());
    let added = async {
        keys::authorize(&request.call, CREATE_KEY, Some(name))?;
        let accounts = request.accounts_about(&[name]).await?;
        let owner = &lookup::user(&accounts, name)?.name;
        let access_key = non_empty(&fields.access_key);
        Ok::<_, MinioError>(keys::add(&request.call, owner, access_key.as_deref(), &change, as_sent.as_ref()).await?)
    };
    let key = added.await.inspect_err(|_| request.name_target(&format!("user {name}")))?;
    request.name_target(&format!("user {}: {}", key.user, key.access_key));
    let expiration = timestamp(ends_millis.unwrap_or(0));
    let credentials = json!({"accessKey": key.access_key, "secretKey": key.secret_key, "expiration": expiration});
    request.encrypted(json!({"credentials": credentials})).await
}

pub async fn update(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    let (change, as_sent) = request.decrypted::<KeyFields>().await?.change()?;
    look_up_service_account(request, UPDATE_KEY, access_key).await?;
    keys::change(&request.call, access_key, &change, as_sent.as_ref()).await?;
    empty(StatusCode::NO_CONTENT)
}

pub async fn remove(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    look_up_service_account(request, REMOVE_KEY, access_key).await?;
    keys::remove(&request.call, access_key).await?;
    empty(StatusCode::NO_CONTENT)
}

pub async fn info(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    let accounts = look_up_service_account(request, LIST_KEYS, access_key).await?;
    let (owner, key) = lookup::service_key(&accounts, access_key)?;
    let policy = match &key.policy {
        Some(name) => lookup::document(&request.call.accounts, &accounts, name).unwrap_or_default(),
        None => lookup::combined_policy(&request.call.accounts, &accounts, owner),
    };
    let mut info = describe(owner, key);
    info["policy"] = policy.to_string().into();
    info["expiration"] = key.ends_millis.map(timestamp).into();
    info["userType"] = "Service Account".into();
    info["userProvider"] = "builtin".into();
    request.encrypted(info).await
}

/// Lists the keys of one user, by default those of the caller.
pub async fn list(request: &Request) -> Answer {
    let name = user_name(request, request.parameter("user"));
    let accounts = look_up_users(request, &[name]).await?;
    let owner = lookup::user(&accounts, name)?;
    request.encrypted(json!({"accounts": describe_all(owner)})).await
}

/// Lists the keys of several users. As in MinIO, unknown users are skipped.
pub async fn list_by_user(request: &Request) -> Answer {
    let kind = request.parameter("listType").unwrap_or("all");
    if !matches!(kind, "all" | "users-only" | "svcacc-only") {
        return Err(MinioError::unsupported(
            "temporary credentials are not stored, so only users and their keys can be listed",
        ));
    }
    let mut names = Vec::from_iter(request.parameters("users").into_iter().map(|name| user_name(request, Some(name))));
    let accounts = look_up_users(request, &names).await?;
    if request.parameter("all") == Some("true") {
        if !request.call.caller.may(LIST_KEYS) {
            // After exactly this message, `mc` asks for the caller's own keys.
            return Err(MinioError::denied("Access Denied."));
        }
        names = accounts.users.iter().map(|user| user.name.as_str()).collect();
    } else if names.is_empty() {
        names.push(&request.call.caller.user.name);
    }
    let mut listed = json!({});
    for owner in names.into_iter().filter_map(|name| lookup::user(&accounts, name).ok()) {
        let keys = if kind == "users-only" { Vec::new() } else { describe_all(owner) };
        if kind != "svcacc-only" || !keys.is_empty() {
            listed[&owner.name] = json!({"serviceAccounts": keys});
        }
    }
    request.encrypted(listed).await
}

fn describe_all(owner: &ListedUser) -> Vec<Value> {
    lookup::service_keys(owner).map(|key| describe(owner, key)).collect()
}

fn describe(owner: &ListedUser, key: &ListedKey) -> Value {
    json!({
        "accessKey": key.access_key,
        "parentUser": owner.name,
        "accountStatus": if key.disabled { "off" } else { "on" },
        "impliedPolicy": key.policy.is_none(),
        "name": key.name,
        "description": key.description,
        // `mc` crashes on a listed key without a time.
        "expiration": timestamp(key.ends_millis.unwrap_or(0)),
    })
}
