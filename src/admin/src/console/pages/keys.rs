//! The page on which users manage their own access keys and secret, and the form for a new key of any user.
use super::pager::Pager;
use super::{Reply, Visit};
use crate::api::operations::{self as api, KeySettings};
use crate::console::client::bucket_path;
use crate::console::error::{Error, Result};
use crate::console::session::is_same_token;
use hyper::StatusCode;
use serde_json::{Value as Json, json};
use storage_services::account::Secret;
use storage_services::account::grants::{bucket_policy, bucket_policy_name};

const PAGE_ROWS: usize = 50;
/// The maximum size of a key's policy. Any user can send one, and parsing multiplies its size.
const POLICY_BYTES_MAX: usize = 64 << 10;

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let login = visit.client.keys.as_ref().ok_or_else(Error::logged_out)?;
    let refusal = |why: &str| Reply::Page("keys.html", json!({ "refusal": why }));
    if login.session_token.is_some() {
        return Ok(refusal("A key would outlast your single sign-on. Ask an administrator for a user with keys."));
    }
    let mut own = match visit.client.call(api::LIST_KEYS, &[]).await {
        Err(error) if error.status() == StatusCode::FORBIDDEN => {
            return Ok(refusal(error.message.rsplit(": ").next().unwrap_or_default()));
        }
        answer => answer?,
    };
    let keys = std::mem::take(&mut own.keys);
    let current = keys.iter().find(|key| key.access_key == login.access_key).cloned().unwrap_or_default();
    let (rows, pager) = Pager::select(&visit.params, ("/keys", "page"), PAGE_ROWS, keys, |key, text| {
        key.name.iter().chain([&key.access_key]).any(|label| label.to_lowercase().contains(text))
    })?;
    let values = json!({ "own": own, "current": current, "rows": rows, "pager": pager, "now": visit.now_millis() });
    Ok(Reply::Page("keys.html", values))
}

pub async fn create(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let settings = KeySettings {
        name: params.typed("label").map(String::from),
        description: params.typed("description").map(String::from),
        ends_millis: expiry(visit)?.or(params.number("latest")?),
        policy: policy(visit)?,
        ..KeySettings::default()
    };
    let answer = visit.client.submit(api::ADD_KEY, &[("user", params.text("user"))], settings).await?;
    Ok(Reply::result(json!({ "key": answer.key })))
}

/// Changes a key. Only the edited fields are sent, so that a policy from `mc` keeps its original form.
pub async fn edit(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let access_key = params.required("access_key")?;
    let own = visit.client.call(api::LIST_KEYS, &[]).await?;
    let key = own.keys.iter().find(|key| key.access_key == access_key);
    let key = key.filter(|key| key.policy.as_deref().unwrap_or_default() == params.text("policy"));
    let key = key.ok_or_else(|| Error::invalid("This key has been changed or removed. Reload the page."))?;
    let changed = |field: &str, held: Option<&str>| {
        Some(params.text(field).trim().to_owned()).filter(|text| text != held.unwrap_or_default())
    };
    let held = key.policy.as_ref().and_then(|name| own.policies.get(name));
    let policy = policy(visit)?;
    let settings = KeySettings {
        name: changed("label", key.name.as_deref()),
        description: changed("description", key.description.as_deref()),
        remove_policy: policy.is_none() && held.is_some(),
        policy: policy.filter(|policy| Some(policy) != held),
        ends_millis: expiry(visit)?,
        remove_expiry: params.has("never"),
        secret_key: None,
    };
    visit.client.submit(api::CHANGE_KEY, &[("access_key", access_key)], settings).await?;
    Ok(Reply::done("/keys", format!("The key {access_key} was saved.")))
}

/// Replaces the secret of the login's key, which ends every login with that key.
pub async fn change_secret(visit: &Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    let login = visit.client.keys.as_ref().ok_or_else(Error::logged_out)?;
    if !is_same_token(params.required("current")?, &login.secret_key) {
        return Err(Error::new(StatusCode::FORBIDDEN, "The current secret key is wrong."));
    }
    let secret = params.required("secret_key")?;
    if secret != params.required("repeated")? {
        return Err(Error::invalid("The two new secret keys differ."));
    }
    let settings = KeySettings { secret_key: Some(Secret(secret.to_owned())), ..KeySettings::default() };
    visit.client.submit(api::CHANGE_KEY, &[("access_key", &login.access_key)], settings).await?;
    Ok(Reply::done("/login", "Your secret key was changed. Log in with the new one."))
}

pub fn expiry(visit: &Visit<'_>) -> Result<Option<u64>> {
    match visit.params.number("days")? {
        Some(36_501..) => Err(Error::invalid("Enter at most 36,500 days.")),
        days => Ok(days.map(|days| visit.now_millis() + days * 86_400_000)),
    }
}

/// Returns the name and the document of the policy for the one bucket that a form grants.
pub fn grant(visit: &Visit<'_>) -> Result<Option<(String, Json)>> {
    let Some(level) = visit.params.typed("level") else { return Ok(None) };
    let level = serde_json::from_value(json!(level)).map_err(|_| Error::invalid("Choose a permission."))?;
    let (bucket, prefix) = (visit.params.text("grant_bucket").trim(), visit.params.text("grant_prefix"));
    bucket_path(bucket)?;
    Ok(Some((bucket_policy_name(bucket, prefix, level), bucket_policy(bucket, prefix, level))))
}

fn policy(visit: &Visit<'_>) -> Result<Option<Json>> {
    if let Some((_, document)) = grant(visit)? {
        return Ok(Some(document));
    }
    let Some(text) = visit.params.typed("document") else { return Ok(None) };
    if text.len() > POLICY_BYTES_MAX {
        return Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, "The policy is too large."));
    }
    let document = visit.params.json("document")?;
    if document.is_object() { Ok(Some(document)) } else { Err(Error::invalid("The policy must be a JSON object.")) }
}
