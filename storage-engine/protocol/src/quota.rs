//! Bucket quotas: their limits, what counts towards them, and how they are stored in the bucket's system object.
use std::collections::BTreeMap;
use storage_drive::Count;

/// The quota of a bucket, where `None` means no limit. Each version counts as an object, but delete markers do not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Quota {
    pub bytes: Option<u64>,
    pub objects: Option<u64>,
}

/// The number of objects and bytes that a bucket stores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketUsage {
    pub bucket: String,
    /// The number of object versions, excluding delete markers.
    pub objects: u64,
    /// The total size of the bucket's versions. If the bucket has a byte quota, the parts of incomplete multipart
    /// uploads are included.
    pub bytes: u64,
    pub quota: Quota,
}

/// An amount that counts towards a quota.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub objects: u64,
    pub bytes: u64,
}

impl Usage {
    pub fn plus(self, other: Usage) -> Usage {
        Usage { objects: self.objects.saturating_add(other.objects), bytes: self.bytes.saturating_add(other.bytes) }
    }
    pub fn minus(self, other: Usage) -> Usage {
        Usage { objects: self.objects.saturating_sub(other.objects), bytes: self.bytes.saturating_sub(other.bytes) }
    }
}

impl From<Count> for Usage {
    fn from(count: Count) -> Usage {
        Usage { objects: count.versions.max(0).cast_unsigned(), bytes: count.bytes.max(0).cast_unsigned() }
    }
}

/// The limit that a write would exceed. The text follows the name of the bucket.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("has a quota of {limit} {unit} and uses {used}, but this request adds {growth}; {advice}, or raise the quota")]
pub struct Exceeded {
    unit: &'static str,
    advice: &'static str,
    limit: u64,
    used: u64,
    growth: u64,
}

impl Quota {
    /// Returns the limit for a bucket's recoverable data. At twice the quota, a full bucket can be emptied and filled again.
    pub fn for_recoverable(self) -> Quota {
        let double = |limit: Option<u64>| limit.map(|limit| limit.saturating_mul(2).max(1));
        Quota { bytes: double(self.bytes), objects: double(self.objects) }
    }

    pub fn is_reached_by(self, used: Usage) -> bool {
        self.check(used, Usage { objects: 1, bytes: 1 }).is_err()
    }

    /// Checks whether a bucket may grow. A limit refuses only growth, even if the bucket is already above it.
    pub fn check(self, used: Usage, growth: Usage) -> Result<(), Exceeded> {
        let check = |unit, advice, limit: Option<u64>, used: u64, growth: u64| match limit {
            Some(limit) if growth > 0 && used.saturating_add(growth) > limit => {
                Err(Exceeded { unit, advice, limit, used, growth })
            }
            _ => Ok(()),
        };
        check("objects", "delete versions", self.objects, used.objects, growth.objects)?;
        check("bytes", "delete versions, abort open multipart uploads", self.bytes, used.bytes, growth.bytes)
    }
}

const BYTES: &str = "quota_bytes";
const OBJECTS: &str = "quota_objects";

pub fn put_fields(quota: Quota, fields: &mut BTreeMap<String, String>) {
    let stated = [(BYTES, quota.bytes), (OBJECTS, quota.objects)];
    fields.extend(stated.into_iter().filter_map(|(name, most)| Some((name.to_owned(), most?.to_string()))));
}

/// Decodes the quota from the fields of a bucket's system object. The error names the invalid field.
pub fn from_fields(fields: &BTreeMap<String, String>) -> Result<Quota, &'static str> {
    let most = |name: &'static str| fields.get(name).map(|text| text.parse().map_err(|_| name)).transpose();
    Ok(Quota { bytes: most(BYTES)?, objects: most(OBJECTS)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_read_as_it_was_written() {
        for quota in
            [Quota::default(), Quota { bytes: Some(0), objects: None }, Quota { bytes: Some(7), objects: Some(9) }]
        {
            let mut fields = BTreeMap::new();
            put_fields(quota, &mut fields);
            assert_eq!(from_fields(&fields), Ok(quota));
        }
        assert_eq!(from_fields(&BTreeMap::from([(BYTES.to_owned(), "many".to_owned())])), Err(BYTES));
    }
}
