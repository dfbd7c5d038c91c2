//! Refuses a cutover while applications still work at the old store's own endpoint.
use super::changes::Changes;
use super::{UPLOAD_IDLE_MILLIS, refuse};
use crate::operations::migration::problem;
use futures::future::try_join_all;
use isthmus_backend::migration::uploads::{self, Upload};
use isthmus_backend::s3::rest::Rest;
use isthmus_report::ReasonCode;
use isthmus_report::migration::Problem;
use std::collections::BTreeSet;

/// How many uploads are examined at once.
const UPLOADS_AT_ONCE: usize = 16;

/// Refuses if the old store was changed by anything but forwarded writes, and by lifecycle rules with these prefixes.
pub(super) fn check_writes(changes: &Changes, expiring: &[String]) -> Result<(), Problem> {
    let may_expire = |key: &str| expiring.iter().any(|prefix| key.starts_with(prefix));
    let direct = changes.unexplained().filter(|change| change.object.is_some() || !may_expire(&change.key));
    let keys: BTreeSet<String> = direct.map(|change| change.key.clone()).collect();
    let message = "applications still write directly to the old store, and would lose their writes after the cutover; \
                   switch them to this site, then repeat the cutover";
    refuse(ReasonCode::DirectWrites, message.into(), keys.into_iter())
}

/// The multipart uploads that the old store lists.
#[derive(Default)]
pub(super) struct ListedUploads {
    /// The uploads that were found to be abandoned. They are not examined again while writes are held.
    idle: BTreeSet<Upload>,
}

impl ListedUploads {
    /// Returns the uploads that were used recently.
    pub async fn active(&mut self, old: &Rest, bucket: &str, now_millis: u64) -> Result<Vec<Upload>, Problem> {
        let mut listed = uploads::list(old, bucket).await.map_err(problem)?;
        listed.retain(|upload| !self.idle.contains(upload));
        let mut active = Vec::new();
        for chunk in listed.chunks(UPLOADS_AT_ONCE) {
            let uses: Vec<_> = chunk.iter().map(|upload| uploads::last_use_millis(old, bucket, upload)).collect();
            for (upload, used) in chunk.iter().zip(try_join_all(uses).await.map_err(problem)?) {
                if used.is_some_and(|used| used + UPLOAD_IDLE_MILLIS > now_millis) {
                    active.push(upload.clone());
                } else {
                    self.idle.insert(upload.clone());
                }
            }
        }
        Ok(active)
    }
}
