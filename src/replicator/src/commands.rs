//! Runs the commands of operators on the other subsystems. `isthmus_admin::handlers` offers them over HTTP.
pub mod confirm;
pub mod contents;
pub mod deletes;
pub mod explain;
pub mod history;
pub mod links;
pub mod recoverable;
pub mod restores;
pub mod roles;
pub mod sites;
pub mod status;
pub mod verify;
