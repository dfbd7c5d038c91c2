//! [`LastErrors`]: the last error of each tier or inventory report that is currently failing, for the store's health report.
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// The last error message of each failing tier or inventory report, by name.
#[derive(Default)]
pub struct LastErrors(Mutex<BTreeMap<String, String>>);

impl LastErrors {
    /// Records a task's error, or its success for `None`. It logs when a task starts or stops failing.
    pub fn note(&self, name: &str, why: Option<String>) {
        let before = match &why {
            Some(why) => self.0.lock().insert(name.to_owned(), why.clone()),
            None => self.0.lock().remove(name),
        };
        match (before, why) {
            (None, Some(why)) => {
                tracing::warn!(name, why, "A background task failed and will be retried.")
            }
            (Some(_), None) => tracing::info!(name, "A background task has recovered."),
            _ => {}
        }
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.lock().contains_key(name)
    }

    pub fn retain(&self, stays: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| stays(name));
    }

    pub(crate) fn sentences(&self) -> Vec<String> {
        self.0.lock().values().cloned().collect()
    }
}
