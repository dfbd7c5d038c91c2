//! Bucket and object ACLs, and the Object Ownership setting that enables them.
//!
//! In most buckets ACLs are disabled: the bucket owner owns every object, and policies grant access.
//!
//! Source: Amazon S3 User Guide, "Access control list (ACL) overview" and "Controlling ownership of objects and disabling
//! ACLs for your bucket".
use crate::error::custom;
use crate::handler::{S3Handler, owner, traced, version_id};
use crate::minio::compatibility::LikeMinio;
use crate::security::access::sender;
use crate::security::rules::BucketRules;
use hyper::http::Extensions;
use hyper::{HeaderMap, StatusCode};
use s3s::dto::{
    AccessControlPolicy, DeleteBucketOwnershipControlsInput, GetBucketAclInput, GetBucketAclOutput,
    GetBucketOwnershipControlsInput, GetBucketOwnershipControlsOutput, GetObjectAclInput, GetObjectAclOutput,
    ObjectOwnership, OwnershipControls, OwnershipControlsRule, PutBucketAclInput, PutBucketOwnershipControlsInput,
    PutObjectAclInput, Type,
};
use s3s::{S3Error, S3Request, S3Result, dto, s3_error};
use std::borrow::Cow;
use storage_core::access::acl::{GRANTS_MAX, Grant, Grantee, PRIVATE, Permission};
use storage_core::access::{Acl, Ownership, Users};
use storage_model::version::Version;
use storage_object::DocumentKind;

/// The `x-amz-grant-*` headers, each with the permission that it gives to its list of grantees.
const GRANT_HEADERS: [(&str, Permission); 5] = [
    ("x-amz-grant-read", Permission::Read),
    ("x-amz-grant-write", Permission::Write),
    ("x-amz-grant-read-acp", Permission::ReadAcp),
    ("x-amz-grant-write-acp", Permission::WriteAcp),
    ("x-amz-grant-full-control", Permission::FullControl),
];

impl BucketRules {
    /// The ACL of a version in this bucket.
    pub fn acl_of(&self, version: &Version) -> Cow<'static, Acl> {
        let stored = version.access.as_ref().map(|list| self.accounts.object_acl(list));
        stored.map_or(Cow::Borrowed(&PRIVATE), Cow::Owned)
    }
}

/// Parses the canned ACL or the grants in a request's headers. Returns `None` if the request specifies no ACL.
///
/// # Errors
/// 400 for names and grantees that do not exist, and for both ways at once.
fn parse_acl_headers(headers: &HeaderMap, users: &Users) -> S3Result<Option<Acl>> {
    let text = |name: &str| -> S3Result<Option<&str>> {
        let text = headers.get(name).map(|value| value.to_str()).transpose();
        text.map_err(|_| s3_error!(InvalidArgument, "The value of the {name} header is not valid text."))
    };
    let mut grants = Vec::new();
    for (name, permission) in GRANT_HEADERS {
        let named = text(name)?.map(|value| grantees(value, users)).transpose()?.unwrap_or_default();
        grants.extend(named.into_iter().map(|to| Grant { to, permission }));
    }
    match text("x-amz-acl")? {
        None if grants.is_empty() => Ok(None),
        None => Ok(Some(Acl { owner: None, grants })),
        Some(_) if !grants.is_empty() => {
            Err(s3_error!(InvalidRequest, "Specifying both Canned ACLs and Header Grants is not allowed"))
        }
        Some(name) => {
            Acl::canned(name).map(Some).ok_or_else(|| s3_error!(InvalidArgument, "Unknown canned ACL: {name}."))
        }
    }
}

