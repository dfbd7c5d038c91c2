//! Selects the recovery window of a bucket, which a site or a class can give it. Pure.
use crate::bucket_pattern;
use serde::{Deserialize, Serialize};

/// A recovery window, and the buckets that have it whether or not a peer shares them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Window {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    /// Selects the buckets of this class's teams, whatever their names are.
    pub class: Option<String>,
    pub days: u32,
    /// A history window that the operator has set too. Unlike the recovery window, it also expires the earlier history.
    pub history_days: Option<u32>,
}

impl Window {
    /// Returns the days of a bucket's recovery window, and those of a history window that was set with it. The longest win.
    pub fn days_of(all: &[Window], bucket: &str, class: Option<&str>) -> Option<(u32, Option<u32>)> {
        let covering = all.iter().filter(|it| {
            class.is_some() && it.class.as_deref() == class || bucket_pattern::selects(&it.include, &it.exclude, bucket)
        });
        let days = covering.clone().map(|it| it.days).max()?;
        Some((days, covering.filter_map(|it| it.history_days).max()))
    }
}
