//! The estimate of when a store will be full.
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The capacity of the active pools, and when they will be full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CapacityForecast {
    pub outlook: Outlook,
    /// The bytes of object data that the active pools hold when they are full.
    pub usable_bytes: u64,
    /// The bytes of object data that still fit into the active pools.
    pub free_bytes: u64,
    /// The current rate; 0 if the store is not growing, and absent with too little history.
    pub growth_bytes_per_day: Option<u64>,
    /// The time until the store is full; absent unless it is growing or full.
    pub seconds_until_full: Option<u64>,
    /// The length of the history on which the rate is based.
    pub history_seconds: u64,
}

/// What can be said about a store's growth.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Outlook {
    #[default]
    TooLittleHistory,
    NotGrowing,
    Growing,
    Full,
}
