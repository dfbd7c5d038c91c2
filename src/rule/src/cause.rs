//! The causes of problems with resources.
use serde::{Serialize, Serializer};

storage_core::word_enum! {
    /// What is wrong with a resource. Its word is the reason code in conditions and reports. The variants are in the order of
    /// their words, because diagnostics are sorted by them.
    #[derive(PartialOrd, Ord, Hash)]
    pub enum ProblemCause {
        BandwidthLimitUnusable = "BandwidthLimitUnusable",
        ClassNotFound = "ClassNotFound",
        CompareUnsupported = "CompareUnsupported",
        ConfigMapNotFound = "ConfigMapNotFound",
        DecidingSiteNotFound = "DecidingSiteNotFound",
        DuplicateName = "DuplicateName",
        EndpointInUse = "EndpointInUse",
        FileUnreadable = "FileUnreadable",
        FolderUnreadable = "FolderUnreadable",
        InvalidCrl = "InvalidCRL",
        InvalidCertificate = "InvalidCertificate",
        /// A configuration file is invalid. Only `isthmus check` reports this cause.
        InvalidConfiguration = "InvalidConfiguration",
        InvalidSpec = "InvalidSpec",
        KindUnsupported = "KindUnsupported",
        ModeUnsupportedByPeer = "ModeUnsupportedByPeer",
        NamespaceNotAllowed = "NamespaceNotAllowed",
        /// A field is accepted but has no effect. Only the warnings of `isthmus check` have this cause.
        NoEffect = "NoEffect",
        NotAllowedByClass = "NotAllowedByClass",
        NotConfirmed = "NotConfirmed",
        NotYaml = "NotYaml",
        NothingToCompare = "NothingToCompare",
        OverlapsRule = "OverlapsRule",
        PeerInUse = "PeerInUse",
        PeerNotFound = "PeerNotFound",
        PeerNotOfRule = "PeerNotOfRule",
        PreflightFailed = "PreflightFailed",
        ReplicationLoop = "ReplicationLoop",
        /// A rule has no valid destination.
        ResolvedNothing = "ResolvedNothing",
        RuleNotFound = "RuleNotFound",
        SecretNotFound = "SecretNotFound",
        SiteIdInUse = "SiteIDInUse",
        SiteNotFound = "SiteNotFound",
        TargetIsSource = "TargetIsSource",
        TooManyRules = "TooManyRules",
        UnknownKind = "UnknownKind",
    }
}

impl Serialize for ProblemCause {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.word())
    }
}

impl ProblemCause {
    /// Whether it is unknown which resources exist.
    pub fn is_unreadable(self) -> bool {
        matches!(self, Self::FolderUnreadable | Self::FileUnreadable)
    }

    /// Whether a Secret or a ConfigMap is missing.
    pub fn is_missing_file(self) -> bool {
        matches!(self, Self::SecretNotFound | Self::ConfigMapNotFound)
    }

    /// Whether the problem concerns something that the resource refers to, and not the resource itself.
    pub fn is_of_reference(self) -> bool {
        self.is_missing_file() || matches!(self, Self::SiteNotFound | Self::PeerNotFound | Self::ResolvedNothing)
    }
}
