//! The accounts of a store: the users, groups, policies and access keys that currently apply to S3 requests.
//!
//! [`Accounts`] holds one snapshot, the `roster`, which every request reads. It combines two kinds of account. Configured
//! accounts come from the configuration file, which `fresh` reloads. Managed accounts (`managed`) are changed at run time by
//! the CLI, StoreUser resources and peers (`commands`, `follow`). An invalid change leaves the snapshot as it was. A
//! `transaction` makes several changes at once, and can give a configured user more keys (`added_keys`).
//!
//! `assume` issues temporary credentials (`session`), also for web identities (`issuer`, `jwt`). `history` and `recreated`
//! keep a new user from inheriting the buckets and grants of a deleted user of the same name. `principal` finds the user on
//! whose behalf long-running work runs. Authorization is in `access`.
mod added_keys;
mod as_sent;
mod assume;
mod bearer;
mod commands;
mod follow;
mod fresh;
mod history;
mod issuer;
mod jwt;
mod list;
mod managed;
mod policy_warnings;
mod principal;
mod recreated;
mod roster;
mod session;
mod transaction;

pub use assume::{AssumeError, SessionKeys, SignerError};
pub use commands::{AccountAnswer, AccountRequest, GivenKey, Holder, NewKey, is_valid_name};
pub use fresh::ReadAgain;
pub use issuer::{ReadUrl, TokenError};
pub use list::{AccountList, ListedGroup, ListedKey, ListedPolicy, ListedUser};
pub use managed::{
    ACCOUNTS_BYTES_MAX, KeyRestriction, ManagedAccounts, ManagedGroup, ManagedKey, ManagedPolicy, ManagedUser, Secret,
};
pub(crate) use principal::{Credentials, Principal};
pub(crate) use recreated::RecreatedUsers;
pub use roster::{Declaration, Roster};
pub use transaction::{KeyChange, Transaction};

use crate::config::{self, SECRET_BYTES_MIN, Settings};
use crate::entropy;
use crate::object::{Error, Objects};
use crate::version::Hlc;
use issuer::IssuerKeys;
use managed::Kept;
use recreated::Moment;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

/// The former name of [`ManagedAccounts`].
#[deprecated(note = "renamed to `ManagedAccounts`")]
pub type Made = ManagedAccounts;

/// The former name of [`ManagedUser`].
#[deprecated(note = "renamed to `ManagedUser`")]
pub type MadeUser = ManagedUser;

/// The former name of [`ManagedGroup`].
#[deprecated(note = "renamed to `ManagedGroup`")]
pub type MadeGroup = ManagedGroup;

/// The former name of [`ManagedKey`].
#[deprecated(note = "renamed to `ManagedKey`")]
pub type MadeKey = ManagedKey;

/// The former name of [`ManagedPolicy`].
#[deprecated(note = "renamed to `ManagedPolicy`")]
pub type MadePolicy = ManagedPolicy;

/// How often a change is tried again because somebody else changed the accounts in between.
const RACES_MAX: usize = 16;

/// The error for a secret key file that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the secret key in {}", .file.display())]
pub struct SecretError {
    pub file: PathBuf,
    pub source: io::Error,
}

/// The accounts of a store.
pub struct Accounts {
    objects: Objects,
    now: RwLock<Arc<Roster>>,
    parts: Mutex<Parts>,
    /// Where people change what is declared.
    place: OnceLock<String>,
    issuer_keys: IssuerKeys,
    /// Reads the keys of issuers that are at an address.
    read_url: OnceLock<ReadUrl>,
    /// One change at a time: the state must not go back.
    changing: tokio::sync::Mutex<()>,
}

/// What the present state is made of.
struct Parts {
    declared: Declaration,
    /// When `declared` took effect.
    declared_at: Moment,
    /// The managed accounts as they are stored; `None`: they could not be read yet.
    made: Option<ManagedAccounts>,
    /// A write failed but may still take effect, so `made` must be read again.
    is_uncertain: bool,
    /// Why the configuration was not taken when it was last read; `None`: it was.
    refused: Option<String>,
}

impl Accounts {
    /// Creates the accounts from the configuration file. Accounts created at run time are missing until
    /// [`Accounts::read_made`] loads them.
    pub fn new(objects: Objects, declared: Declaration) -> Accounts {
        // Settings with problems are refused before; without users nobody is let in.
        let roster = Roster::new(&declared, &ManagedAccounts::default()).unwrap_or_default();
        policy_warnings::log(&Default::default(), &roster.users);
        let now = RwLock::new(Arc::new(roster));
        let millis = objects.now_millis();
        let declared_at = Moment { millis, hlc: Hlc::from_millis(millis).bits() };
        let parts = Mutex::new(Parts { declared, declared_at, made: None, is_uncertain: false, refused: None });
        Accounts {
            objects,
            now,
            parts,
            place: OnceLock::new(),
            issuer_keys: IssuerKeys::default(),
            read_url: OnceLock::new(),
            changing: tokio::sync::Mutex::default(),
        }
    }

