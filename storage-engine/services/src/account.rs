//! The accounts of a store: the users, groups, policies and access keys that currently apply to S3 requests.
//!
//! [`Accounts`] holds one snapshot, the `roster`, which every request reads. It combines two kinds of account. Configured
//! accounts come from the configuration file, which `fresh` reloads. Managed accounts (`managed`) are changed at run time by
//! the CLI, StoreUser resources and peers (`commands`, `follow`). An invalid change leaves the snapshot as it was. A
//! `transaction` makes several changes at once, and can give a configured user more keys (`added_keys`).
//!
//! Each account is an `entry` of a `table`. A transaction edits only the entries in its `scope`, and `commit` writes those that
//! changed (`stored`) and audits them (`describe`). `sharing` and `import` bring the accounts of other sites, whose names
//! `source` keeps apart from local ones. `namesakes` finds the user names that mean somebody else at another site.
//!
//! Among `members`, any site can change any account. Their `ledger` is a CRDT, which `reconcile` keeps in step with the table.
//! A `mark` identifies a user in the bucket settings that they share. The accounts of teams are derived from `grants`.
//!
//! `assume` issues temporary credentials (`session`), also for web identities (`issuer`, `jwt`). `history` and `recreated`
//! keep a new user from inheriting the buckets and grants of a deleted user of the same name. `principal` finds the user on
//! whose behalf long-running work runs. Authorization is in `access`.
mod added_keys;
mod as_sent;
mod assume;
mod bearer;
mod blocking;
mod commands;
mod commit;
mod describe;
mod entry;
mod follow;
mod fresh;
pub mod grants;
mod history;
mod import;
mod issuer;
mod jwt;
mod leak;
mod ledger;
mod list;
mod managed;
mod mark;
pub mod members;
mod namesakes;
mod object_acl;
mod policy_warnings;
mod principal;
mod reconcile;
mod recreated;
mod roster;
mod scope;
mod self_service;
mod session;
pub mod sharing;
mod source;
mod stored;
mod table;
mod transaction;

pub use assume::{AssumeError, SessionKeys, SignerError};
pub use commands::{AccountAnswer, AccountRequest, GivenKey, Holder, NewKey, is_valid_name};
pub use fresh::ReadAgain;
pub use issuer::{ReadUrl, TokenError};
pub use list::{AccountList, ListedGroup, ListedKey, ListedPolicy, ListedUser};
pub use managed::{
    ACCOUNTS_BYTES_MAX, ACCOUNTS_CAPACITY_BYTES, KeyRestriction, ManagedAccounts, ManagedGroup, ManagedKey,
    ManagedPolicy, ManagedUser, Secret,
};
pub use mark::{Recognition, UserMark};
pub use principal::{Credentials, Principal};
pub use recreated::{RecreatedUsers, mark_grantees};
pub use roster::{Declaration, Roster};
pub use source::{MIGRATION_SOURCE, RESOURCE_SOURCE, unqualified};
pub use transaction::{KeyChange, Transaction};

use crate::config::{self, SECRET_BYTES_MIN, Settings};
use issuer::IssuerKeys;
use parking_lot::{Mutex, RwLock};
use recreated::Moment;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use storage_core::text_file;
use storage_drive::entropy;
use storage_model::version::Hlc;
use storage_object::{Error, Objects};
use stored::Stored;
use table::{Draft, Table};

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
    /// The name of the configuration file, for messages.
    place: OnceLock<String>,
    issuer_keys: IssuerKeys,
    /// The function that fetches the signing keys of web identity issuers from a URL.
    read_url: OnceLock<ReadUrl>,
    /// Held during each change, so that an older state never replaces a newer one.
    changing: tokio::sync::Mutex<()>,
    sharing: sharing::State,
    members: members::State,
    grants: grants::State,
    /// Signals each change of the roster.
    changed: tokio::sync::watch::Sender<()>,
}

/// The inputs from which the current roster is built, and the state of their loading.
#[derive(Default)]
struct Parts {
    declared: Declaration,
    /// When `declared` took effect.
    declared_at: Moment,
    /// The managed accounts as they are stored, or `None` if they could not be read yet.
    made: Option<Arc<Stored>>,
    /// The stored accounts with the present configuration recorded in their history.
    active: Draft,
    /// The source of a write that has not succeeded but may still take effect, so that `made` must be read again.
    unconfirmed: Option<String>,
    /// Counts the changes of the roster.
    revision: u64,
    /// The last revision that may have affected the accounts of other sources.
    bulk_revision: u64,
    /// Why the configuration was rejected when it was last read, or `None` if it was accepted.
    refused: Option<String>,
}

