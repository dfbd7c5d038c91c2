//! Hidden methods that were released. The product does not use them.
use crate::channel::{CallError, poll_publication};
use crate::client::meter::{TransportStats, Waiting};
use crate::client::{Connection, Error, PeerInfo, Priority, Target, Transport, with_limited_pool};
use crate::frame::reconcile::{Question, after_scan, wants_scan};
use crate::ordered::{Poll, Progress, Slot};
use crate::{Ack, Outgoing};
use isthmus_report::capability::Capability;
use std::sync::Arc;
use storage_core::identity::Identity;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::futures::Notified;
use tokio_util::task::TaskTracker;

impl Connection {
    pub fn store_lacks(&self) -> Vec<Capability> {
        PeerInfo::of(self).store_lacks()
    }

    pub fn ended_as_announced(&self) -> bool {
        PeerInfo::of(self).ended_as_announced()
    }

    pub fn release(&self) -> Option<String> {
        PeerInfo::of(self).release()
    }

    pub fn publishes(&self) -> bool {
        PeerInfo::of(self).publishes()
    }

    pub fn supports_pools(&self) -> bool {
        PeerInfo::of(self).supports_pools()
    }

    pub fn endpoint(&self) -> &str {
        PeerInfo::of(self).endpoint()
    }

    pub async fn node_endpoints(&self) -> Result<Vec<String>, Error> {
        PeerInfo::of(self).node_endpoints().await
    }

    pub async fn owned_chunk_turn(&self) -> Result<OwnedSemaphorePermit, Error> {
        Transport::of(self).owned_chunk_turn().await
    }

    pub fn transport(&self) -> TransportStats {
        Transport::of(self).stats()
    }

    pub fn begin_measurement(&self) -> Notified<'_> {
        Transport::of(self).begin_measurement()
    }

    pub fn reading(&self) -> Waiting<'_> {
        Transport::of(self).reading()
    }

    pub fn peak_connections(&self) -> usize {
        Transport::of(self).peak_connections()
    }

    pub fn is_distant(&self) -> bool {
        Transport::of(self).is_distant()
    }

    pub async fn push_with(&self, outgoing: Outgoing, priority: Priority) -> Result<Ack, Error> {
        Transport::of(self).push_with(outgoing, priority).await
    }

    pub async fn push_in(&self, outgoing: Outgoing, slot: Option<Slot>, priority: Priority) -> Result<Ack, Error> {
        Transport::of(self).push_in(outgoing, slot, priority).await
    }

    pub async fn send_padding(&self, bytes: usize) -> Result<(), Error> {
        Transport::of(self).send_padding(bytes).await
    }

    pub fn answered_reads(&self) -> u64 {
        Transport::of(self).answered_reads()
    }

    pub fn extra_reads(&self, wanted: usize) -> Option<OwnedSemaphorePermit> {
        Transport::of(self).extra_reads(wanted)
    }

    pub async fn poll_publication(&self, poll: &Poll) -> Result<Progress, CallError> {
        poll_publication(self, poll).await
    }

    #[must_use]
    pub fn with_limited_pool(
        self,
        limit: Option<usize>,
        target: Target,
        identity: Arc<Identity>,
        tasks: TaskTracker,
    ) -> Self {
        with_limited_pool(self, limit, target, identity, tasks)
    }
}

impl Question {
    pub fn after_scan(self) -> Self {
        after_scan(self)
    }

    pub fn wants_scan(&self) -> bool {
        wants_scan(self)
    }
}
