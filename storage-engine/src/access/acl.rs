//! Access control lists (ACLs): the permissions that the owner of a bucket or object grants in addition to policies. Pure.
//!
//! Source: Amazon S3 User Guide, "Access control list (ACL) overview".
use serde::{Deserialize, Serialize};

/// Most grants of one list, as in S3.
pub const GRANTS_MAX: usize = 100;

/// What a grant allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Permission {
    Read,
    Write,
    ReadAcp,
    WriteAcp,
    FullControl,
}

/// Who owns the objects of a bucket, and whether lists count there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ownership {
    /// The owner of the bucket owns all, and lists do not count. So it is unless somebody says otherwise.
    #[default]
    #[serde(rename = "BucketOwnerEnforced")]
    Enforced,
    /// The writer, unless he gives the object to the owner of the bucket.
    #[serde(rename = "BucketOwnerPreferred")]
    Preferred,
    #[serde(rename = "ObjectWriter")]
    Writer,
    /// The same; somebody removed the controls, and S3 shows none then.
    #[serde(skip)]
    Unsaid,
}

impl Ownership {
    /// Its name in S3.
    pub fn name(self) -> &'static str {
        match self {
            Ownership::Enforced => "BucketOwnerEnforced",
            Ownership::Preferred => "BucketOwnerPreferred",
            Ownership::Writer => "ObjectWriter",
            Ownership::Unsaid => "",
        }
    }
    /// Ownership by its name; `None`: S3 has no such.
    pub fn named(name: &str) -> Option<Ownership> {
        let all = [Ownership::Enforced, Ownership::Preferred, Ownership::Writer];
        all.into_iter().find(|ownership| ownership.name() == name)
    }
}

/// To whom a grant is made.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grantee {
    /// Whoever owns the bucket or object of the list.
    Owner,
    /// Whoever owns the bucket that the object is in.
    BucketOwner,
    User(String),
    /// Every user of the store. S3 calls this public, too.
    AnyUser,
    /// Also requests without a signature.
    Everybody,
}

/// One line of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub to: Grantee,
    pub permission: Permission,
}

/// The list of a bucket or of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// The user who owns the object. `None`, and always in lists of buckets: the owner of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    pub grants: Vec<Grant>,
}

/// A list of nobody else, which everything has that has no other.
pub static PRIVATE: Acl = Acl { owner: None, grants: Vec::new() };

impl Permission {
    pub const ALL: [Permission; 5] =
        [Permission::Read, Permission::Write, Permission::ReadAcp, Permission::WriteAcp, Permission::FullControl];

    /// Its name in S3.
    pub fn name(self) -> &'static str {
        match self {
            Permission::Read => "READ",
            Permission::Write => "WRITE",
            Permission::ReadAcp => "READ_ACP",
            Permission::WriteAcp => "WRITE_ACP",
            Permission::FullControl => "FULL_CONTROL",
        }
    }
    /// The permission with this name.
    pub fn named(name: &str) -> Option<Permission> {
        Permission::ALL.into_iter().find(|permission| permission.name() == name)
    }

    /// What it takes to do this with a bucket, beside [`Permission::FullControl`].
    fn for_bucket(action: &str) -> Option<Permission> {
        match action {
            "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => Some(Permission::Read),
            "s3:PutObject" | "s3:AbortMultipartUpload" | "s3:ListMultipartUploadParts" => Some(Permission::Write),
            "s3:GetBucketAcl" => Some(Permission::ReadAcp),
            "s3:PutBucketAcl" => Some(Permission::WriteAcp),
            _ => None,
        }
    }

    /// What it takes to do this with an object, beside [`Permission::FullControl`].
    fn for_object(action: &str) -> Option<Permission> {
        match action {
            "s3:GetObject" | "s3:GetObjectVersion" | "s3:GetObjectAttributes" | "s3:GetObjectVersionAttributes" => {
                Some(Permission::Read)
            }
            "s3:GetObjectAcl" | "s3:GetObjectVersionAcl" => Some(Permission::ReadAcp),
            "s3:PutObjectAcl" | "s3:PutObjectVersionAcl" => Some(Permission::WriteAcp),
            _ => None,
        }
    }
}

/// Groups as S3 names them.
const GROUPS: [(&str, Grantee); 2] = [
    ("http://acs.amazonaws.com/groups/global/AllUsers", Grantee::Everybody),
    ("http://acs.amazonaws.com/groups/global/AuthenticatedUsers", Grantee::AnyUser),
];

impl Grantee {
    /// The group with this URI.
    pub fn group(uri: &str) -> Option<Grantee> {
        GROUPS.into_iter().find(|(known, _)| *known == uri).map(|(_, group)| group)
    }
    /// The URI of a group; `None`: it is a user.
    pub fn uri(&self) -> Option<&'static str> {
        GROUPS.into_iter().find(|(_, group)| group == self).map(|(uri, _)| uri)
    }
    /// Whether it is a group of people whom the owner does not know.
    pub fn is_public(&self) -> bool {
        matches!(self, Grantee::AnyUser | Grantee::Everybody)
    }
}

impl Acl {
    /// A list by one of the names that S3 has for them; `None`: there is no such name.
    pub fn canned(name: &str) -> Option<Acl> {
        use Grantee::{AnyUser, BucketOwner, Everybody, Owner};
        use Permission::{FullControl, Read, Write};
        let others: &[(Grantee, Permission)] = match name {
            // Machines of AWS, which read images of theirs, do not exist here.
            "private" | "aws-exec-read" => &[],
            "public-read" => &[(Everybody, Read)],
            "public-read-write" => &[(Everybody, Read), (Everybody, Write)],
            "authenticated-read" => &[(AnyUser, Read)],
            "bucket-owner-read" => &[(BucketOwner, Read)],
            "bucket-owner-full-control" => &[(BucketOwner, FullControl)],
            _ => return None,
        };
        let all = [(Owner, FullControl)].into_iter().chain(others.iter().cloned());
        Some(Acl { owner: None, grants: all.map(|(to, permission)| Grant { to, permission }).collect() })
    }

