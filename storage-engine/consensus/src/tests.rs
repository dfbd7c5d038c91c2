//! Tests of whole groups on a simulated network with paused time, of the JSON formats, and of the storage.

mod elections;
mod golden;
mod group;
mod recovery;
mod storage_suite;
