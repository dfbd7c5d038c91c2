//! Everything that the members know about one account name, as a state-based CRDT without clocks. Pure.
//!
//! Each creation of an account is an *instance*. Instances that turn out to be the same account are linked into one
//! *identity*, and a removal leaves a permanent tombstone for all of them. Each field is a multi-value register: a write
//! replaces only the values that its site had seen, which a version vector records. `fields` chooses among concurrent values.
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The most concurrent writes and links that a peer's record may have, which bounds the cost of a merge.
const WRITES_MAX: usize = 4_096;
const LINKS_MAX: usize = 256;

/// The instances that are one account.
pub(in crate::account) type Identity = BTreeSet<String>;
pub(in crate::account) type Fields = BTreeMap<String, Value>;

/// The state of one name. It is stored and sent to peers.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(in crate::account) struct Record {
    /// The number of each actor's last write. An actor is one run of a store, so a restored backup reuses no number.
    seen: BTreeMap<String, u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    writes: Vec<Write>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    links: BTreeSet<(String, String)>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<String>,
}

/// The fields of one write that no later write has replaced.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Write {
    /// The actor, and its number for this write.
    dot: (String, u64),
    instance: String,
    fields: Fields,
}

impl Record {
    /// Returns the accounts of this name that have not been removed.
    pub fn identities(&self) -> BTreeSet<Identity> {
        self.writes.iter().map(|write| self.linked([write.instance.clone()].into())).collect()
    }

    /// Returns these instances together with all that are linked to them.
    pub fn linked(&self, mut instances: Identity) -> Identity {
        while let Some((a, b)) = self.links.iter().find(|(a, b)| instances.contains(a) != instances.contains(b)) {
            instances.extend([a.clone(), b.clone()]);
        }
        instances
    }

    pub fn knows(&self, instance: &str) -> bool {
        self.removed.contains(instance) || self.writes.iter().any(|write| write.instance == instance)
    }

    /// Returns the distinct concurrent values of each field.
    pub fn fields(&self, identity: &Identity) -> BTreeMap<&str, Vec<&Value>> {
        let mut all: BTreeMap<&str, Vec<&Value>> = BTreeMap::new();
        for (field, value) in self.writes.iter().filter(|it| identity.contains(&it.instance)).flat_map(|it| &it.fields)
        {
            let values = all.entry(field).or_default();
            if !values.contains(&value) {
                values.push(value);
            }
        }
        all
    }

    /// Returns the concurrent values of a field that are strings.
    pub fn texts(&self, identity: &Identity, field: &str) -> BTreeSet<String> {
        let writes = self.writes.iter().filter(|write| identity.contains(&write.instance));
        writes.filter_map(|write| write.fields.get(field)?.as_str().map(String::from)).collect()
    }

    /// Replaces all known values of these fields. A write to a new instance creates it.
    pub fn write(&mut self, actor: &str, identity: &Identity, fields: Fields) {
        let Some(instance) = identity.first().filter(|_| !fields.is_empty()).cloned() else { return };
        for write in self.writes.iter_mut().filter(|write| identity.contains(&write.instance)) {
            write.fields.retain(|field, _| !fields.contains_key(field));
        }
        let number = self.seen.entry(actor.to_owned()).or_default();
        *number = number.saturating_add(1);
        self.writes.push(Write { dot: (actor.to_owned(), *number), instance, fields });
        self.normalize();
    }

    pub fn link(&mut self, a: &Identity, b: &Identity) {
        self.links.extend(a.first().cloned().zip(b.first().cloned()));
    }

    pub fn remove(&mut self, identity: &Identity) {
        self.removed.extend(identity.iter().cloned());
        self.normalize();
    }

    /// Joins another site's state with this one. The operation is commutative, associative and idempotent.
    pub fn merge(&mut self, other: &Record) {
        for write in self.writes.iter_mut().filter(|write| other.has_seen(write)) {
            let theirs = other.writes.iter().find(|theirs| theirs.dot == write.dot);
            write.fields.retain(|field, _| theirs.is_some_and(|theirs| theirs.fields.contains_key(field)));
        }
        let new = Vec::from_iter(other.writes.iter().filter(|write| !self.has_seen(write)).cloned());
        self.writes.extend(new);
        for (actor, number) in &other.seen {
            let own = self.seen.entry(actor.clone()).or_default();
            *own = (*own).max(*number);
        }
        self.links.extend(other.links.iter().cloned());
        self.removed.extend(other.removed.iter().cloned());
        self.normalize();
    }

    /// Whether a peer's record is consistent and within the limits.
    pub fn is_valid(&self) -> bool {
        self.writes.len() <= WRITES_MAX
            && self.links.len() <= LINKS_MAX
            && self.writes.is_sorted_by(|a, b| a.dot < b.dot)
            && self.writes.iter().all(|write| self.has_seen(write) && !write.instance.is_empty())
    }

    fn has_seen(&self, write: &Write) -> bool {
        self.seen.get(&write.dot.0).is_some_and(|last| write.dot.1 <= *last)
    }

    /// Gives equal states one encoding, and erases the secrets of removed accounts.
    fn normalize(&mut self) {
        let removed = std::mem::take(&mut self.removed);
        self.removed = self.linked(removed);
        self.links.retain(|(instance, _)| !self.removed.contains(instance));
        self.writes.retain(|write| !write.fields.is_empty() && !self.removed.contains(&write.instance));
        self.writes.sort_by(|a, b| a.dot.cmp(&b.dot));
    }
}

/// Leaves out the fields, which hold secret keys.
impl std::fmt::Debug for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Record").field("seen", &self.seen).field("removed", &self.removed).finish_non_exhaustive()
    }
}
