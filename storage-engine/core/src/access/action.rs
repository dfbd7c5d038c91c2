//! The actions that policies name. Pure.
//!
//! Source: Service Authorization Reference, "Actions, resources, and condition keys for Amazon S3".

/// The action that permits deleting or changing a version under governance-mode retention.
pub const BYPASS: &str = "s3:BypassGovernanceRetention";
/// The action that permits reading the metrics at MinIO's URLs. As in MinIO, it needs no resource.
pub const READ_METRICS: &str = "admin:Prometheus";
/// The actions of the admin API. They have no resource, and keep MinIO's names where it has the same operation.
pub const ADMIN: &[&str] = &[
    "admin:AddUserToGroup",
    "admin:AttachUserOrGroupPolicy",
    "admin:CheckAccess",
    "admin:ConfigureReplication",
    "admin:ControlReplication",
    "admin:CreatePolicy",
    "admin:CreateServiceAccount",
    "admin:CreateUser",
    "admin:DataUsageInfo",
    "admin:Decommission",
    "admin:DeletePolicy",
    "admin:DeleteUser",
    "admin:DisableGroup",
    "admin:DisableUser",
    "admin:DropConsumer",
    "admin:EnableGroup",
    "admin:EnableUser",
    "admin:ExportIAM",
    "admin:Failover",
    "admin:GetBucketQuota",
    "admin:GetBucketTarget",
    "admin:GetGroup",
    "admin:GetPolicy",
    "admin:GetUser",
    "admin:Heal",
    "admin:ImportIAM",
    "admin:InspectObjects",
    "admin:ListGroups",
    "admin:ListServiceAccounts",
    "admin:ListUserPolicies",
    "admin:ListUsers",
    "admin:Migrate",
    "admin:Prometheus",
    "admin:ReleaseDeletes",
    "admin:RemoveServiceAccount",
    "admin:RemoveUserFromGroup",
    "admin:RunDrill",
    "admin:ServerInfo",
    "admin:ServerTrace",
    "admin:SetBucketQuota",
    "admin:UpdateServiceAccount",
];
/// The actions that read, replace and delete a bucket policy. Administrators always have them, so they cannot be locked out.
pub const OF_POLICIES: [&str; 3] = ["s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"];

/// Whether an action applies to an existing object, so that the object's owner, ACL and tags affect authorization. Writes and
/// deletes are authorized against the bucket instead.
pub fn is_of_object(action: &str) -> bool {
    const CHANGES: [&str; 6] = [
        "s3:PutObjectAcl",
        "s3:PutObjectVersionAcl",
        "s3:PutObjectTagging",
        "s3:PutObjectVersionTagging",
        "s3:DeleteObjectTagging",
        "s3:DeleteObjectVersionTagging",
    ];
    action.starts_with("s3:GetObject") || CHANGES.contains(&action)
}

/// Whether an action applies to object ARNs (`bucket/key`). `name` is the action without its `s3:` prefix.
pub fn takes_object_arn(name: &str) -> bool {
    const PREFIXES: [&str; 4] = ["GetObject", "PutObject", "DeleteObject", "Replicate"];
    const OTHERS: [&str; 5] = [
        "AbortMultipartUpload",
        "BypassGovernanceRetention",
        "ListMultipartUploadParts",
        "ObjectOwnerOverrideToBucketOwner",
        "RestoreObject",
    ];
    PREFIXES.iter().any(|prefix| name.starts_with(prefix)) || OTHERS.contains(&name)
}

/// Whether an action applies to bucket ARNs. `name` is the action without its `s3:` prefix.
pub(super) fn takes_bucket_arn(name: &str) -> bool {
    !takes_object_arn(name) && name != "ListAllMyBuckets"
}

