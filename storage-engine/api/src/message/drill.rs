//! Private API requests and replies for the steps of a failover drill. The object layer executes them.
use super::tag;
use storage_model::wire::{self, Fields};
pub use storage_object::admin::drill::{DrillReply, DrillRequest};

/// Encodes the request into `f`.
pub(super) fn put(request: &DrillRequest, f: &mut Fields) {
    let (kind, key) = match request {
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
    if let DrillRequest::Put { bytes, .. } = request {
        f.put_bytes(tag::OBJECT, bytes);
    }
    if let DrillRequest::Fence { shuts_reads, ttl_millis, .. } = request {
        f.put(tag::SHUTS_READS, shuts_reads);
        f.put(tag::TTL_MILLIS, ttl_millis);
    }
}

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
            put(&act, &mut fields);
            assert_eq!(fields.clone().need::<u8>(tag::ACT), Ok(number), "{act:?}");
            assert_eq!(take(&mut fields), Ok(act));
        }
    }
}