/// Reads the grantees of a header: `id="ann", uri="http://..."`.
pub fn grantees(value: &str, users: &Users) -> S3Result<Vec<Grantee>> {
    let (mut all, mut rest) = (Vec::new(), value.trim());
    while !rest.is_empty() {
        let malformed = || s3_error!(InvalidArgument, "Invalid grantee {value}: expected the form id=\"name\".");
        let (kind, after) = rest.split_once('=').ok_or_else(malformed)?;
        let (name, after) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or_else(malformed)?,
            None => after.find(',').map_or((after, ""), |end| after.split_at(end)),
        };
        all.push(grantee(kind.trim(), name.trim(), users)?);
        rest = after.trim_start();
        rest = match rest.strip_prefix(',') {
            Some(next) => next.trim_start(),
            None if rest.is_empty() => rest,
            None => return Err(malformed()),
        };
    }
    Ok(all)
}

fn grantee(kind: &str, name: &str, users: &Users) -> S3Result<Grantee> {
    let user = || users.by_name(name).map(|user| Grantee::User(user.name.clone()));
    match kind.to_ascii_lowercase().as_str() {
        "id" => user().ok_or_else(|| s3_error!(InvalidArgument, "Invalid id: user {name} does not exist.")),
        "emailaddress" => user().ok_or_else(|| {
            let why = "The email address does not match any user name.";
            custom("UnresolvableGrantByEmailAddress", StatusCode::BAD_REQUEST, why)
        }),
        "uri" => {
            Grantee::group(name).ok_or_else(|| s3_error!(InvalidArgument, "Invalid group uri: unknown group {name}."))
        }
        _ => Err(s3_error!(InvalidArgument, "Invalid grantee type {kind}: expected id, emailAddress or uri.")),
    }
}

/// Parses the ACL in a request body. `current` is the owner of the bucket or object, which an ACL cannot change.
fn parse_acl_body(document: AccessControlPolicy, current: &str, users: &Users) -> S3Result<Acl> {
    if document.owner.and_then(|owner| owner.id).is_some_and(|id| id != current) {
        return Err(s3_error!(AccessDenied, "The owner is {current}. An ACL cannot change the owner."));
    }
    let given = document.grants.unwrap_or_default();
    if given.len() > GRANTS_MAX {
        return Err(s3_error!(InvalidRequest, "An ACL can have at most {GRANTS_MAX} grants."));
    }
    let malformed = || s3_error!(MalformedACLError, "Each grant must have a grantee and a valid permission.");
    let grant = |given: dto::Grant| {
        let to = given.grantee.ok_or_else(malformed)?;
        let named = [("id", to.id), ("uri", to.uri), ("emailAddress", to.email_address)];
        let (kind, name) = named.into_iter().find_map(|(kind, name)| Some((kind, name?))).ok_or_else(malformed)?;
        let permission = given.permission.and_then(|name| Permission::named(name.as_str())).ok_or_else(malformed)?;
        Ok(Grant { to: grantee(kind, &name, users)?, permission })
    };
    Ok(Acl { owner: None, grants: given.into_iter().map(grant).collect::<S3Result<_>>()? })
}

/// Converts an ACL to the grants of an S3 response.
fn to_s3_grants(list: &Acl, owner: &str, bucket_owner: &str) -> Vec<dto::Grant> {
    let one = |grant: &Grant| {
        let id = match &grant.to {
            Grantee::Owner => Some(owner.to_owned()),
            Grantee::BucketOwner => Some(bucket_owner.to_owned()),
            Grantee::User(name) => Some(name.clone()),
            Grantee::AnyUser | Grantee::Everybody => None,
        };
        let uri = grant.to.uri().map(str::to_owned);
        let kind = if uri.is_some() { Type::GROUP } else { Type::CANONICAL_USER };
        let grantee =
            dto::Grantee { display_name: id.clone(), email_address: None, id, type_: Type::from_static(kind), uri };
        dto::Grant { grantee: Some(grantee), permission: Some(dto::Permission::from_static(grant.permission.name())) }
    };
    // S3 promises no order. Groups come first, as with Ceph's gateway.
    let (groups, users): (Vec<_>, Vec<_>) = list.grants.iter().partition(|grant| grant.to.uri().is_some());
    groups.into_iter().chain(users).map(one).collect()
}

