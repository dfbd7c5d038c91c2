//! A common interface to a link's reachable destination, which is either another site's replicator or a bucket at an
//! external S3 target.
use super::foreign::{self, End};
use super::push::{Pushed, Route};
use crate::link::{Outcome, Settings, includes};
use crate::peer::client::Connection;
use std::sync::Arc;
use storage_engine::version::Version;
use tokio::sync::watch;

/// A reachable destination of a link: a peer site or an external S3 target.
#[derive(Clone)]
pub enum FarEnd {
    Site(Arc<Connection>),
    S3(Arc<End>),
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
        match self {
            FarEnd::Site(line) => route.push(line, settings, version, traceparent).await,
            FarEnd::S3(end) => foreign::push(end, route, settings, version).await,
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
