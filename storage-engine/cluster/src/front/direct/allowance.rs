//! [`CurrentPrimary`]: asks whichever node is the primary for the allowance of a limited transfer.
use crate::front::{Front, RETRY_PAUSE, ROUTE_WAIT_MAX};
use crate::net;
use crate::net::orders::Subject;
use crate::route::Route;
use crate::shared::Shared;
use async_trait::async_trait;
use std::sync::Arc;
use storage_node::Standby;
use storage_object::Error;
use storage_s3::direct::{self, Allowance, AllowanceRequest, AllowanceSource};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

struct CurrentPrimary {
    shared: Arc<Shared>,
    standby: Arc<Standby>,
    route: watch::Receiver<Route>,
}

impl Front {
    /// Applies the bandwidth limits of the current request, if it has any, to its direct transfer.
    pub(super) fn keep_to_limits(&self, limited: Option<[Option<String>; 2]>, size_bytes: u64) {
        let Some(subjects) = limited else { return };
        let (shared, standby) = (self.shared.clone(), self.readers.standby.clone());
        let primary = CurrentPrimary { shared, standby, route: self.route.subscribe() };
        direct::keep_to_limits(subjects, size_bytes, Box::new(primary));
    }
}

impl CurrentPrimary {
    async fn ask_once(&self, request: &AllowanceRequest) -> Option<Allowance> {
        let node = match *self.route.borrow() {
            // Without a primary, this node also counts the reads that it answers itself.
            Route::Here(_) | Route::ReadOnly => return Some(self.standby.grant(request)),
            Route::To(node) => node,
            Route::Wait => return None,
        };

        let mut socket = self.shared.begin_exchange(node, &Subject::Allowance(request.clone())).await.ok()?;
        let allowance = tokio::select! {
            allowance = net::receive(&mut socket) => allowance.ok()?,
            () = self.shared.until_down(node) => return None,
        };
        self.shared.idle_connections.keep(node, socket);
        Some(allowance)
    }
}

#[async_trait]
impl AllowanceSource for CurrentPrimary {
    async fn ask(&self, request: AllowanceRequest) -> Result<Allowance, Error> {
        let until_answered = async {
            loop {
                if let Some(allowance) = self.ask_once(&request).await {
                    return allowance;
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let unanswered = |_| Error::Unavailable("no primary node grants bandwidth to this limited transfer".into());
        timeout(ROUTE_WAIT_MAX, until_answered).await.map_err(unanswered)
    }
}
