//! The events that this store sends, by the names that S3 gives them. Pure.

/// The type of an S3 event, such as `ObjectCreated:Put`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventName {
    CreatedPut,
    CreatedPost,
    CreatedCopy,
    CreatedInParts,
    RemovedForGood,
    RemovedByMarker,
    TagsPut,
    TagsDeleted,
    AccessListPut,
    ExpiredForGood,
    ExpiredByMarker,
    /// MinIO's name for `TagsPut`.
    MinioTagsPut,
    /// MinIO's name for `TagsDeleted`.
    MinioTagsDeleted,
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

    /// Returns the name used in event records. Notification configurations prefix it with `s3:`.
    pub fn as_str(self) -> &'static str {
        match self {
            EventName::CreatedPut => "ObjectCreated:Put",
            EventName::CreatedPost => "ObjectCreated:Post",
            EventName::CreatedCopy => "ObjectCreated:Copy",
            EventName::CreatedInParts => "ObjectCreated:CompleteMultipartUpload",
            EventName::RemovedForGood => "ObjectRemoved:Delete",
            EventName::RemovedByMarker => "ObjectRemoved:DeleteMarkerCreated",
            EventName::TagsPut => "ObjectTagging:Put",
            EventName::TagsDeleted => "ObjectTagging:Delete",
            EventName::AccessListPut => "ObjectAcl:Put",
            EventName::ExpiredForGood => "LifecycleExpiration:Delete",
            EventName::ExpiredByMarker => "LifecycleExpiration:DeleteMarkerCreated",
            EventName::MinioTagsPut => "ObjectCreated:PutTagging",
            EventName::MinioTagsDeleted => "ObjectCreated:DeleteTagging",
        }
    }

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
