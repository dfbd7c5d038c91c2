//! A mistake in a store's settings, with the setting that has it.
use std::collections::BTreeSet;
use storage_core::access::Definition;

/// One mistake in a store's settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The top-level setting that has the mistake, such as `users`. `None` if it is reported for the settings as a whole.
    pub setting: Option<&'static str>,
    pub message: String,
}

impl Problem {
    /// Converts a problem in the definition of a user, group or policy.
    pub(super) fn in_definition((kind, message): (Definition, String)) -> Problem {
        let setting = match kind {
            Definition::User => "users",
            Definition::Group => "groups",
            Definition::Policy => "policies",
        };
        Problem { setting: Some(setting), message }
    }
}

/// Collects problems in the order in which they are found.
#[derive(Default)]
pub(super) struct Problems(pub Vec<Problem>);

impl Problems {
    pub fn push(&mut self, setting: &'static str, message: String) {
        self.0.push(Problem { setting: Some(setting), message });
    }

    pub fn extend(&mut self, setting: &'static str, messages: impl IntoIterator<Item = String>) {
        messages.into_iter().for_each(|message| self.push(setting, message));
    }

    /// Adds a problem for each repetition of a name.
    pub fn repeated(&mut self, setting: &'static str, what: &str, names: impl Iterator<Item = impl ToString>) {
        let mut seen = BTreeSet::new();
        let again = names.map(|name| name.to_string()).filter(|name| !seen.insert(name.clone()));
        self.extend(setting, again.map(|name| format!("{what} {name} is listed twice")));
    }

    /// Adds a problem of the settings as a whole.
    pub fn push_general(&mut self, message: String) {
        self.0.push(Problem { setting: None, message });
    }
}
