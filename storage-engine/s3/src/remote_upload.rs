//! Multipart uploads that began at another site, between sites that share accounts.
//!
//! An upload stays in the store that created it, and its ID says nothing about that store. A store that gets a call for an
//! upload which it lacks asks the other sites for it (`locate`), authorizes the call as usual, and has the upload's site
//! execute it (`call`). That site uses only its own object layer (`serve`), so a call travels one hop at most. The replicators
//! carry each [`Request`]; the data of a part travels in numbered chunks (`transfer`). A listing asks all sites, and
//! merges their answers (`page`).
mod call;
mod locate;
mod message;
mod page;
mod serve;
mod transfer;

pub(super) use call::RemoteUpload;
pub(super) use locate::RemoteUploads;
pub use message::{LIST_PATH, ListScope, OPERATION, PATH, Reply, Request, began_after};
pub(super) use page::{UploadPage, UploadQuery};
pub(super) use transfer::Transfers;