    /// Creates the accounts for the object layer of one term, with the configuration that these have now.
    pub(crate) fn for_term(&self, objects: Objects) -> Accounts {
        let accounts = Accounts::new(objects, self.parts().declared.clone());
        accounts.parts().declared_at = self.parts().declared_at;
        Accounts { place: self.place.clone(), read_url: self.read_url.clone(), ..accounts }
    }

    /// Returns a digest of the configured users, keys, groups and policies, by which the nodes of a store compare them.
    pub fn configuration_digest(&self) -> String {
        let Declaration { mut users, groups, policies, secrets, .. } = self.parts().declared.clone();
        users.iter_mut().flat_map(|user| &mut user.keys).for_each(|key| key.secret_key_file.clear());
        history::digest(&[&serde_json::json!([users, groups, policies, secrets]).to_string()])
    }

    /// Sets the function that fetches the signing keys of web identity issuers from a URL. Only the first call has an effect.
    pub fn read_urls_by(&self, read: ReadUrl) {
        let _ = self.read_url.set(read);
    }

    /// Sets the name of the configuration file, which messages and listings refer to. Only the first call has an effect.
    pub fn declared_in(&self, place: String) {
        let _ = self.place.set(place);
    }

    /// Returns the name of the configuration file, for messages.
    pub fn place(&self) -> &str {
        self.place.get().map_or("the configuration", String::as_str)
    }