/// Every S3 action on buckets and objects, without the `s3:` prefix. It includes actions that no request to this store needs,
/// so that policies written for other stores are accepted.
const ALL: [&str; 82] = [
    "AbortMultipartUpload",
    "BypassGovernanceRetention",
    "CreateBucket",
    "DeleteBucket",
    "DeleteBucketOwnershipControls",
    "DeleteBucketPolicy",
    "DeleteBucketWebsite",
    "DeleteObject",
    "DeleteObjectTagging",
    "DeleteObjectVersion",
    "DeleteObjectVersionTagging",
    "GetAccelerateConfiguration",
    "GetAnalyticsConfiguration",
    "GetBucketAcl",
    "GetBucketCORS",
    "GetBucketLocation",
    "GetBucketLogging",
    "GetBucketNotification",
    "GetBucketObjectLockConfiguration",
    "GetBucketOwnershipControls",
    "GetBucketPolicy",
    "GetBucketPolicyStatus",
    "GetBucketPublicAccessBlock",
    "GetBucketRequestPayment",
    "GetBucketTagging",
    "GetBucketVersioning",
    "GetBucketWebsite",
    "GetEncryptionConfiguration",
    "GetIntelligentTieringConfiguration",
    "GetInventoryConfiguration",
    "GetLifecycleConfiguration",
    "GetMetricsConfiguration",
    "GetObject",
    "GetObjectAcl",
    "GetObjectAttributes",
    "GetObjectLegalHold",
    "GetObjectRetention",
    "GetObjectTagging",
    "GetObjectTorrent",
    "GetObjectVersion",
    "GetObjectVersionAcl",
    "GetObjectVersionAttributes",
    "GetObjectVersionForReplication",
    "GetObjectVersionTagging",
    "GetObjectVersionTorrent",
    "GetReplicationConfiguration",
    "ListAllMyBuckets",
    "ListBucket",
    "ListBucketMultipartUploads",
    "ListBucketVersions",
    "ListMultipartUploadParts",
    "ObjectOwnerOverrideToBucketOwner",
    "PutAccelerateConfiguration",
    "PutAnalyticsConfiguration",
    "PutBucketAcl",
    "PutBucketCORS",
    "PutBucketLogging",
    "PutBucketNotification",
    "PutBucketObjectLockConfiguration",
    "PutBucketOwnershipControls",
    "PutBucketPolicy",
    "PutBucketPublicAccessBlock",
    "PutBucketRequestPayment",
    "PutBucketTagging",
    "PutBucketVersioning",
    "PutBucketWebsite",
    "PutEncryptionConfiguration",
    "PutInventoryConfiguration",
    "PutLifecycleConfiguration",
    "PutMetricsConfiguration",
    "PutObject",
    "PutObjectAcl",
    "PutObjectLegalHold",
    "PutObjectRetention",
    "PutObjectTagging",
    "PutObjectVersionAcl",
    "PutObjectVersionTagging",
    "PutReplicationConfiguration",
    "ReplicateDelete",
    "ReplicateObject",
    "ReplicateTags",
    "RestoreObject",
];

/// Returns the S3 names of the actions that match `text`, an `Action` value that may contain wildcards.
pub fn named(text: &str) -> Vec<&'static str> {
    let wanted = text.to_ascii_lowercase();
    let pattern = match wanted.as_str() {
        "*" => "*",
        other => other.strip_prefix("s3:").unwrap_or_default(),
    };
    if !pattern.contains(['*', '?']) {
        return ALL.into_iter().filter(|name| name.eq_ignore_ascii_case(pattern)).collect();
    }
    let Ok(pattern) = super::pattern::Pattern::parse(pattern, false) else { return Vec::new() };
    ALL.into_iter().filter(|name| pattern.matches(&name.to_ascii_lowercase(), &super::Nothing)).collect()
}

/// Other services whose actions appear in policies for MinIO and AWS S3.
const OTHER_SERVICES: [&str; 6] = ["admin", "kms", "s3-object-lambda", "s3express", "s3tables", "sts"];
/// Actions of MinIO and of AWS's managed policies that no request to this store needs.
const OF_OTHER_STORES: [&str; 8] = [
    "s3:DeleteBucketCors",
    "s3:DescribeJob",
    "s3:ForceDeleteBucket",
    "s3:HeadBucket",
    "s3:ListenBucketNotification",
    "s3:ListenNotification",
    "s3:PutObjectFanOut",
    "s3:ResetBucketReplicationState",
];

/// Whether `text`, an `Action` value that may contain wildcards, matches `action`. Both include their service prefix.
pub fn matches(text: &str, action: &str) -> bool {
    let pattern = super::pattern::Pattern::parse(&text.to_ascii_lowercase(), false);
    pattern.is_ok_and(|pattern| pattern.matches(&action.to_ascii_lowercase(), &super::Nothing))
}

/// Whether an `Action` value belongs to another service or store, and so is not a misspelling.
pub(super) fn is_known_elsewhere(text: &str) -> bool {
    let Some((service, name)) = text.split_once(':') else { return false };
    if service.eq_ignore_ascii_case("s3") {
        return OF_OTHER_STORES.iter().any(|action| matches(text, action));
    }
    !name.is_empty() && OTHER_SERVICES.iter().any(|other| service.eq_ignore_ascii_case(other))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_are_named_in_any_case_and_misspelt_ones_are_none() {
        assert_eq!(named("s3:getobject"), ["GetObject"]);
        assert_eq!(named("*").len(), ALL.len());
        assert_eq!(named("s3:*").len(), ALL.len());
        assert_eq!(named("s3:DeleteObject*").len(), 4);
        assert!(ALL.is_sorted());
        for wrong in ["s3:DeletObject", "ec2:*", "GetObject", "s3:"] {
            assert!(named(wrong).is_empty(), "{wrong}");
        }
    }
}
