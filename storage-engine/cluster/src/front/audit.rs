//! Moves a node's finished audit files into the audit bucket, through the primary.
use super::Front;
use crate::net::{self, Purpose, Socket};
use crate::route::Route;
use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt};
use std::io;
use std::time::Duration;
use storage_object::{Body, Error};
use storage_s3::{ArchivedFile, AuditArchive};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};
use tokio_util::io::ReaderStream;

/// How long the transfer of one file may take.
const TRANSFER_MAX: Duration = Duration::from_mins(2);

#[async_trait]
impl AuditArchive for Front {
    async fn store(&self, file: ArchivedFile, mut body: Body) -> Result<(), Error> {
        // Two nodes can begin a file in the same second.
        let file = ArchivedFile { name: format!("{}/{}", self.shared.name(self.shared.node), file.name), ..file };
        let Route::To(node) = self.usable_route(Instant::now()).await else { return self.store_here(file, body).await };
        let send = async {
            let mut socket = self.shared.dial_while_up(node, Purpose::Audit(file)).await?;
            while let Some(bytes) = body.try_next().await? {
                socket.write_all(&bytes).await?;
            }
            socket.flush().await?;
            net::receive::<Option<String>>(&mut socket).await?.map_or(Ok(()), |why| Err(io::Error::other(why)))
        };
        let sent = timeout(TRANSFER_MAX, send).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        sent.map_err(|error| Error::unavailable(format!("the primary has not stored the file: {error}")))
    }
}

impl Front {
    async fn store_here(&self, file: ArchivedFile, body: Body) -> Result<(), Error> {
        let Route::Here(primary) = self.route.borrow().clone() else {
            return Err(Error::Unavailable("the primary has changed or is missing".into()));
        };
        let archive = primary.store.audit.as_ref();
        archive.ok_or_else(|| Error::Invalid("the primary has no audit_bucket".into()))?.store(file, body).await
    }

    /// Stores the file that another node sends, and replies with the error, if there is one.
    pub(super) async fn receive_audit_file(&self, file: ArchivedFile, socket: Socket) -> io::Result<()> {
        let (reading, writing) = tokio::io::split(socket);
        let (mut pipe, body) = tokio::io::duplex(64 << 10);
        let mut content = reading.take(file.size_bytes);
        let receive = async {
            // The archive does not read a file that it already has, but the sender writes all of it.
            drop(tokio::io::copy(&mut content, &mut pipe).await);
            drop(pipe);
            tokio::io::copy(&mut content, &mut tokio::io::sink()).await
        };
        let both = async { tokio::join!(receive, self.store_here(file, ReaderStream::new(body).boxed())) };
        let (received, stored) = timeout(TRANSFER_MAX, both).await?;
        received?;
        net::send(&mut content.into_inner().unsplit(writing), &stored.err().map(|error| error.to_string())).await
    }
}
