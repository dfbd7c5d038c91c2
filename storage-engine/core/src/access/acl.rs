//! Access control lists (ACLs): the permissions that the owner of a bucket or object grants in addition to policies. Pure.
//!
//! Source: Amazon S3 User Guide, "Access control list (ACL) overview".
use serde::{Deserialize, Serialize};

/// The maximum number of grants in one ACL, as in S3.
pub const GRANTS_MAX: usize = 100;

crate::word_enum! {
    /// The permission that an ACL grant gives.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "SCREAMING_SNAKE_CASE")]
    pub enum Permission {
        Read = "READ",
        Write = "WRITE",
        ReadAcp = "READ_ACP",
        WriteAcp = "WRITE_ACP",
        FullControl = "FULL_CONTROL",
    }
    /// Returns the S3 name of this permission, such as `FULL_CONTROL`.
    pub fn name;
    pub const ALL;
}

crate::word_enum! {
    /// The S3 Object Ownership setting of a bucket: it determines who owns new objects and whether ACLs are enabled.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
    pub enum Ownership {
        /// The bucket owner owns every object, and ACLs are disabled. This is the default.
        #[default]
        #[serde(rename = "BucketOwnerEnforced")]
        Enforced = "BucketOwnerEnforced",
        /// The uploader owns an object, unless the upload gives the bucket owner full control.
        #[serde(rename = "BucketOwnerPreferred")]
        Preferred = "BucketOwnerPreferred",
        #[serde(rename = "ObjectWriter")]
        Writer = "ObjectWriter",
        /// The bucket's ownership controls were deleted. It behaves like `ObjectWriter`, but the S3 API reports no controls.
        #[serde(skip)]
        Unsaid = "",
    }
    /// Returns the S3 name of this setting, such as `BucketOwnerEnforced`.
    pub fn name;
}

impl Ownership {
    /// Parses an S3 Object Ownership value. Returns `None` if the name is unknown.
    pub fn named(name: &str) -> Option<Ownership> {
        let all = [Ownership::Enforced, Ownership::Preferred, Ownership::Writer];
        all.into_iter().find(|ownership| ownership.name() == name)
    }
}

/// The user or group that an ACL grant applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grantee {
    /// The owner of the bucket or object that the ACL belongs to.
    Owner,
    /// The owner of the bucket that contains the object.
    BucketOwner,
    User(String),
    /// Every authenticated user of the store (the `AuthenticatedUsers` group). S3 treats this group as public.
    AnyUser,
    /// Every client, including anonymous ones (the `AllUsers` group).
    Everybody,
}

/// One entry of an ACL: a grantee and a permission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub to: Grantee,
    pub permission: Permission,
}

/// The access control list (ACL) of a bucket or an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acl {
    /// The user who owns the object, or `None` if the bucket owner does. Always `None` in a bucket ACL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    pub grants: Vec<Grant>,
}

/// The default ACL of buckets and objects, which grants nothing to anyone but the owner.
pub static PRIVATE: Acl = Acl { owner: None, grants: Vec::new() };

impl Permission {
    /// Parses an S3 permission name. Returns `None` if the name is unknown.
    pub fn named(name: &str) -> Option<Permission> {
        Permission::ALL.into_iter().find(|permission| permission.name() == name)
    }

    /// Returns the bucket ACL permission that allows `action`, apart from [`Permission::FullControl`].
    fn needed_on_bucket(action: &str) -> Option<Permission> {
        match action {
            "s3:ListBucket" | "s3:ListBucketVersions" | "s3:ListBucketMultipartUploads" => Some(Permission::Read),
            "s3:PutObject" | "s3:AbortMultipartUpload" | "s3:ListMultipartUploadParts" => Some(Permission::Write),
            "s3:GetBucketAcl" => Some(Permission::ReadAcp),
            "s3:PutBucketAcl" => Some(Permission::WriteAcp),
            _ => None,
        }
    }

    /// Returns the object ACL permission that allows `action`, apart from [`Permission::FullControl`].
    fn needed_on_object(action: &str) -> Option<Permission> {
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

/// The URIs of S3's predefined groups, each with its grantee.
const GROUPS: [(&str, Grantee); 2] = [
    ("http://acs.amazonaws.com/groups/global/AllUsers", Grantee::Everybody),
    ("http://acs.amazonaws.com/groups/global/AuthenticatedUsers", Grantee::AnyUser),
];

impl Grantee {
    /// Returns the predefined S3 group with this URI, if there is one.
    pub fn group(uri: &str) -> Option<Grantee> {
        GROUPS.into_iter().find(|(known, _)| *known == uri).map(|(_, group)| group)
    }
    /// Returns the URI of a predefined group, or `None` if the grantee is a user.
    pub fn uri(&self) -> Option<&'static str> {
        GROUPS.into_iter().find(|(_, group)| group == self).map(|(uri, _)| uri)
    }
    /// Whether the grantee is a public group: `AllUsers` or `AuthenticatedUsers`.
    pub fn is_public(&self) -> bool {
        matches!(self, Grantee::AnyUser | Grantee::Everybody)
    }
}

impl Acl {
    /// Returns the canned ACL with this name, such as `public-read`, or `None` if the name is unknown.
    pub fn canned(name: &str) -> Option<Acl> {
        use Grantee::{AnyUser, BucketOwner, Everybody, Owner};
        use Permission::{FullControl, Read, Write};
        let others: &[(Grantee, Permission)] = match name {
            // `aws-exec-read` grants read access to Amazon EC2, which does not exist here.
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

    /// Parses a stored ACL. Text that cannot be parsed yields an ACL that grants nothing.
    pub fn of_text(text: &str) -> Acl {
        serde_json::from_str(text).unwrap_or_else(|_| PRIVATE.clone())
    }

    /// Serializes the ACL as JSON for storage.
    pub fn to_text(&self) -> String {
        serde_json::to_string(self).expect("a list has nothing that JSON cannot hold")
    }

    /// Whether the ACL grants access to anonymous clients or to all authenticated users.
    pub fn is_public(&self) -> bool {
        self.grants.iter().any(|grant| grant.to.is_public())
    }

    /// Whether the ACL grants access to anyone other than `owners`, the owners of the object and its bucket.
    pub fn is_shared_beyond(&self, owners: &[&str]) -> bool {
        let is_other = |grant: &Grant| match &grant.to {
            Grantee::Owner | Grantee::BucketOwner => false,
            Grantee::User(name) => !owners.contains(&name.as_str()),
            Grantee::AnyUser | Grantee::Everybody => true,
        };
        self.grants.iter().any(is_other)
    }

    /// Returns the grant that allows `user` to perform `action`, if any. `user` is `None` for an anonymous request, and
    /// `bucket_owner` is `None` if no owner is recorded.
    ///
    /// # Errors
    /// [`PublicIgnored`] if only public grants match and `ignore_public` is set.
    pub(super) fn grant(
        &self,
        kind: ListKind,
        action: &str,
        user: Option<&str>,
        bucket_owner: Option<&str>,
        ignore_public: bool,
    ) -> Result<Option<&Grant>, PublicIgnored> {
        let needed = match kind {
            ListKind::Bucket => Permission::needed_on_bucket(action),
            ListKind::Object => Permission::needed_on_object(action),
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

/// The error for a request that only a public ACL grant allows, in a bucket that ignores public ACLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicIgnored;

/// Whether an ACL belongs to a bucket or to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListKind {
    Bucket,
    Object,
}

impl ListKind {
    /// Returns a description of the ACL for messages, such as "the ACL of the bucket".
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
