//! A common interface to a link's reachable destination, which is another site's replicator, a bucket at an external S3
//! target or, for an import, the local bucket.
use super::foreign::{self, End};
use super::import::Importer;
use super::order::Passage;
use super::push::{Pushed, Route, erasure, unprepared};
use isthmus_link::{Outcome, Settings, includes};
use isthmus_peer::client::Connection;
use std::borrow::Cow;
use std::sync::Arc;
use storage_model::version::Version;
use tokio::sync::watch;

/// A reachable destination of a link: a peer site or an external S3 target.
#[derive(Clone)]
pub enum FarEnd {
    Site(Arc<Connection>),
    S3(Arc<End>),
    /// The local bucket of an import, while its source is reachable.
    Import(Arc<Importer>),
}

/// A watch channel that holds a link's destination while it is reachable.
pub type Far = watch::Receiver<Option<FarEnd>>;

impl FarEnd {
    /// Sends a version and its object data to the destination.
    pub async fn push(
        &self,
        route: &Route,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
    ) -> Pushed {
        self.push_with(route, settings, version, traceparent, Passage::BULK).await
    }

    /// Sends a version like [`FarEnd::push`], in the given way if the destination is a peer site.
    pub(crate) async fn push_with(
        &self,
        route: &Route,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
        passage: Passage,
    ) -> Pushed {
        // An import completes the record itself, while it copies the data.
        let mut prepared =
            if route.is_import { Ok(Some(Cow::Borrowed(version))) } else { route.prepared(settings, version).await };
        if let FarEnd::Site(connection) = self
            && prepared.as_ref().is_err_and(|error| route.is_unreadable(error))
            && let Some(completed) = Box::pin(route.completed_by_peer(connection, version)).await
        {
            prepared = Ok(Some(Cow::Owned(completed)));
        }

        let version = match &prepared {
            Ok(Some(version)) => &**version,
            Ok(None) => return Pushed::Done(Outcome::Superseded),
            Err(error) => return unprepared(error),
        };
        if erasure::removes_marker(version)
            && let Err(pushed) = Box::pin(self.keep_hidden(route, settings, &version.key, passage)).await
        {
            return pushed;
        }
        match self {
            FarEnd::Import(importer) => importer.push(route, settings, version).await,
            FarEnd::Site(connection) => route.push_with(connection, settings, version, traceparent, passage).await,
            FarEnd::S3(end) => foreign::push(end, route, settings, version).await,
        }
    }

    /// Makes sure that the removal of a marker shows nothing that this site has deleted. `Err` ends the transfer.
    async fn keep_hidden(&self, route: &Route, settings: &Settings, key: &str, passage: Passage) -> Result<(), Pushed> {
        match self {
            FarEnd::Site(connection) => route.keep_hidden(connection, settings, key, passage).await,
            // S3 cannot add a marker below newer versions, so the target keeps the one that it has.
            FarEnd::S3(_) if route.exposed(settings, key).await?.is_some() => Err(Pushed::Done(Outcome::Superseded)),
            FarEnd::S3(_) | FarEnd::Import(_) => Ok(()),
        }
    }

    /// Sends a version that was just read from the store. If the rule no longer covers it, there is nothing to do.
    pub async fn push_current(
        &self,
        route: &Route,
        settings: &Settings,
        version: &Version,
        traceparent: Option<String>,
    ) -> Pushed {
        match includes(settings, version) {
            true => self.push(route, settings, version, traceparent).await,
            false => Pushed::Done(Outcome::Superseded),
        }
    }
}
