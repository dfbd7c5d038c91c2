//! Creates a key that reads a bucket as it was at an earlier time.
//!
//! Sites share managed users, but not their configured administrators. An administrator's key therefore goes to a user that
//! is created for the bucket's history. Anybody else gets a key of their own.
use super::accounts::{ATTACH, CREATE_KEY, CREATE_POLICY, CREATE_USER};
use super::keys::{self, KeyError};
use crate::operations::ViewKey;
use isthmus_report::history::{exact_time, read_past_time};
use std::collections::BTreeSet;
use storage_core::access::view::{READ_HISTORY, View, reader_name, reader_policy};
use storage_core::access::{self, ADMIN_BUCKET, User};
use storage_object::Error;
use storage_s3::admin::{AccessQuestion, AdminCall, check_for_history};
use storage_services::account::AccountRequest::{AddPolicy, AddUser};
use storage_services::account::{GivenKey, KeyChange, NewKey, Transaction};

/// The number of characters of the prefix that fit into a key's name, beside the bucket and the time.
const LABEL_PREFIX_CHARS: usize = 36;

/// A request for the key of a view.
pub struct ViewRequest {
    pub bucket: String,
    pub prefix: String,
    /// An age, or a time with a zone.
    pub at: String,
    pub user: Option<String>,
    pub access_key: Option<String>,
    pub change: KeyChange,
}

impl ViewRequest {
    /// Authorizes the request, and creates the key.
    pub async fn run(&self, call: &AdminCall) -> Result<ViewKey, KeyError> {
        let at_millis =
            read_past_time(&self.at, call.objects.now_millis()).map_err(|why| Error::Invalid(why.to_string()))?;
        let view = View { bucket: self.bucket.clone(), prefix: self.prefix.clone(), at_millis };

        // Only a caller who may read the history learns what it covers.
        check_reader(call, &call.caller.user, &view).await?;
        Box::pin(call.objects.reader.past_bucket(&view.bucket, at_millis)).await.map_err(|error| match error {
            Error::Conflict(why) => Error::Invalid(why),
            Error::NoSuchBucket(name) => {
                let advice = format!("if it was removed earlier, `isthmus bucket restore {name}` shows its history");
                Error::Invalid(format!("this site knows of no bucket {name} at {}; {advice}", exact_time(at_millis)))
            }
            error => error,
        })?;

        let name = self.change.name.clone().unwrap_or_else(|| label(&view));
        let change = KeyChange { policy: Some(Some(view.policy())), name: Some(name), ..self.change.clone() };

        let creates_users = [CREATE_USER, CREATE_POLICY, ATTACH, CREATE_KEY].iter().all(|it| call.caller.may(it));
        let default = if creates_users { reader_name(&view.bucket) } else { call.caller.user.name.clone() };
        let owner = self.user.clone().unwrap_or(default);
        let user = call.accounts.now().users.by_name(&owner).cloned();
        let is_new_user = user.is_none();
        let key = match user {
            None if creates_users => self.add_reader(call, &owner, &change).await?,
            user => {
                keys::authorize(call, CREATE_KEY, Some(&owner))?;
                if let Some(user) = user.filter(|it| it.name != call.caller.user.name) {
                    check_reader(call, &user, &view).await?;
                }
                remove_expired_views(call, &owner).await?;
                keys::add(call, &owner, self.access_key.as_deref(), &change, None).await?
            }
        };
        Ok(ViewKey { key, at: at_millis, is_new_user })
    }

    /// Creates a user who may read the bucket's history. Its first key never exists without the view.
    async fn add_reader(&self, call: &AdminCall, user: &str, change: &KeyChange) -> Result<NewKey, KeyError> {
        let (policy, document) = (reader_name(&self.bucket), reader_policy(&self.bucket));
        let (secret_key, ends_millis) = (change.secret_key.clone(), change.ends_millis.flatten());
        let given = GivenKey { access_key: self.access_key.clone(), secret_key, ends_millis };

        let add = |steps: &mut Transaction<'_>| {
            match steps.list_about(&[&policy]).policies.iter().find(|it| it.name == policy) {
                None => {
                    _ = steps.apply(AddPolicy { policy: policy.clone(), document: document.clone(), replace: false })?
                }
                Some(held) if held.document == document => {}
                Some(_) => {
                    Err(Error::Invalid(format!("policy {policy} exists with other permissions; remove it first")))?
                }
            }
            let request =
                AddUser { user: user.into(), policies: vec![policy.clone()], groups: Vec::new(), key: given.clone() };
            let key = steps.apply(request)?.unwrap_or_default();
            steps.change_key(&key.access_key, change.clone())?;
            Ok(key)
        };
        call.accounts.transact_as(&call.caller.credentials, add).await
    }
}

/// Returns the default name of a view's key, which must be one short line.
fn label(view: &View) -> String {
    let mut prefix = String::from_iter(view.prefix.chars().filter(|it| !it.is_control()).take(LABEL_PREFIX_CHARS));
    if prefix != view.prefix {
        prefix += "...";
    }
    View { prefix, ..view.clone() }.to_string()
}

/// Removes a user's expired keys of views, or a job that creates one every day would reach the limit of keys.
async fn remove_expired_views(call: &AdminCall, user: &str) -> Result<(), KeyError> {
    let accounts = call.accounts.list_keys_of(user).await?;
    let views = accounts.policies.iter().filter(|policy| View::of_policy(&policy.document).is_some());
    let views = BTreeSet::from_iter(views.map(|policy| &policy.name));

    let now = call.objects.now_millis();
    for key in accounts.users.iter().filter(|it| it.name == user).flat_map(|it| &it.keys) {
        let is_view = key.policy.as_ref().is_some_and(|name| views.contains(name));
        if is_view && key.ends_millis.is_some_and(|ends| ends <= now) {
            // A caller who may not remove keys can still add one.
            drop(keys::remove(call, &key.access_key).await);
        }
    }
    Ok(())
}

/// Checks that a user may read everything in a view. The store checks each request again, so this only fails early.
async fn check_reader(call: &AdminCall, user: &User, view: &View) -> Result<(), KeyError> {
    let conditions = [(ADMIN_BUCKET.to_owned(), view.bucket.clone()), ("s3:prefix".to_owned(), view.prefix.clone())];
    let objects = access::resource(&view.bucket, Some(&format!("{}*", view.prefix)));
    let bucket = access::resource(&view.bucket, None);

    for (action, resource) in
        [(READ_HISTORY, &bucket), ("s3:ListBucketVersions", &bucket), ("s3:GetObjectVersion", &objects)]
    {
        let question =
            AccessQuestion { action: action.into(), resource: resource.clone(), conditions: conditions.clone().into() };
        let decision = check_for_history(&call.caller, user, &question).await?;
        if !decision.allowed {
            let (name, why, bucket) = (&user.name, decision.why, &view.bucket);
            return Err(KeyError::Unreadable(format!(
                "{name} may not do {action} on {resource}: {why}. An administrator can create a key that may create views: \
                 isthmus key add --bucket {bucket} --access history"
            )));
        }
    }
    Ok(())
}
