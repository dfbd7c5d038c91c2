//! The admin commands as public methods of [`Replicator`]. Each forwards to the service that does the work.
use crate::Replicator;
use crate::state::refused::Refused;
use isthmus_drill::Plan;
use isthmus_drill::report::Report;
use isthmus_journal::Conflict;
use isthmus_link::RetryRequest;
use isthmus_report::answer::{ConflictReport, DeleteReport, Explained, RowReport};
use isthmus_report::{ConsumerReport, LinkReport};
use std::path::PathBuf;
use std::sync::Arc;
use storage_model::version::VersionId;

#[isthmus_macros::delegate(Ok(self.commands.METHOD(ARGS).await?))]
impl Replicator {
    /// Suspends the links of a rule, of a peer, or of a rule to one peer. In-flight versions still arrive, and the
    /// suspension survives restarts.
    ///
    /// # Errors
    /// Returns [`Refused`], in which case nothing was suspended.
    pub async fn suspend(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, Refused>;

    /// Resumes links paused by [`Replicator::suspend`]. A link that is suspended in a resource's spec stays suspended, and
    /// the response says so.
    ///
    /// # Errors
    /// [`Refused`]; calling again is safe.
    pub async fn resume(&self, rule: Option<&str>, peer: Option<&str>) -> Result<Vec<LinkReport>, Refused>;

    /// Immediately retries the failed versions of a rule, or of all rules with `None`. Returns their number.
    ///
    /// # Errors
    /// [`Refused`]: there is no such rule, or this process owns none of its links.
    pub async fn retry(&self, rule: Option<&str>, which: RetryRequest) -> Result<usize, Refused>;

    /// Releases the deletes that the brake of a rule holds back; returns how many.
    ///
    /// # Errors
    /// [`Refused`]: there is no such rule, or this process owns none of its links.
    pub async fn release(&self, rule: &str) -> Result<u64, Refused>;

    /// Lists this site's most recent write conflicts, as recorded in the journal.
    ///
    /// # Errors
    /// [`Refused::Unavailable`] when the journal cannot be read.
    pub async fn conflict_pairs(&self, limit: usize) -> Result<Vec<Conflict>, Refused>;

    /// Lists this site's most recent write conflicts, each with the current state of its two versions.
    ///
    /// # Errors
    /// [`Refused::Unavailable`] when the journal cannot be read.
    pub async fn conflicts(&self, limit: usize) -> Result<Vec<ConflictReport>, Refused>;

    /// Explains the replication state of one version of an object, or of all its listed versions, newest first.
    ///
    /// # Errors
    /// [`Refused`]: no such bucket or version here, or the local store does not answer.
    pub async fn explain(&self, bucket: &str, key: &str, id: Option<VersionId>) -> Result<Explained, Refused> {
        Ok(self.explainer.explain(bucket, key, id).await?)
    }

    /// Lists the consumers of the local store's change feeds.
    ///
    /// # Errors
    /// Fails if the store is unavailable.
    pub async fn consumers(&self) -> Result<Vec<ConsumerReport>, Refused> {
        Ok(self.consumers.list().await?)
    }

    /// Removes a change feed consumer permanently. If the consumer has a backlog, the caller must confirm by passing the
    /// bucket's name as `confirmed`.
    ///
    /// # Errors
    /// [`Refused`]; nothing is dropped then.
    pub async fn drop_consumer(
        &self,
        bucket: &str,
        name: &str,
        confirmed: Option<&str>,
    ) -> Result<ConsumerReport, Refused> {
        Ok(self.consumers.remove(bucket, name, confirmed).await?)
    }

    /// Enables this process to run drills and take part in those of its peers. Reports are stored in the directory
    /// `folder`.
    pub fn open_drills(self: &Arc<Self>, folder: PathBuf) {
        self.drill_runner.open(folder);
    }

    /// Starts a drill, or returns a report that says why it was refused. The report shows the progress.
    ///
    /// # Errors
    /// [`Refused`]: the request itself is invalid, or names an unknown peer.
    pub async fn drill(self: &Arc<Self>, plan: Plan) -> Result<Report, Refused> {
        Ok(self.drill_runner.start(plan).await?)
    }

    /// Returns the report of the drill with this ID or, with `None`, of the running or most recent drill.
    pub async fn drill_report(&self, id: Option<&str>) -> Option<Report> {
        self.drill_runner.report(id).await
    }

    /// Lists the reports of the drills that this site ran, newest first.
    pub async fn drill_reports(&self) -> Vec<Report> {
        self.drill_runner.reports().await
    }
}

#[isthmus_macros::delegate(self.commands.METHOD(ARGS).await)]
impl Replicator {
    /// Lists up to `limit` of the newest parked versions on this process's links, querying at most `limit` links.
    pub async fn parked(&self, limit: usize) -> Vec<RowReport>;

    /// Lists up to `limit` deletes per link that the mass-delete brake is holding, oldest first. The deletes are read from
    /// the change feed, so only those among the next [`DELETES_READ`] changes after the link's cursor are found.
    pub async fn deletes(&self, limit: usize) -> Vec<DeleteReport>;
}