fn private() -> Acl {
    Acl::canned("private").expect("`private` is a canned ACL")
}

/// Returns the ACL that is shown for an object without one.
pub fn of_private_object(bucket_owner: &str) -> GetObjectAclOutput {
    let grants = Some(to_s3_grants(&private(), bucket_owner, bucket_owner));
    GetObjectAclOutput { grants, owner: Some(owner(bucket_owner)), ..Default::default() }
}

fn not_supported() -> S3Error {
    s3_error!(
        AccessControlListNotSupported,
        "The bucket does not allow ACLs. Grant access with a bucket policy, or change the bucket's ownership \
         controls."
    )
}

/// Checks an ACL for a bucket in which ACLs are disabled. It may grant only the access that exists without it.
pub fn check_uncounted(list: &Acl, bucket_owner: &str, is_public: bool) -> S3Result<()> {
    let holds = |grant: &Grant| match &grant.to {
        Grantee::Owner | Grantee::BucketOwner => true,
        Grantee::User(name) => name == bucket_owner && grant.permission == Permission::FullControl,
        Grantee::Everybody => is_public && grant.permission == Permission::Read,
        Grantee::AnyUser => false,
    };
    if list.grants.iter().all(holds) { Ok(()) } else { Err(not_supported()) }
}

/// Refuses a public ACL if the bucket's public access block forbids it.
fn check_block(list: &Acl, rules: &BucketRules) -> S3Result<()> {
    if list.is_public() && rules.block.block_public_acls == Some(true) {
        let why = "Public ACLs are blocked by the BlockPublicAcls setting of the bucket, here or at a two-way peer.";
        return Err(s3_error!(AccessDenied, "{why}"));
    }
    Ok(())
}

/// Returns the ACL for a new object, from the request headers and the bucket's Object Ownership. `None` means that the
/// object is private and belongs to the bucket owner.
///
/// # Errors
/// 400 if the ACL is invalid or the bucket has ACLs disabled. 403 if the caller may not set an ACL, or public ACLs are
/// blocked.
pub fn of_new_object(
    handler: &S3Handler,
    extensions: &Extensions,
    headers: &HeaderMap,
    (bucket, key): (&str, &str),
) -> S3Result<Option<String>> {
    let sender = sender(extensions)?;
    let rules = sender.rules()?;
    // MinIO ignores a canned ACL, so the object stays private.
    if !rules.has_lists() && extensions.get::<LikeMinio>().is_some() && headers.contains_key("x-amz-acl") {
        return Ok(None);
    }
    let asked = parse_acl_headers(headers, &handler.accounts.now().users)?;
    let bucket_owner = handler.owner_of(rules);
    if !rules.has_lists() {
        let check = |list| check_uncounted(&list, bucket_owner, sender.is_open_to_all(bucket, key));
        return asked.map_or(Ok(()), check).map(|()| None);
    }
    let list = asked.unwrap_or_else(private);
    check_block(&list, rules)?;
    let gives = |grant: &Grant| grant.permission == Permission::FullControl && grant.to == Grantee::BucketOwner;
    let is_given = rules.ownership == Ownership::Preferred && list.grants.iter().any(gives);
    let writer = sender.name().filter(|name| !is_given && *name != bucket_owner).map(str::to_owned);
    if list.is_shared_beyond(&[sender.name().unwrap_or(bucket_owner), bucket_owner]) {
        sender.may_with_new("s3:PutObjectAcl", bucket, key)?;
    }
    let list = if is_given { private() } else { Acl { owner: writer, ..list } };
    Ok((list != private()).then(|| handler.accounts.object_acl_text(&list, None)))
}

/// The Object Ownership and ACL that a CreateBucket request specifies.
pub struct NewBucketAccess {
    pub ownership: Ownership,
    pub list: Option<Acl>,
}

