//! Work that spans links, such as failovers, migrations, jobs and the teams' buckets.
pub mod consumers;
pub(crate) mod coordination;
pub mod failover;
pub mod jobs;
pub mod migration;
pub(crate) mod protection;
pub(crate) mod reload;
pub mod remote_uploads;
pub(crate) mod restore;
pub mod teams;
