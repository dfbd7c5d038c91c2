//! Sends the missing parts of a multipart upload: in order to a nearby target, and in parallel to a distant one.
use super::known::Known;
use super::slices::read_in_slices;
use super::{End, Failed};
use crate::replicator::send::push::Route;
use crate::store::s3::send::BodyReader;
use crate::store::s3::upload::Parts;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::time::Duration;
use storage_engine::object::Body;
use storage_engine::version::{Part, Version};

/// How often an upload checks whether its link has a connection for another part.
const RECHECK: Duration = Duration::from_millis(100);

pub(super) struct PartSender<'a> {
    pub end: &'a End,
    pub known: &'a Known<'a>,
    pub version: &'a Version,
    pub upload_id: &'a str,
    /// The parts that the target has from an earlier attempt.
    pub held: Parts,
}

impl PartSender<'_> {
    /// Only this site writes to the upload, and a part is complete or absent. So its size identifies it, whereas its ETag
    /// is not an MD5 if the target encrypts.
    fn held(&self, part: &Part) -> Option<(String, u64)> {
        self.held.get(&part.number).filter(|(_, size)| *size == part.size_bytes).cloned()
    }

    async fn send(&self, part: &Part, body: &mut BodyReader) -> Result<(String, u64), Failed> {
        self.known.allow()?;
        Ok((self.end.target.send_part(self.version, self.upload_id, part, body).await?, part.size_bytes))
    }

    pub async fn in_order(&self, parts: &[Part], body: Body) -> Result<Parts, Failed> {
        let mut body = BodyReader::new(body);
        let mut sent = Parts::new();
        for part in parts {
            if let Some(held) = self.held(part) {
                body.skip(part.size_bytes).await?;
                sent.insert(part.number, held);
            } else {
                sent.insert(part.number, self.send(part, &mut body).await?);
            }
        }
        Ok(sent)
    }

    /// Keeps one part in flight, and more while the link has idle connections. After a failure, the parts in flight are
    /// finished, so that the next attempt does not send them again.
    pub async fn in_parallel(&self, parts: &[Part], route: &Route) -> Result<Parts, Failed> {
        let window = &self.end.window;
        let mut waiting = parts.iter();
        let mut offset = 0;
        let mut running = FuturesUnordered::new();
        let mut sent = Parts::new();
        let mut failure = None;
        loop {
            while failure.is_none()
                && (running.is_empty() || window.has_idle_connection())
                && let Some(part) = waiting.next()
            {
                let range = offset..offset + part.size_bytes;
                offset = range.end;
                if let Some(held) = self.held(part) {
                    sent.insert(part.number, held);
                    continue;
                }
                let upload = window.start_upload();
                let mut body = BodyReader::new(read_in_slices(route, self.version, range));
                running.push(async move {
                    let _upload = upload;
                    (part.number, self.send(part, &mut body).await)
                });
            }
            match tokio::time::timeout(RECHECK, running.next()).await {
                Ok(Some((number, Ok(part)))) => drop(sent.insert(number, part)),
                Ok(Some((_, Err(error)))) => failure = failure.or(Some(error)),
                Ok(None) => return failure.map_or(Ok(sent), Err),
                Err(_) => {}
            }
        }
    }
}