impl NewBucketAccess {
    /// Parses the ownership and ACL headers of a CreateBucket request.
    ///
    /// # Errors
    /// 400 if an ACL is given although the ownership setting disables ACLs.
    pub fn of(handler: &S3Handler, asked: Option<ObjectOwnership>, headers: &HeaderMap) -> S3Result<NewBucketAccess> {
        let named = |name: ObjectOwnership| {
            let invalid = || s3_error!(InvalidArgument, "Invalid x-amz-object-ownership header: {}", name.as_str());
            Ownership::named(name.as_str()).ok_or_else(invalid)
        };
        let ownership = asked.map_or(Ok(handler.ownership), named)?;
        let list = parse_acl_headers(headers, &handler.accounts.now().users)?;
        let is_private = |list: &Acl| check_uncounted(list, "", false).is_ok();
        let is_enforced = ownership == Ownership::Enforced;
        if is_enforced && !list.as_ref().is_none_or(is_private) {
            return Err(acl_with_enforced_owner());
        }
        Ok(NewBucketAccess { ownership, list: list.filter(|_| !is_enforced) })
    }

    /// Stores the ownership and ACL of the new bucket, which is private until then.
    pub async fn set(self, handler: &S3Handler, bucket: &str) -> S3Result<()> {
        if self.ownership != Ownership::Enforced {
            handler.set_rule(bucket, DocumentKind::Ownership, Some(self.ownership.name().into())).await?;
        }
        if let Some(list) = self.list {
            handler.set_rule(bucket, DocumentKind::Acl, Some(list.to_text())).await?;
        }
        Ok(())
    }
}

fn acl_with_enforced_owner() -> S3Error {
    let why = "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting";
    custom("InvalidBucketAclWithObjectOwnership", StatusCode::BAD_REQUEST, why)
}

/// Parses the ACL of a PutBucketAcl or PutObjectAcl request, which is either in its headers or in its body.
pub fn asked(
    headers: &HeaderMap,
    document: Option<AccessControlPolicy>,
    current: &str,
    users: &Users,
) -> S3Result<Acl> {
    match (parse_acl_headers(headers, users)?, document) {
        (Some(list), None) => Ok(list),
        (None, Some(document)) => parse_acl_body(document, current, users),
        (Some(_), Some(_)) => Err(s3_error!(UnexpectedContent, "This request does not support content")),
        (None, None) => Err(s3_error!(MissingSecurityHeader, "Your request was missing a required header: x-amz-acl")),
    }
}

pub async fn bucket(handler: &S3Handler, input: GetBucketAclInput) -> S3Result<GetBucketAclOutput> {
    let rules = handler.rules(&input.bucket).await?;
    let whose = handler.owner_of(&rules);
    let list = rules.acl.clone().filter(|_| rules.has_lists()).unwrap_or_else(private);
    let grants = Some(to_s3_grants(&list, whose, whose));
    Ok(GetBucketAclOutput { grants, owner: Some(owner(whose)) })
}

pub async fn set_bucket(handler: &S3Handler, request: S3Request<PutBucketAclInput>) -> S3Result<()> {
    let S3Request { input, headers, .. } = request;
    let rules = handler.rules(&input.bucket).await?;
    let whose = handler.owner_of(&rules);
    let list = asked(&headers, input.access_control_policy, whose, &handler.accounts.now().users)?;
    if rules.has_lists() {
        check_block(&list, &rules)?;
        handler.set_rule(&input.bucket, DocumentKind::Acl, Some(list.to_text())).await?;
    } else {
        check_uncounted(&list, whose, false)?;
    }
    Ok(())
}

