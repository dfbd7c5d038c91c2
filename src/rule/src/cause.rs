//! The causes of problems with resources on which a caller acts.
use crate::Problem;

storage_core::word_enum! {
    /// Why a resource is rejected. The released [`Problem`] carries the word as its reason code.
    pub enum ProblemCause {
        FolderUnreadable = "FolderUnreadable",
        FileUnreadable = "FileUnreadable",
        NotYaml = "NotYaml",
        SiteNotFound = "SiteNotFound",
        PeerNotFound = "PeerNotFound",
        SecretNotFound = "SecretNotFound",
        ConfigMapNotFound = "ConfigMapNotFound",
        /// A rule has no valid destination.
        ResolvedNothing = "ResolvedNothing",
    }
}

impl ProblemCause {
    /// Reads a problem's reason code. Returns `None` for one on which no caller acts.
    pub fn of(problem: &Problem) -> Option<ProblemCause> {
        ProblemCause::parse(problem.reason)
    }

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
