//! The supported items of `isthmus_admin::joining`.
pub use isthmus_admin::joining::compat::Joining;
pub use isthmus_admin::joining::{
    Documents, Folder, Inventory, Mode, Objects, RuleChange, StoredResource, is_endpoint, is_site,
};
pub mod access {
    pub use isthmus_admin::joining::access::{PeerAccess, PendingConsent, Readable, Writable, of_peers};
}
pub mod message {
    pub use isthmus_admin::joining::message::{
        Answer, Introduction, Proposal, Question, is_endpoint, is_resource_name, is_site,
    };
}
pub mod migrate {
    pub use isthmus_admin::joining::migrate::{CA, Change, Changed, Setup};
}
pub mod readiness {
    pub use isthmus_admin::joining::readiness::{Gap, Readiness, TIMEOUT};
}
pub mod requests {
    pub use isthmus_admin::joining::compat::routes;
    pub use isthmus_admin::joining::requests::{Invited, Joined, LeaveReport, Left, Replicated};
}
pub mod side {
    pub use isthmus_admin::joining::side::{GrantState, LinkState, Remote, RuleState, Side, grant, rules};
}
pub mod terms {
    pub use isthmus_admin::joining::terms::{Copyable, Terms, copyable};
}
pub mod token {
    pub use isthmus_admin::joining::token::{Secret, Token, is_proven, prove};
}
pub mod verdict {
    pub use isthmus_admin::joining::verdict::{Difference, ReadBack, Verdict, differences};
}
