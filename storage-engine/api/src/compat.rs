//! Undocumented methods of released types. They keep their paths, but the product calls what they forward to.
use crate::serve::{ApiServer, serve_connection, server_for_term};
use std::net::SocketAddr;
use std::sync::Arc;
use storage_core::listen::{Activity, Stream};
use storage_object::Objects;
use tokio_util::sync::CancellationToken;

impl ApiServer {
    pub fn for_term(&self, objects: Objects, is_read_only: bool) -> Self {
        server_for_term(self, objects, is_read_only)
    }

    pub async fn serve(
        self: Arc<Self>,
        tcp: Box<dyn Stream>,
        from: SocketAddr,
        activity: Arc<Activity>,
        stop: CancellationToken,
    ) {
        serve_connection(self, tcp, from, activity, stop).await;
    }
}
