//! Stores an object's ACL with a mark for each user that it names, so that it grants nothing to a namesake at another site.
//!
//! The marks travel with the version on any path. They are an additional field of the ACL's JSON, which earlier releases ignore.
use super::entry::{Id, Kind};
use super::{Accounts, Recognition, UserMark, grants};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use storage_core::access::Acl;
use storage_core::access::acl::Grantee;
use storage_model::version::AccessList;

/// A user of the site that has named it.
#[derive(Serialize, Deserialize)]
struct MarkedUser {
    site: String,
    mark: UserMark,
}

#[derive(Default, Serialize, Deserialize)]
struct Marks {
    /// The mark of each user in the ACL, by the name that the ACL uses.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    users: BTreeMap<String, MarkedUser>,
}

#[derive(Serialize)]
struct Stored<'a> {
    #[serde(flatten)]
    acl: &'a Acl,
    #[serde(flatten)]
    marks: Marks,
}

impl Marks {
    fn of(list: &AccessList) -> Marks {
        serde_json::from_str(&list.text).unwrap_or_default()
    }
}

impl Accounts {
    /// Returns a user's mark with this site's ID. A team's user has none, because its name identifies it at every site.
    fn marked_user(&self, name: &str) -> Option<MarkedUser> {
        let source = self.table().source(&Id::new(Kind::User, name)).map(str::to_owned);
        let mark = self.mark_of(name).filter(|_| !grants::is_source(&source))?;
        Some(MarkedUser { site: self.objects.origin().to_string(), mark })
    }

    /// Returns the text to store for an object's ACL. If it replaces an `earlier` one, the owner keeps its mark.
    pub fn object_acl_text(&self, acl: &Acl, earlier: Option<&AccessList>) -> String {
        let grantees = acl.grants.iter().filter_map(|grant| match &grant.to {
            Grantee::User(name) => Some(name),
            _ => None,
        });
        let named_here = grantees.chain(acl.owner.iter().filter(|_| earlier.is_none()));
        let mut users =
            BTreeMap::from_iter(named_here.filter_map(|name| Some((name.clone(), self.marked_user(name)?))));
        let kept = earlier.and_then(|list| Marks::of(list).users.remove(&Acl::of_text(&list.text).owner?));
        users.extend(acl.owner.clone().zip(kept));
        serde_json::to_string(&Stored { acl, marks: Marks { users } }).expect("an ACL has plain fields")
    }

    /// Parses the ACL of an object, which another site may have written.
    pub fn object_acl(&self, list: &AccessList) -> Acl {
        let marks = Marks::of(list);
        self.now().recreated.object_acl(list, |spelled, name| {
            let MarkedUser { site, mark } = marks.users.get(spelled)?;
            let is_foreign = site != self.objects.origin().as_str();
            Some((site.clone(), is_foreign && self.recognise(name, mark) == Recognition::Other))
        })
    }
}
