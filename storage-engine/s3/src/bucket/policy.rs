//! The bucket policy operations: get, put, delete and status. `rules.rs` caches the parsed policy for authorization.
//!
//! Source: Amazon S3 API Reference, PutBucketPolicy.
use crate::handler::S3Handler;
use crate::security::rules::read_policy;
use s3s::dto::{
    DeleteBucketPolicyInput, GetBucketPolicyInput, GetBucketPolicyOutput, GetBucketPolicyStatusInput,
    GetBucketPolicyStatusOutput, PolicyStatus, PutBucketPolicyInput,
};
use s3s::{S3Error, S3Result, s3_error};
use serde::de::IgnoredAny;
use storage_core::access::Users;
use storage_core::json;
use storage_object::DocumentKind;

/// The maximum size of a bucket policy in bytes, as in S3.
const POLICY_BYTES_MAX: usize = 20 << 10;
pub async fn get(handler: &S3Handler, input: GetBucketPolicyInput) -> S3Result<GetBucketPolicyOutput> {
    let bucket = &input.bucket;
    let recreated = handler.accounts.now().recreated.clone();
    let held = recreated.read(&handler.objects, bucket, DocumentKind::Policy).await.map_err(|e| handler.unread(e))?;
    let policy = held.ok_or_else(|| s3_error!(NoSuchBucketPolicy, "The bucket policy does not exist"))?;
    Ok(GetBucketPolicyOutput { policy: Some(policy) })
}

pub async fn status(handler: &S3Handler, input: GetBucketPolicyStatusInput) -> S3Result<GetBucketPolicyStatusOutput> {
    let is_public = Some(handler.rules(&input.bucket).await?.is_public());
    Ok(GetBucketPolicyStatusOutput { policy_status: Some(PolicyStatus { is_public }) })
}

pub async fn set(handler: &S3Handler, input: PutBucketPolicyInput) -> S3Result<()> {
    let is_public = check(&input.policy, &input.bucket, &handler.accounts.now().users)?;
    json::parse::<IgnoredAny>(&input.policy).map_err(|why| malformed(&format!("The policy is ambiguous: {why}.")))?;
    if is_public && handler.rules(&input.bucket).await?.block.block_public_policy == Some(true) {
        let why =
            "Public policies are blocked by the BlockPublicPolicy setting of the bucket, here or at a two-way peer.";
        return Err(s3_error!(AccessDenied, "{why}"));
    }
    handler.set_rule(&input.bucket, DocumentKind::Policy, Some(input.policy)).await?;
    // Reading the policy logs its warnings. If that fails, the next request to the bucket reads it.
    let _ = handler.rules(&input.bucket).await;
    Ok(())
}

pub async fn clear(handler: &S3Handler, input: DeleteBucketPolicyInput) -> S3Result<()> {
    handler.set_rule(&input.bucket, DocumentKind::Policy, None).await
}

/// Validates a bucket policy and returns whether it is public.
pub(super) fn check(text: &str, bucket: &str, users: &Users) -> S3Result<bool> {
    if text.len() > POLICY_BYTES_MAX {
        return Err(malformed("Policies must not be larger than 20 KiB."));
    }
    let policy = read_policy(text, bucket).map_err(|why| malformed(&why.to_string()))?;
    if let Some(claim) = policy.claims().next() {
        return Err(malformed(&format!("A bucket policy cannot read {claim}; use it in a user policy.")));
    }
    // A misspelt name in a Deny would let everybody in.
    match policy.users().find(|name| users.by_name(name).is_none()) {
        Some(unknown) => {
            let advice = "remove it from the policy, or name an existing user";
            Err(malformed(&format!(
                "Invalid principal in policy: there is no user {}; {advice}",
                unknown.escape_debug()
            )))
        }
        None => Ok(policy.is_public()),
    }
}

fn malformed(why: &str) -> S3Error {
    s3_error!(MalformedPolicy, "{why}")
}