impl Accounts {
    /// Creates the accounts from the configuration file. Accounts created at run time are missing until
    /// [`Accounts::read_made`] loads them.
    pub fn new(objects: Objects, declared: Declaration) -> Accounts {
        // Invalid settings are rejected earlier. If any get here, the empty roster admits no user.
        let roster = Roster::of_configuration(&declared).unwrap_or_default();
        policy_warnings::log(&Default::default(), &roster.users);
        let now = RwLock::new(Arc::new(roster));
        let millis = objects.now_millis();
        let declared_at = Moment { millis, hlc: Hlc::from_millis(millis).bits() };
        let parts = Mutex::new(Parts { declared, declared_at, ..Parts::default() });
        Accounts {
            objects,
            now,
            parts,
            place: OnceLock::new(),
            issuer_keys: IssuerKeys::default(),
            read_url: OnceLock::new(),
            changing: tokio::sync::Mutex::default(),
            sharing: sharing::State::default(),
            members: members::State::default(),
            grants: grants::State::default(),
            changed: tokio::sync::watch::Sender::new(()),
        }
    }

    /// Returns a digest of the configured users, keys, groups and policies, by which the nodes of a store compare them.
    pub fn configuration_digest(&self) -> String {
        let Declaration { mut users, groups, policies, secrets, .. } = self.parts.lock().declared.clone();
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
        self.now.read().clone()
    }

    /// Replaces the accounts that come from the configuration file. Returns whether they changed.
    ///
    /// # Errors
    /// A message if the new accounts are invalid. The previous ones stay active.
    pub fn declare(&self, declared: Declaration) -> Result<bool, String> {
        let mut parts = self.parts.lock();
        if parts.declared == declared {
            return Ok(false);
        }
        self.activate(&mut parts, declared, self.moment()).map_err(|error| error.to_string())?;
        Ok(true)
    }

    fn moment(&self) -> Moment {
        Moment { millis: self.objects.now_millis(), hlc: self.objects.clock.present().bits() }
    }

    /// Runs an account management request. A change is active when this returns.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the request is rejected. [`Error::Unavailable`] or [`Error::Full`] if too few drives accepted
    /// the write; the change may still take effect.
    pub async fn carry_out(&self, request: AccountRequest) -> Result<AccountAnswer, Error> {
        self.load().await?;
        let mut answer = AccountAnswer::default();
        let apply = |steps: &mut Transaction<'_>| steps.apply(request.clone());
        match &request {
            AccountRequest::List => {
                let (declared, table) = self.snapshot();
                answer.accounts = Some(list::list(&declared, &table.whole(), self.place()));
            }
            AccountRequest::Export => answer.export = Some(self.export().await?),
            AccountRequest::Replace { from, accounts, .. } => Box::pin(self.import(&request, from, accounts)).await?,
            AccountRequest::Follow { peer, accounts } => {
                Box::pin(self.import(&request, &follow::source_of_peer(peer), accounts)).await?;
            }
            AccountRequest::Adopt { from } => _ = self.commit(from, apply).await?,
            AccountRequest::FollowOnly { .. } => _ = self.commit("a Peer resource", apply).await?,
            _ => answer.key = self.transact(apply).await?,
        }
        Ok(answer)
    }

    /// Returns the configured and the managed accounts of one moment.
    fn snapshot(&self) -> (Declaration, Table) {
        let parts = self.parts.lock();
        (parts.declared.clone(), parts.active.table.clone())
    }

    fn table(&self) -> Table {
        self.parts.lock().active.table.clone()
    }

    /// Returns a receiver that is woken by each later change of the accounts.
    pub fn changes(&self) -> tokio::sync::watch::Receiver<()> {
        self.changed.subscribe()
    }

    /// Records why the configuration was rejected, or `None` if it was accepted. Returns the previous reason.
    fn record_rejection(&self, why: Option<String>) -> Option<String> {
        let before = std::mem::replace(&mut self.parts.lock().refused, why);
        self.report_problems();
        before
    }

    /// Reports the account problems that an operator must fix in the store's health.
    fn report_problems(&self) {
        let refused = self.parts.lock().refused.clone();
        let misfits = self.now().misfits.clone();
        let all: Vec<String> = refused.into_iter().chain(misfits).chain(self.sharing.problems()).collect();
        self.objects.problems.set_accounts((!all.is_empty()).then(|| all.join("; ")));
    }

    /// Creates the accounts for the object layer of one term, with the configuration that these have now.
    pub fn for_term(&self, objects: Objects) -> Accounts {
        let accounts = Accounts::new(objects, self.parts.lock().declared.clone());
        accounts.parts.lock().declared_at = self.parts.lock().declared_at;
        Accounts { place: self.place.clone(), read_url: self.read_url.clone(), ..accounts }
    }
}

fn random_credentials() -> commands::Dice {
    commands::Dice {
        access_key: entropy::access_key("ISTK"),
        secret_key: entropy::secret_key(),
        user_id: entropy::id().as_simple().to_string(),
    }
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
            let secret = text_file::read_async(file).await.map_err(failed)?;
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