    /// The list in a record. One that cannot be read grants nothing.
    pub fn of_text(text: &str) -> Acl {
        serde_json::from_str(text).unwrap_or_else(|_| PRIVATE.clone())
    }

    /// The form in which it is kept.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("a list has nothing that JSON cannot hold")
    }

    /// Whether it lets strangers or all users in.
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| grant.to.is_public())
    }

    /// Whether it grants something to others than these users, who own the object and its bucket.
    pub fn is_shared_beyond(&self, owners: &[&str]) -> bool {
        let is_other = |grant: &Grant| match &grant.to {
            Grantee::Owner | Grantee::BucketOwner => false,
            Grantee::User(name) => !owners.contains(&name.as_str()),
            Grantee::AnyUser | Grantee::Everybody => true,
        };
        self.grants.iter().any(is_other)
    }

    /// The grant that lets somebody do this. `user`: who asks, `None`: a stranger; `bucket_owner`: as far as it is noted.
    ///
    /// # Errors
    /// There is only one to the public, and those are to be ignored.
    pub(super) fn grant(
        &self,
        kind: ListKind,
        action: &str,
        user: Option<&str>,
        bucket_owner: Option<&str>,
        ignore_public: bool,
    ) -> Result<Option<&Grant>, PublicIgnored> {
        let needed = match kind {
            ListKind::Bucket => Permission::for_bucket(action),
            ListKind::Object => Permission::for_object(action),
        };
        let Some(needed) = needed else { return Ok(None) };
        let owner = self.owner.as_deref().or(bucket_owner);
        let is_to = |grantee: &Grantee| match grantee {
            Grantee::Everybody => true,
            Grantee::AnyUser => user.is_some(),
            Grantee::Owner => user.is_some() && user == owner,
            Grantee::BucketOwner => user.is_some() && user == bucket_owner,
            Grantee::User(name) => user == Some(name),
        };
        let covers = |permission| permission == needed || permission == Permission::FullControl;
        let mut granted = self.grants.iter().filter(|grant| covers(grant.permission) && is_to(&grant.to)).peekable();
        match granted.peek().copied() {
            Some(_) if ignore_public => granted.find(|grant| !grant.to.is_public()).map(Some).ok_or(PublicIgnored),
            first => Ok(first),
        }
    }
}

/// What a list grants does not count, because it grants it to the public.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicIgnored;

/// What a list belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListKind {
    Bucket,
    Object,
}

impl ListKind {
    /// The list in a sentence.
    pub fn name(self) -> &'static str {
        match self {
            ListKind::Bucket => "the ACL of the bucket",
            ListKind::Object => "the ACL of the object",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_canned_list_grants_what_its_name_says() {
        let may = |name: &str, kind, action: &str, user: Option<&str>| {
            let list = Acl { owner: Some("ann".into()), ..Acl::canned(name).expect(name) };
            list.grant(kind, action, user, Some("bob"), false) != Ok(None)
        };
        use ListKind::{Bucket, Object};
        for (name, kind, action, [stranger, other, bucket_owner, owner]) in [
            ("private", Object, "s3:GetObject", [false, false, false, true]),
            ("aws-exec-read", Object, "s3:GetObject", [false, false, false, true]),
            ("public-read", Object, "s3:GetObject", [true; 4]),
            ("public-read", Object, "s3:GetObjectAcl", [false, false, false, true]),
            ("public-read", Bucket, "s3:ListBucket", [true; 4]),
            ("public-read", Bucket, "s3:PutObject", [false, false, false, true]),
            ("public-read-write", Bucket, "s3:PutObject", [true; 4]),
            ("public-read-write", Bucket, "s3:DeleteBucket", [false; 4]),
            ("authenticated-read", Object, "s3:GetObjectVersion", [false, true, true, true]),
            ("bucket-owner-read", Object, "s3:GetObject", [false, false, true, true]),
            ("bucket-owner-read", Object, "s3:PutObjectAcl", [false, false, false, true]),
            ("bucket-owner-full-control", Object, "s3:PutObjectAcl", [false, false, true, true]),
        ] {
            let all = [(None, stranger), (Some("eve"), other), (Some("bob"), bucket_owner), (Some("ann"), owner)];
            for (user, is_granted) in all {
                assert_eq!(may(name, kind, action, user), is_granted, "{name} {action} {user:?}");
            }
        }
        assert_eq!(Acl::canned("public"), None);
        let open = Acl::canned("public-read").unwrap();
        let ignored = |user| open.grant(Object, "s3:GetObject", user, Some("bob"), true).map(|grant| grant.is_some());
        assert_eq!(
            [ignored(None), ignored(Some("eve")), ignored(Some("bob"))],
            [Err(PublicIgnored), Err(PublicIgnored), Ok(true)]
        );
    }

    proptest! {
        /// It comes with versions from other sites.
        #[test]
        fn any_text_is_a_list_and_what_is_none_grants_nothing(text in "\\PC{0,60}", name in "\\PC{0,9}") {
            let read = Acl::of_text(&text);
            prop_assert!(read.grants.is_empty());
            let to = Grantee::User(name.clone());
            let list = Acl { owner: Some(name), grants: vec![Grant { to, permission: Permission::ReadAcp }] };
            prop_assert_eq!(Acl::of_text(&list.to_text()), list);
        }
    }
}
