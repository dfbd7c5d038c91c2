//! Private API requests and replies for the steps of a failover drill. `api/drill.rs` executes them.
use super::tag;
use crate::version::VersionId;
use crate::wire::{self, Fields};
use bytes::Bytes;

/// One step of a failover drill on a bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillRequest {
    /// Creates a temporary drill bucket with versioning enabled.
    Make,
    /// Deletes a drill bucket with all its versions. It succeeds if the bucket does not exist.
    Remove,
    Put {
        key: String,
        bytes: Bytes,
    },
    /// Deletes the key by adding a delete marker.
    Delete {
        key: String,
    },
    /// Reads all data of the key's latest version.
    Read {
        key: String,
    },
    /// Deletes every version under a drill's prefix. A version under retention or legal hold is hidden with a delete
    /// marker instead. It succeeds if the bucket does not exist.
    Clear {
        prefix: String,
    },
    /// Fences the bucket: rejects S3 writes to it for at most `ttl_millis`, and reads too if `shuts_reads` is set. A TTL of 0
    /// lifts this drill's fence.
    ///
    /// The call waits for in-flight writes to finish. With `shuts_reads` it returns immediately, to simulate the sudden
    /// loss of a site.
    Fence {
        drill: String,
        shuts_reads: bool,
        ttl_millis: u64,
    },
}

/// The result of a drill step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DrillReply {
    Nothing,
    /// The ID of the version that was created.
    Made(VersionId),
    Read(Bytes),
}

impl DrillRequest {
    /// Encodes the request into `f`.
    pub(super) fn put(&self, f: &mut Fields) {
        let (kind, key) = match self {
            DrillRequest::Make => (1, None),
            DrillRequest::Remove => (2, None),
            DrillRequest::Put { key, .. } => (3, Some(key)),
            DrillRequest::Delete { key } => (4, Some(key)),
            DrillRequest::Read { key } => (5, Some(key)),
            DrillRequest::Clear { prefix } => (6, Some(prefix)),
            DrillRequest::Fence { drill, .. } => (7, Some(drill)),
        };
        f.put(tag::ACT, &kind);
        f.put_some(tag::KEY, &key);
        if let DrillRequest::Put { bytes, .. } = self {
            f.put_bytes(tag::OBJECT, bytes);
        }
        if let DrillRequest::Fence { shuts_reads, ttl_millis, .. } = self {
            f.put(tag::SHUTS_READS, shuts_reads);
            f.put(tag::TTL_MILLIS, ttl_millis);
        }
    }

    /// Decodes a request from `f`.
    pub(super) fn take(f: &mut Fields) -> Result<DrillRequest, wire::Error> {
        Ok(match f.need::<u8>(tag::ACT)? {
            1 => DrillRequest::Make,
            2 => DrillRequest::Remove,
            3 => {
                let bytes: minicbor::bytes::ByteVec = f.need(tag::OBJECT)?;
                DrillRequest::Put { key: f.need(tag::KEY)?, bytes: Vec::from(bytes).into() }
            }
            4 => DrillRequest::Delete { key: f.need(tag::KEY)? },
            5 => DrillRequest::Read { key: f.need(tag::KEY)? },
            6 => DrillRequest::Clear { prefix: f.need(tag::KEY)? },
            7 => DrillRequest::Fence {
                drill: f.need(tag::KEY)?,
                shuts_reads: f.need(tag::SHUTS_READS)?,
                ttl_millis: f.need(tag::TTL_MILLIS)?,
            },
            other => return Err(wire::Error::Malformed(format!("unknown drill action {other}"))),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_act_is_read_back_by_its_number() {
        let key = || "a/isthmus-drill/0123456789ab/x".to_string();
        let acts = [
            DrillRequest::Make,
            DrillRequest::Remove,
            DrillRequest::Put { key: key(), bytes: "bytes".into() },
            DrillRequest::Delete { key: key() },
            DrillRequest::Read { key: key() },
            DrillRequest::Clear { prefix: key() },
            DrillRequest::Fence { drill: "0123456789ab".into(), shuts_reads: true, ttl_millis: 9 },
        ];
        for (number, act) in (1u8..).zip(acts) {
            let mut fields = Fields::default();
            act.put(&mut fields);
            assert_eq!(fields.clone().need::<u8>(tag::ACT), Ok(number), "{act:?}");
            assert_eq!(DrillRequest::take(&mut fields), Ok(act));
        }
    }
}
