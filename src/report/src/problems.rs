//! The problems of a site's resources: those that were rejected, and the conditions of valid ones.
//!
//! JSON has both in one list, in which a condition is an entry whose `place` is `status`.
use crate::finding::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::borrow::Cow;
use std::collections::BTreeSet;

/// The `place` of an entry that is a condition.
const CONDITION_PLACE: &str = "status";

/// A rejected resource and the reason or, if `place` is `status`, a condition of a valid resource that degrades the site.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ProblemReport {
    pub document: String,
    /// Where the problem is: a file and line, or a field.
    pub place: String,
    pub reason: String,
    pub message: String,
}

/// What is wrong with the resources of a site.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Problems {
    /// The mistakes for which resources were rejected.
    pub rejected: Vec<ProblemReport>,
    /// The states of valid resources that degrade the site.
    pub conditions: Vec<Condition>,
}

impl Problems {
    /// Whether no resource is rejected or has a failing condition.
    pub fn is_empty(&self) -> bool {
        self.rejected.is_empty() && self.conditions.is_empty()
    }

    /// Returns the number of rejected resources. A resource with several mistakes counts once.
    pub fn rejected_resources(&self) -> usize {
        BTreeSet::from_iter(self.rejected.iter().map(|problem| &problem.document)).len()
    }
}

impl Serialize for Problems {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let conditions = self.conditions.iter().cloned().map(|Condition { resource, word, message }| {
            Cow::Owned(ProblemReport { document: resource, place: CONDITION_PLACE.into(), reason: word, message })
        });
        serializer.collect_seq(self.rejected.iter().map(Cow::Borrowed).chain(conditions))
    }
}

impl<'de> Deserialize<'de> for Problems {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut rejected = Vec::<ProblemReport>::deserialize(deserializer)?;
        let conditions = rejected
            .extract_if(.., |entry| entry.place == CONDITION_PLACE)
            .map(|entry| Condition { resource: entry.document, word: entry.reason, message: entry.message })
            .collect();
        Ok(Problems { rejected, conditions })
    }
}
