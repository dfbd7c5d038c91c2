//! The configurations of a bucket, such as its tags and lifecycle rules, as sites exchange them.
use storage_model::version::Stamp;

/// The maximum size of one bucket configuration. A lifecycle configuration with 1,000 rules fits.
pub const TEXT_BYTES_MAX: usize = 512 << 10;

storage_core::word_enum! {
    /// The types of bucket configuration, such as CORS, lifecycle and policy.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum DocumentKind {
        Tags = "tags",
        Cors = "cors",
        Lifecycle = "lifecycle",
        Policy = "policy",
        PublicAccess = "public-access",
        Acl = "acl",
        Ownership = "ownership",
        Notifications = "notifications",
        Inventories = "inventories",
        RequestMetrics = "request-metrics",
    }
    /// Returns the type's name, as used in system object keys and on the wire.
    pub fn name;
    /// All types of bucket configuration.
    pub const ALL;
}

impl DocumentKind {
    /// Looks up a configuration type by its name.
    pub fn named(name: &str) -> Option<DocumentKind> {
        DocumentKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
    /// Whether this configuration may travel over a rule's link. Access settings may not, because a peer with
    /// access to one prefix could otherwise rewrite them. Notification targets are specific to a site.
    pub fn is_replicated(self) -> bool {
        matches!(self, DocumentKind::Tags | DocumentKind::Cors | DocumentKind::Lifecycle)
    }
}

/// The last written value of a bucket configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BucketDocument {
    pub kind: DocumentKind,
    pub stamp: Stamp,
    /// The configuration's text, or `None` if it was deleted.
    pub text: Option<String>,
}

impl BucketDocument {
    /// Whether this configuration wins over `other`, by comparing (HLC, site, text).
    pub fn wins_over(&self, other: &BucketDocument) -> bool {
        let rank = |d: &BucketDocument| (d.stamp.hlc, d.stamp.origin.clone(), d.text.clone());
        rank(self) > rank(other)
    }
}
