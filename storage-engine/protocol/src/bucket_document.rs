//! The configurations of a bucket, such as its tags and lifecycle rules, as sites exchange them.
use storage_core::lifecycle::Lifecycle;
use storage_core::restrictions::{Kind, Received};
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
        /// The restrictions that the bucket has from other sites. No client writes them.
        Restrictions = "restrictions",
    }
    /// Returns the type's name, as used in system object keys and on the wire.
    pub fn name;
    /// All types of bucket configuration.
    pub const ALL;
}

impl DocumentKind {
    /// The kinds of restriction, each with the configuration that has it.
    pub const RESTRICTING: [(Kind, DocumentKind); 3] = [
        (Kind::Deny, DocumentKind::Policy),
        (Kind::PublicAccessBlock, DocumentKind::PublicAccess),
        (Kind::Expiry, DocumentKind::Lifecycle),
    ];

    /// Looks up a configuration type by its name.
    pub fn named(name: &str) -> Option<DocumentKind> {
        DocumentKind::ALL.into_iter().find(|kind| kind.name() == name)
    }
    /// Whether this configuration may travel over a rule's link. Access settings may not, because a peer with
    /// access to one prefix could otherwise rewrite them. Notification targets are specific to a site.
    pub fn is_replicated(self) -> bool {
        matches!(self, DocumentKind::Tags | DocumentKind::Cors | DocumentKind::Lifecycle)
    }
    /// Whether the replicator reads this configuration, to send it or to know what expires.
    pub fn is_for_replicator(self) -> bool {
        self.is_replicated() || self == DocumentKind::Restrictions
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

/// The lifecycle rules that apply to a bucket: its own, followed by the expiry rules of its other sites.
#[derive(Clone, Debug, Default)]
pub struct AppliedLifecycle {
    /// `None` if the bucket has neither a lifecycle configuration nor a rule from another site.
    pub rules: Option<Lifecycle>,
    /// When and by which site any of them was last changed or removed.
    pub changed: Option<Stamp>,
}

impl AppliedLifecycle {
    /// Finds the rules among a bucket's configurations.
    ///
    /// # Errors
    /// The bucket's own lifecycle configuration is invalid.
    pub fn of(documents: &[BucketDocument]) -> Result<AppliedLifecycle, String> {
        let find = |kind: DocumentKind| documents.iter().find(|it| it.kind == kind);
        let own = find(DocumentKind::Lifecycle);
        let received = Received::parse(find(DocumentKind::Restrictions).and_then(|it| it.text.as_deref()));

        let mut rules = own.and_then(|it| it.text.as_deref()).map(Lifecycle::parse).transpose()?;
        for rule in received.lifecycle_rules() {
            rules.get_or_insert_default().rules.push(rule);
        }
        Ok(AppliedLifecycle { rules, changed: own.map(|it| it.stamp.clone()).max(received.expiry_stamp()) })
    }
}
