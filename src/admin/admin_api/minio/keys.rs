//! `mc admin accesskey` and `mc admin user svcacct`. A service account is a further access key of its user.
use super::error::MinioError;
use super::lookup;
use super::request::{Answer, Request, empty, is_disabled, timestamp};
use crate::admin_api::escalation;
use crate::migration::policy::exchange;
use hyper::StatusCode;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};
use storage_engine::account::{AccountRequest, GivenKey, KeyChange, ListedKey, ListedUser, Secret};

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
            secret_key: given(&self.secret_key).map(Secret),
            disabled: given(&self.status).as_deref().map(is_disabled).transpose()?,
            ends_millis: given(&self.expiration).as_deref().map(parse_expiry).transpose()?,
            policy: self.policy.is_some().then_some(document),
            name: given(&self.name),
            description: given(&self.description).or(given(&self.comment)),
        };
        Ok((change, as_sent.flatten()))
    }
}

fn given(field: &Option<String>) -> Option<String> {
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

pub async fn add(request: &Request) -> Answer {
    let fields: KeyFields = request.decrypted().await?;
    let (change, as_sent) = fields.change()?;
    let ends_millis = change.ends_millis.flatten();
    let name = given(&fields.target_user).unwrap_or_else(|| request.call.caller.user.name.clone());
    let key = GivenKey { access_key: given(&fields.access_key), secret_key: change.secret_key.clone(), ends_millis };
    let added = request.change(vec![&name, key.access_key.as_deref().unwrap_or_default()], |steps, accounts| {
        let owner = lookup::user(accounts, &name)?;
        escalation::check_key(&request.call, owner, ends_millis).map_err(MinioError::denied)?;
        if accounts.users.iter().any(|user| Some(&user.name) == key.access_key.as_ref()) {
            return Err(MinioError::invalid("the access key is the name of a user; choose another"));
        }
        let key = steps.add_key(&owner.name, key.clone())?;
        steps.change_key(&key.access_key, change.clone())?;
        if let Some(original) = &as_sent {
            steps.set_key_policy_as_sent(&key.access_key, original)?;
        }
        Ok(key)
    });
    let key = added.await.inspect_err(|_| request.name_target(&format!("user {name}")))?;
    request.name_target(&format!("user {}: {}", key.user, key.access_key));
    let expiration = timestamp(ends_millis.unwrap_or(0));
    let credentials = json!({"accessKey": key.access_key, "secretKey": key.secret_key, "expiration": expiration});
    request.encrypted(json!({"credentials": credentials})).await
}

pub async fn update(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    let (change, as_sent) = request.decrypted::<KeyFields>().await?.change()?;
    let only_disables = change == KeyChange { disabled: Some(true), ..KeyChange::default() };
    let updated = request.change(vec![access_key], |steps, accounts| {
        let (owner, key) = lookup::service_key(accounts, access_key)?;
        if only_disables {
            escalation::check_revocation(&request.call, owner, access_key).map_err(MinioError::denied)?;
        } else {
            escalation::check_key(&request.call, owner, change.ends_millis.unwrap_or(key.ends_millis))
                .map_err(MinioError::denied)?;
        }
        if let Some(place) = owner.declared_in.as_ref().filter(|_| !key.is_added) {
            return Err(MinioError::invalid(format!(
                "the access key {access_key} is declared in {place}; change it there"
            )));
        }
        steps.change_key(access_key, change.clone())?;
        if let Some(original) = &as_sent {
            steps.set_key_policy_as_sent(access_key, original)?;
        }
        Ok(())
    });
    updated.await?;
    empty(StatusCode::NO_CONTENT)
}

pub async fn remove(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    let removed = request.change(vec![access_key], |steps, accounts| {
        let (owner, _) = lookup::service_key(accounts, access_key)?;
        escalation::check_revocation(&request.call, owner, access_key).map_err(MinioError::denied)?;
        Ok(steps.apply(AccountRequest::RemoveKey { access_key: access_key.to_owned() })?)
    });
    removed.await?;
    empty(StatusCode::NO_CONTENT)
}

pub async fn info(request: &Request) -> Answer {
    let access_key = request.target("accessKey")?;
    let accounts = request.accounts_about(&[access_key]).await?;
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
    let accounts = request.accounts().await?;
    let owner = lookup::user(&accounts, request.parameter("user").unwrap_or(&request.call.caller.user.name))?;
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
    let accounts = request.accounts().await?;
    let mut names = request.parameters("users");
    if request.parameter("all") == Some("true") {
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
