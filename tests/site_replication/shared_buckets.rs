//! Tests of the buckets and settings that sites share: in a simulation, between stores in this process, and at real sites.
mod claims;
mod clients;
mod conflicts;
mod earlier_history;
mod expiry;
mod keeping;
mod offers;
mod power_cuts;
mod settings;
mod simulation;
mod stores;