    /// Returns the current snapshot of all accounts.
    pub fn now(&self) -> Arc<Roster> {
        self.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the accounts that come from the configuration file. Returns whether they changed.
    ///
    /// # Errors
    /// A message if the new accounts are invalid. The previous ones stay active.
    pub fn declare(&self, declared: Declaration) -> Result<bool, String> {
        let mut parts = self.parts();
        if parts.declared == declared {
            return Ok(false);
        }
        let now = self.moment();
        self.enter(roster_of(&declared, now, parts.made.clone().unwrap_or_default())?);
        (parts.declared, parts.declared_at) = (declared, now);
        Ok(true)
    }

    /// Loads the accounts created at run time from the drives, unless they are already loaded. Also records added and removed
    /// configured users, so that reused user names are detected.
    ///
    /// # Errors
    /// Too few drives answered, or the stored accounts are corrupt. Managed users are denied until a call succeeds.
    pub async fn read_made(&self) -> Result<(), Error> {
        self.load().await?;
        let is_recorded = {
            let parts = self.parts();
            parts.made.as_ref().is_none_or(|made| parts.with_configuration(made.clone()) == *made)
        };
        if !is_recorded && let Err(error) = self.change_made(|made| Ok((made.clone(), ()))).await {
            crate::worker::fail("Cannot record the names of the configured users; retrying.", error);
        }
        Ok(())
    }

    /// Loads the accounts created at run time, and writes nothing.
    pub(crate) async fn load(&self) -> Result<(), Error> {
        let _turn = self.changing.lock().await;
        let is_known = {
            let parts = self.parts();
            parts.made.is_some() && !parts.is_uncertain
        };
        if !is_known {
            let kept = Kept::read(&self.objects).await?;
            self.take(kept.made)?;
        }
        Ok(())
    }

    fn moment(&self) -> Moment {
        Moment { millis: self.objects.now_millis(), hlc: self.objects.clock_reading().bits() }
    }

    /// Runs an account management request. A change is active when this returns.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the request is rejected. [`Error::Unavailable`] or [`Error::Full`] if too few drives accepted
    /// the write; the change may still take effect.
    pub async fn carry_out(&self, request: AccountRequest) -> Result<AccountAnswer, Error> {
        self.load().await?;
        if request == AccountRequest::List {
            let parts = self.parts();
            let accounts =
                list::list(&parts.declared, parts.made.as_ref().unwrap_or(&ManagedAccounts::default()), self.place());
            return Ok(AccountAnswer { accounts: Some(accounts), ..AccountAnswer::default() });
        }
        if request == AccountRequest::Export {
            let export = self.parts().made.as_ref().map(ManagedAccounts::exported);
            return Ok(AccountAnswer { export, ..AccountAnswer::default() });
        }
        let key = self.change_made(|made| self.changed(made, &request)).await?;
        Ok(AccountAnswer { key, ..AccountAnswer::default() })
    }

    /// Replaces the managed accounts with the result of `change`.
    async fn change_made<T>(
        &self,
        change: impl Fn(&ManagedAccounts) -> Result<(ManagedAccounts, T), String>,
    ) -> Result<T, Error> {
        let _turn = self.changing.lock().await;
        for _ in 0..RACES_MAX {
            let kept = Kept::read(&self.objects).await?;
            let before = self.parts().with_configuration(kept.made.clone());
            let (mut made, done) = change(&before).map_err(Error::Invalid)?;
            made.drop_unused_generated_policies();
            made.record_changes(&before, self.moment());
            let made = self.parts().with_configuration(made);
            let replaced = kept.replace(&self.objects, made).await;
            if replaced.is_err() {
                self.parts().is_uncertain = true;
            }
            if let Some(kept) = replaced? {
                self.take(kept.made)?;
                return Ok(done);
            }
        }
        Err(Error::Unavailable("the accounts are being modified concurrently; retry the request".into()))
    }

    /// What shall be after a request, and the key it makes.
    fn changed(
        &self,
        before: &ManagedAccounts,
        request: &AccountRequest,
    ) -> Result<(ManagedAccounts, Option<NewKey>), String> {
        let declared = self.parts().declared.clone();
        if let Some(why) = declared.forbids(request, before, self.place()) {
            return Err(why);
        }
        let mut made = before.clone();
        let key = made.change(request.clone(), dice(), self.objects.now_millis())?;
        if let Some(key) = &key {
            config::check_access_key(&key.access_key)?;
        }
        let misfits = |made: &ManagedAccounts| Roster::new(&declared, made).map(|roster| roster.misfits);
        let after = misfits(&made).map_err(|problems| problems.join("; "))?;
        let is_partial = matches!(
            request,
            AccountRequest::Replace { kept: Some(_), .. }
                | AccountRequest::Follow { .. }
                | AccountRequest::FollowOnly { .. }
        );
        if is_partial {
            return Ok((made, key));
        }
        let before = misfits(before).unwrap_or_default();
        match after.into_iter().find(|misfit| !before.contains(misfit)) {
            Some(misfit) => Err(misfit),
            None => Ok((made, key)),
        }
    }

    /// Activates these managed accounts.
    fn take(&self, made: ManagedAccounts) -> Result<(), Error> {
        let mut parts = self.parts();
        self.enter(roster_of(&parts.declared, parts.declared_at, made.clone()).map_err(Error::Invalid)?);
        (parts.made, parts.is_uncertain) = (Some(made), false);
        drop(parts);
        self.show_trouble();
        Ok(())
    }

    fn enter(&self, mut roster: Roster) {
        // Cached bucket policies are read again whenever this pointer changes.
        let recreated = self.now().recreated.clone();
        if recreated == roster.recreated {
            roster.recreated = recreated;
        }
        policy_warnings::log(&self.now().users, &roster.users);
        *self.now.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(roster);
    }

    /// Keeps why the configuration was not taken. Returns what was kept before.
    fn refuse(&self, why: Option<String>) -> Option<String> {
        let before = std::mem::replace(&mut self.parts().refused, why);
        self.show_trouble();
        before
    }

    /// Reports the account problems that an operator must fix in the store's health.
    fn show_trouble(&self) {
        let refused = self.parts().refused.clone();
        let misfits = self.now().misfits.clone();
        let all: Vec<String> = refused.into_iter().chain(misfits).collect();
        self.objects.set_accounts_trouble((!all.is_empty()).then(|| all.join("; ")));
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        // Nothing panics while the lock is held, and every state is valid.
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Parts {
    /// `made` with the present configuration recorded in its history.
    fn with_configuration(&self, mut made: ManagedAccounts) -> ManagedAccounts {
        made.record_configuration(&self.declared, self.declared_at);
        made
    }
}

fn dice() -> commands::Dice {
    commands::Dice {
        access_key: entropy::access_key("ISTK"),
        secret_key: entropy::secret_key(),
        user_id: entropy::id().as_simple().to_string(),
    }
}

/// Builds the roster. A configuration takes effect at once, with the history that is stored shortly afterwards.
fn roster_of(declared: &Declaration, declared_at: Moment, mut made: ManagedAccounts) -> Result<Roster, String> {
    made.record_configuration(declared, declared_at);
    Roster::new(declared, &made).map_err(|problems| problems.join("; "))
}

impl Declaration {
    /// Reads the accounts from the settings, and their secret keys from the files that the settings name.
    ///
    /// # Errors
    /// [`SecretError`], naming the file.
    pub async fn read(settings: &Settings) -> Result<Declaration, SecretError> {
        let mut secrets = BTreeMap::new();
        for config::AccessKey { access_key, secret_key_file: file, .. } in settings.keys() {
            let failed = |source| SecretError { file: file.clone(), source };
            let secret = tokio::fs::read_to_string(file).await.map_err(failed)?;
            let secret = secret.trim_end();
            if secret.len() < SECRET_BYTES_MIN {
                let why = format!("a secret key must have at least {SECRET_BYTES_MIN} bytes");
                return Err(failed(io::Error::new(io::ErrorKind::InvalidData, why)));
            }
            secrets.insert(access_key.clone(), secret.to_owned());
        }
        Ok(Declaration::with_secrets(settings, secrets))
    }
}

#[cfg(test)]
mod tests;
