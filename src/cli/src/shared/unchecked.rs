//! The optional sections of a report that a command could not read. They would otherwise look like empty ones.
use super::client::Call;
use isthmus_support::words::printable;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The name and the error of each such section. No verdict depends on them.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct UncheckedSections(Vec<String>);

impl UncheckedSections {
    /// Reads a section. If that fails, it records the error and returns an empty section.
    pub async fn read<T: DeserializeOwned + Default>(&mut self, name: &str, call: Call<'_, T>) -> T {
        call.read().await.unwrap_or_else(|error| {
            self.0.push(format!("{name}: {error:#}"));
            T::default()
        })
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for UncheckedSections {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|line| writeln!(out, "\nUNCHECKED  {}", printable(line)))
    }
}
