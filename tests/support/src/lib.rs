//! Fixtures that the integration tests and benchmarks of the root package share.
pub mod comparison;
pub mod data;
pub mod latency;
pub mod pair;
pub mod trend;

pub use test_servers::{api_server, postgres};
