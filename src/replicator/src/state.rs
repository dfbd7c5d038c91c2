//! The state that the other subsystems share, and the settings that are saved in the journal or the store.
pub mod accepted_documents;
pub(crate) mod destinations;
pub(crate) mod grants;
pub(crate) mod handovers;
pub mod health;
pub(crate) mod names;
pub(crate) mod observations;
pub(crate) mod outages;
pub(crate) mod readiness;
pub(crate) mod signals;
pub mod store_users;
pub(crate) mod suspensions;
pub(crate) mod tasks;
pub(crate) mod upgrade;
