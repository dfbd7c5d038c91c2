//! Sends the missing parts of a multipart upload: in order to a nearby target, and in parallel to a distant one.
use super::known::Known;
use super::slices::read_in_slices;
use super::{End, Failed};
use crate::outbound::send::push::Route;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use isthmus_backend::s3::Error;
use isthmus_backend::s3::send::BodyReader;
use isthmus_backend::s3::upload::Parts;
use std::collections::VecDeque;
use std::time::Duration;
use storage_model::version::{Part, Version};
use storage_object::Body;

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
    /// Returns the ETag and size of a part if the target has it from an earlier attempt. Its size identifies it, because only
    /// this site writes to the upload and a part is complete or absent. Its ETag is not an MD5 if the target encrypts.
    fn held(&self, part: &Part) -> Option<(String, u64)> {
        self.held.get(&part.number).filter(|(_, size)| *size == part.size_bytes).cloned()
    }

    async fn send(&self, part: &Part, body: &mut BodyReader) -> Result<(String, u64), Failed> {
        self.known.check_lease()?;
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

    /// Keeps one part in flight, and more while the link has idle connections. A part that the target throttles or drops is
    /// sent again, with fewer beside it. After any other failure, the parts in flight are finished, so that the next attempt
    /// does not send them again.
    pub async fn in_parallel(&self, parts: &[Part], route: &Route) -> Result<Parts, Failed> {
        let window = &self.end.window;
        let mut sent = Parts::new();
        let mut waiting = VecDeque::new();
        let mut offset = 0;
        for part in parts {
            match self.held(part) {
                Some(held) => drop(sent.insert(part.number, held)),
                None => waiting.push_back((part, offset)),
            }
            offset += part.size_bytes;
        }
        let mut running = FuturesUnordered::new();
        // Each retry lowers this and only a finished part raises it, which bounds the retries.
        let mut running_max = waiting.len();
        let mut failure = None;
        loop {
            while failure.is_none()
                && (running.is_empty() || running.len() < running_max && window.has_idle_connection())
                && let Some((part, offset)) = waiting.pop_front()
            {
                let upload = window.start_upload();
                let mut body = BodyReader::new(read_in_slices(route, self.version, offset..offset + part.size_bytes));
                running.push(async move {
                    let _upload = upload;
                    (part, offset, self.send(part, &mut body).await)
                });
            }
            let Ok(next) = tokio::time::timeout(RECHECK, running.next()).await else { continue };
            let Some((part, offset, result)) = next else { return failure.map_or(Ok(sent), Err) };
            match result {
                Ok(stored) => {
                    sent.insert(part.number, stored);
                    running_max += 1;
                }
                // A server that refuses a part before its end may reset the connection.
                Err(Failed::S3(error @ (Error::Busy(_) | Error::Unreachable(_)))) if running_max > 1 => {
                    tracing::debug!(key = self.version.key, part = part.number, %error, "A part failed; will send it again.");
                    running_max = running.len().clamp(1, running_max - 1);
                    waiting.push_front((part, offset));
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
    }
}
