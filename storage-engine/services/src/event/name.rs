//! The events that this store sends, by the names that S3 gives them. Pure.

storage_core::word_enum! {
    /// The type of an S3 event, such as `ObjectCreated:Put`.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum EventName {
        CreatedPut = "ObjectCreated:Put",
        CreatedPost = "ObjectCreated:Post",
        CreatedCopy = "ObjectCreated:Copy",
        CreatedInParts = "ObjectCreated:CompleteMultipartUpload",
        RemovedForGood = "ObjectRemoved:Delete",
        RemovedByMarker = "ObjectRemoved:DeleteMarkerCreated",
        TagsPut = "ObjectTagging:Put",
        TagsDeleted = "ObjectTagging:Delete",
        AccessListPut = "ObjectAcl:Put",
        ExpiredForGood = "LifecycleExpiration:Delete",
        ExpiredByMarker = "LifecycleExpiration:DeleteMarkerCreated",
        /// MinIO's name for `TagsPut`.
        MinioTagsPut = "ObjectCreated:PutTagging",
        /// MinIO's name for `TagsDeleted`.
        MinioTagsDeleted = "ObjectCreated:DeleteTagging",
    }
    /// Returns the name used in event records. Notification configurations prefix it with `s3:`.
    pub fn as_str;
}

impl EventName {
    /// The events that a notification configuration can name.
    pub const ALL: [EventName; 11] = [
        EventName::CreatedPut,
        EventName::CreatedPost,
        EventName::CreatedCopy,
        EventName::CreatedInParts,
        EventName::RemovedForGood,
        EventName::RemovedByMarker,
        EventName::TagsPut,
        EventName::TagsDeleted,
        EventName::AccessListPut,
        EventName::ExpiredForGood,
        EventName::ExpiredByMarker,
    ];

    /// Returns the type under which MinIO reports this event.
    pub fn in_minio(self) -> EventName {
        match self {
            EventName::TagsPut => EventName::MinioTagsPut,
            EventName::TagsDeleted => EventName::MinioTagsDeleted,
            EventName::ExpiredForGood => EventName::RemovedForGood,
            EventName::ExpiredByMarker => EventName::RemovedByMarker,
            same => same,
        }
    }

    /// Whether the event reports a new version or delete marker.
    pub fn adds_version(self) -> bool {
        matches!(
            self,
            EventName::CreatedPut
                | EventName::CreatedPost
                | EventName::CreatedCopy
                | EventName::CreatedInParts
                | EventName::RemovedByMarker
                | EventName::ExpiredByMarker
        )
    }

    /// Whether the event is caused by a lifecycle rule.
    pub fn is_of_lifecycle(self) -> bool {
        matches!(self, EventName::ExpiredForGood | EventName::ExpiredByMarker)
    }

    /// Whether the event matches `pattern`, which is a full name such as `s3:ObjectCreated:Put` or a wildcard such as
    /// `s3:ObjectCreated:*`.
    pub fn is_meant_by(self, pattern: &str) -> bool {
        let Some(wanted) = pattern.strip_prefix("s3:") else { return false };
        let family = self.as_str().split(':').next().unwrap_or_default();
        wanted == self.as_str() || wanted.strip_suffix(":*") == Some(family)
    }
}

/// Returns the event types that match `pattern`. The result is empty if this store sends no such events.
pub fn meant_by(pattern: &str) -> Vec<EventName> {
    EventName::ALL.into_iter().filter(|name| name.is_meant_by(pattern)).collect()
}