pub async fn object(handler: &S3Handler, request: S3Request<GetObjectAclInput>) -> S3Result<GetObjectAclOutput> {
    let S3Request { input, extensions, .. } = request;
    let opened = handler.open_seen(&extensions, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let rules = handler.rules(&input.bucket).await?;
    let (bucket_owner, whose) = (handler.owner_of(&rules), handler.owner_of_version(&rules, opened.version()));
    let list = match &opened.version().access {
        Some(_) if rules.has_lists() => rules.acl_of(opened.version()).into_owned(),
        _ => private(),
    };
    let grants = Some(to_s3_grants(&list, &whose, bucket_owner));
    Ok(GetObjectAclOutput { grants, owner: Some(owner(&whose)), ..Default::default() })
}

pub async fn set_object(handler: &S3Handler, request: S3Request<PutObjectAclInput>) -> S3Result<()> {
    let S3Request { input, headers, extensions, .. } = request;
    let traced = traced("PutObjectAcl", &input.bucket, &input.key, &headers, &extensions);
    let opened = handler.open_seen(&extensions, &input.bucket, &input.key, input.version_id.as_deref()).await?;
    let rules = handler.rules(&input.bucket).await?;
    let (bucket_owner, whose) = (handler.owner_of(&rules), handler.owner_of_version(&rules, opened.version()));
    let list = asked(&headers, input.access_control_policy, &whose, &handler.accounts.now().users)?;
    if !rules.has_lists() {
        let is_public = sender(&extensions)?.is_open_to_all(&input.bucket, &input.key);
        check_uncounted(&list, bucket_owner, is_public)?;
        return Ok(());
    }
    check_block(&list, &rules)?;
    let list = Acl { owner: rules.acl_of(opened.version()).owner.clone(), ..list };
    let text = handler.accounts.object_acl_text(&list, opened.version().access.as_ref());
    let by_id = version_id(input.version_id.as_deref())?.is_some();
    let setting = handler.objects.operations.set_access(&input.bucket, opened.version(), text, traced.traceparent());
    traced.follow(setting, |id| Some(*id)).await.map_err(|e| handler.fail_by_id(e, by_id))?;
    Ok(())
}

pub async fn ownership(
    handler: &S3Handler,
    input: GetBucketOwnershipControlsInput,
) -> S3Result<GetBucketOwnershipControlsOutput> {
    let ownership = handler.rules(&input.bucket).await?.ownership;
    if ownership == Ownership::Unsaid {
        let why = "The bucket ownership controls were not found";
        return Err(custom("OwnershipControlsNotFoundError", StatusCode::NOT_FOUND, why));
    }
    let rule = OwnershipControlsRule { object_ownership: ObjectOwnership::from_static(ownership.name()) };
    let controls = OwnershipControls { rules: vec![rule] };
    Ok(GetBucketOwnershipControlsOutput { ownership_controls: Some(controls) })
}

pub async fn set_ownership(handler: &S3Handler, input: PutBucketOwnershipControlsInput) -> S3Result<()> {
    let [rule] = &input.ownership_controls.rules[..] else {
        return Err(s3_error!(MalformedXML, "Ownership controls must contain exactly one rule."));
    };
    let ownership = Ownership::named(rule.object_ownership.as_str())
        .ok_or_else(|| s3_error!(MalformedXML, "Unknown ObjectOwnership value: {}.", rule.object_ownership.as_str()))?;
    let rules = handler.rules(&input.bucket).await?;
    let is_private = |list: &Acl| check_uncounted(list, handler.owner_of(&rules), false).is_ok();
    if ownership == Ownership::Enforced && rules.has_lists() && !rules.acl.as_ref().is_none_or(is_private) {
        return Err(acl_with_enforced_owner());
    }
    handler.set_rule(&input.bucket, DocumentKind::Ownership, Some(ownership.name().into())).await
}

pub async fn clear_ownership(handler: &S3Handler, input: DeleteBucketOwnershipControlsInput) -> S3Result<()> {
    // As in S3, this enables ACLs. An empty document stays, because a bucket without one has `BucketOwnerEnforced`.
    let unsaid = Ownership::Unsaid.name().to_owned();
    handler.set_rule(&input.bucket, DocumentKind::Ownership, Some(unsaid)).await
}
