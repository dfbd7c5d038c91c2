//! What the buckets of one migration share: the client for the old store, its inventory, and the import of its accounts.
use super::inventory::{self, Inventory};
use super::{Migrations, Services, problem, store_problem};
use crate::outbound::import;
use isthmus_backend::migration::{self, accounts};
use isthmus_backend::s3::rest::Rest;
use isthmus_backend::{self as store, ProvisionRequest, Store};
use isthmus_report::ReasonCode;
use isthmus_report::migration::{AccountsReport, Problem};
use isthmus_rule::FileRef;
use isthmus_rule::migration::MigrationDoc;
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_object::migration::MigrationPhase;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// The most warnings that are kept for the accounts, and for each bucket.
const WARNINGS_MAX: usize = 100;
/// The most buckets whose settings are copied at once.
const SETUPS_MAX: usize = 8;
/// The most buckets that are cut over at once. More would make each hold longer.
const CUTOVERS_MAX: usize = 8;

pub(super) struct OldStore {
    pub services: Services,
    pub setups: Semaphore,
    pub cutovers: Semaphore,
    client: Mutex<Option<Rest>>,
    /// Held while the inventory is updated.
    listing: Mutex<()>,
    accounts: Mutex<Accounts>,
}

/// What was last done with the accounts.
enum Accounts {
    Untouched,
    /// The accounts were imported by a refresh that began at this time, with this result.
    Imported(Instant, Result<Refreshed, Problem>),
    Released,
}

/// The result of [`OldStore::refresh`].
#[derive(Clone)]
pub(super) struct Refreshed {
    pub inventory: Arc<Inventory>,
    /// The result of importing the accounts, which is `None` if the migration imports none.
    pub accounts: Result<Option<AccountsReport>, Problem>,
}

impl OldStore {
    pub fn new(services: Services) -> Self {
        let setups = Semaphore::new(SETUPS_MAX);
        let cutovers = Semaphore::new(CUTOVERS_MAX);
        let accounts = Mutex::new(Accounts::Untouched);
        OldStore { services, setups, cutovers, client: Mutex::default(), listing: Mutex::default(), accounts }
    }

    /// Returns a client with the keys that the Secret has now.
    pub async fn client(&self, doc: &MigrationDoc) -> Result<Rest, Problem> {
        let endpoint = import::endpoint(&self.services.refs, &doc.from).await;
        let endpoint = endpoint.map_err(|why| Problem::new(ReasonCode::SecretNotFound, why))?;
        let mut client = self.client.lock().await;
        if let Some(same) = client.as_ref().filter(|rest| *rest.endpoint() == endpoint) {
            return Ok(same.clone());
        }
        let rest = Rest::new(&endpoint).await.map_err(|why| Problem::new(ReasonCode::InvalidSpec, why))?;
        Ok(client.insert(rest).clone())
    }

    /// Updates the inventory and imports the accounts, unless a call that began after `since` has already done so.
    pub async fn refresh(
        &self,
        migrations: &Migrations,
        doc: &MigrationDoc,
        rest: &Rest,
        since: Instant,
    ) -> Result<Refreshed, Problem> {
        let mut last = self.accounts.lock().await;
        if let Accounts::Imported(began, result) = &*last
            && *began >= since
        {
            return result.clone();
        }
        *last = Accounts::Untouched;
        let began = Instant::now();
        let result = Box::pin(self.refresh_now(migrations, doc, rest)).await;
        *last = Accounts::Imported(began, result.clone());
        result
    }

    async fn refresh_now(
        &self,
        migrations: &Migrations,
        doc: &MigrationDoc,
        rest: &Rest,
    ) -> Result<Refreshed, Problem> {
        let Some(store) = self.services.accounts.as_ref().filter(|_| doc.imports_accounts) else {
            return Ok(Refreshed { inventory: self.inventory(migrations, doc, rest).await?, accounts: Ok(None) });
        };
        // The inventory comes second, so that it also vouches for the store that the accounts were read from.
        let export = self.read_accounts(doc, rest).await;
        let inventory = self.inventory(migrations, doc, rest).await?;
        let mut records = migrations.shared.store.migrations().await.map_err(store_problem)?;
        records.retain(|record| record.old.url == doc.from.endpoint && record.phase != MigrationPhase::Completed);
        let import = async {
            let export = export?;
            if export.is_some() && inventory.is_store_replaced(records.iter().map(|record| &record.bucket)) {
                let last = migrations.state().accounts.get(&doc.from.endpoint).cloned().unwrap_or_default();
                let warning = "accounts: they are kept as they are and no longer follow the old store, which has lost the \
                               buckets that are being migrated";
                return Ok(Some(AccountsReport { warnings: vec![warning.into()], ..last }));
            }
            let summary = accounts::apply(export.as_ref(), &doc.from.endpoint, &**store).await.map_err(problem)?;
            let accounts::Summary { users, groups, policies, service_accounts, findings } = summary;
            Ok(Some(AccountsReport { users, groups, policies, service_accounts, warnings: warnings(findings) }))
        };
        Ok(Refreshed { accounts: import.await, inventory })
    }

