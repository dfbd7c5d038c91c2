//! Lets a site decide whether a user name in another site's bucket settings means the local user of that name.
use super::Accounts;
use super::entry::{Id, Kind};
use super::namesakes::UserDigest;
use serde::{Deserialize, Serialize};

/// How many of a user's keys a mark has, and how many local ones it is compared with.
const MARKED_KEYS_MAX: usize = 4;
const COMPARED_KEYS_MAX: usize = 100;

/// Identifies a user to other sites, without its secrets. It is stored and sent to peers. Different marks can mean one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserMark {
    /// The user's instance in the ledger.
    instance: Option<String>,
    digest: UserDigest,
}

/// Whom the name of a marked user means at this site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recognition {
    Same,
    /// An unrelated user.
    Other,
    /// Nobody, although the user may still arrive.
    Absent,
    /// The marked user has been removed permanently, whoever has the name now.
    Removed,
}

impl Accounts {
    fn mark_with_keys(&self, name: &str, keys_max: usize) -> Option<UserMark> {
        let parts = self.parts.lock();
        let table = &parts.active.table;
        let keys = table.keys_of(Kind::Key, name).chain(table.keys_of(Kind::AddedKey, name)).take(keys_max);
        let ids = keys.chain([Kind::User, Kind::ConfiguredUser].map(|kind| Id::new(kind, name))).collect();
        let digest = UserDigest::of(name, name, &parts.declared, &table.part(&ids))?;
        let identity = table.ledger.bound(&Id::new(Kind::User, name)).filter(|_| digest.is_managed());
        Some(UserMark { instance: identity.and_then(|mut identity| identity.pop_first()), digest })
    }

    /// Returns the mark of the user who has this name now.
    pub fn mark_of(&self, name: &str) -> Option<UserMark> {
        self.mark_with_keys(name, MARKED_KEYS_MAX)
    }

    /// Compares a mark from any site with the local user of that name.
    pub fn recognise(&self, name: &str, mark: &UserMark) -> Recognition {
        let own = self.mark_with_keys(name, COMPARED_KEYS_MAX);
        let table = self.table();
        let record = table.ledger.get(&Id::new(Kind::User, name)).map(|slot| &slot.record);
        let instance = mark.instance.as_ref().or(mark.digest.id.as_ref());
        let known = record.zip(instance).filter(|(record, instance)| record.knows(instance));
        let is_same = own.as_ref().is_some_and(|own| match known.zip(own.instance.as_ref()) {
            Some(((record, theirs), own)) => record.linked([theirs.clone()].into()).contains(own),
            None => own.digest.is_same(&mark.digest),
        });
        match (own, known) {
            _ if is_same => Recognition::Same,
            (_, Some((record, instance))) if record.removed.contains(instance) => Recognition::Removed,
            (Some(_), _) => Recognition::Other,
            (None, _) => Recognition::Absent,
        }
    }
}
