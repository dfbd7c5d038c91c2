//! Finds the buckets and prefixes that a policy names, so that the console can offer them to its user. Pure.
use super::{BUCKET_ARN, Effect, Policy};
use crate::access::Facts;
use std::collections::BTreeSet;

impl Policy {
    /// Returns up to `limit` pairs of a bucket and a prefix from the Allow statements. A prefix ends before its first
    /// wildcard, and buckets with a wildcard are left out. Other statements may still deny the access.
    pub fn folders(&self, facts: &dyn Facts, limit: usize) -> BTreeSet<(String, String)> {
        let mut folders = BTreeSet::new();
        for statement in self.statements.iter().filter(|it| it.effect == Effect::Allow && !it.resources.is_negated) {
            let listed = statement.conditions.iter().flat_map(|condition| condition.accepted("s3:prefix"));
            let listed = Vec::from_iter(listed.filter_map(|pattern| pattern.fixed_start(facts)).take(limit));
            for resource in &statement.resources.named {
                let Some(start) = resource.fixed_start(facts) else { continue };
                let Some(path) = start.strip_prefix(BUCKET_ARN).filter(|path| !path.is_empty()) else { continue };
                if let Some((bucket, prefix)) = path.split_once('/') {
                    folders.insert((bucket.to_owned(), prefix.to_owned()));
                } else {
                    folders.extend(listed.iter().map(|prefix| (path.to_owned(), prefix.clone())));
                }
                if folders.len() >= limit {
                    return folders.into_iter().take(limit).collect();
                }
            }
        }
        folders
    }
}