    async fn read_accounts(&self, doc: &MigrationDoc, rest: &Rest) -> Result<Option<accounts::Export>, Problem> {
        let file = self.read_export(doc.iam_export.as_ref()).await?;
        accounts::read(rest, file.as_deref()).await.map_err(|mut error| {
            if error.reason == ReasonCode::AccessDenied {
                error.message += ", or start with --iam-export FILE or --no-accounts";
            }
            problem(error)
        })
    }

    /// Updates the inventory, and saves it if it has changed.
    pub async fn inventory(
        &self,
        migrations: &Migrations,
        doc: &MigrationDoc,
        rest: &Rest,
    ) -> Result<Arc<Inventory>, Problem> {
        let _listing = self.listing.lock().await;
        let url = &doc.from.endpoint;
        let saved = migrations.state().inventories.get(url).cloned();
        let mut inventory = saved.clone().unwrap_or_default();
        if saved.is_none() {
            inventory.local_before = self.local_buckets().await.map_err(store_problem)?;
        }
        Box::pin(inventory.update(doc, rest, &*migrations.shared.store)).await?;
        if saved.as_ref() != Some(&inventory) {
            let _turn = migrations.inventory_turn.lock().await;
            let json = serde_json::to_string(&inventory).expect("the inventory serializes to JSON");
            let subject = format!("{}{url}", inventory::SUBJECT_PREFIX);
            let saving = migrations.shared.journal.set_verb_state(&subject, Some(&json)).await;
            saving.map_err(|error| Problem::new(ReasonCode::JournalUnavailable, error))?;
            migrations.state().inventories.insert(url.clone(), inventory.clone());
        }
        Ok(Arc::new(inventory))
    }

    /// Lists the buckets of this site that applications may use.
    pub async fn local_buckets(&self) -> Result<BTreeSet<String>, store::Error> {
        let Some(provisioning) = &self.services.provisioning else { return Ok(BTreeSet::new()) };
        let buckets = provisioning.provision(ProvisionRequest::List).await?.unwrap_or_default().buckets;
        Ok(buckets.into_iter().filter(|bucket| !isthmus_drill::is_canary(bucket)).collect())
    }

    async fn read_export(&self, file: Option<&FileRef>) -> Result<Option<Vec<u8>>, Problem> {
        let Some(file) = file else { return Ok(None) };
        let path = self.services.refs.file(file).map_err(|error| Problem::new(ReasonCode::InvalidSpec, error))?;
        tokio::fs::read(path).await.map(Some).map_err(|error| {
            Problem::new(
                ReasonCode::SecretNotFound,
                format!("cannot read {} of Secret {}: {error}", file.key, file.name),
            )
        })
    }

    /// Turns the imported accounts into ordinary ones, if no bucket is forwarded to the old store any more.
    pub async fn release_accounts(&self, url: &str, store: &dyn Store) -> Result<(), Problem> {
        let Some(administration) = &self.services.accounts else { return Ok(()) };
        let mut last = self.accounts.lock().await;
        if matches!(*last, Accounts::Released) {
            return Ok(());
        }
        let records = store.migrations().await.map_err(store_problem)?;
        if records.iter().all(|record| record.old.url != url || record.phase == MigrationPhase::Completed) {
            accounts::release(url, &**administration).await.map_err(problem)?;
            *last = Accounts::Released;
        }
        Ok(())
    }
}

/// Formats the findings that need attention, the most severe first.
pub(super) fn warnings(mut findings: Vec<migration::Finding>) -> Vec<String> {
    findings.retain(|finding| finding.severity != migration::Severity::Note);
    findings.sort();
    let mut all: Vec<String> = findings.iter().take(WARNINGS_MAX).map(ToString::to_string).collect();
    if findings.len() > WARNINGS_MAX {
        all.push(format!("and {} more; see: isthmus migrate plan", findings.len() - WARNINGS_MAX));
    }
    all
}
