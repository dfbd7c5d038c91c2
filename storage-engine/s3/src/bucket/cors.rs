//! PutBucketCors, GetBucketCors and DeleteBucketCors. `preflight.rs` applies the configuration to browser requests.
//!
//! Source: Amazon S3 API Reference, PutBucketCors; User Guide, "Elements of a CORS configuration".
use crate::handler::S3Handler;
use crate::text::{from_xml, printable, to_xml};
use s3s::dto::{CORSConfiguration, DeleteBucketCorsInput, GetBucketCorsInput, GetBucketCorsOutput, PutBucketCorsInput};
use s3s::{S3Result, s3_error};
use storage_object::DocumentKind;

/// The maximum number of rules in a CORS configuration, as in S3.
const RULES_MAX: usize = 100;
/// The methods that a rule can allow.
pub const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];

pub async fn get(handler: &S3Handler, input: GetBucketCorsInput) -> S3Result<GetBucketCorsOutput> {
    let held = handler.document(&input.bucket, DocumentKind::Cors).await?;
    let none = || s3_error!(NoSuchCORSConfiguration, "The CORS configuration does not exist.");
    let held: CORSConfiguration = from_xml(&printable(&held.ok_or_else(none)?))?;
    Ok(GetBucketCorsOutput { cors_rules: Some(held.cors_rules) })
}

pub async fn set(handler: &S3Handler, input: PutBucketCorsInput) -> S3Result<()> {
    check(&input.cors_configuration)?;
    let text = to_xml(&input.cors_configuration)?;
    handler.set_document(&input.bucket, DocumentKind::Cors, Some(text)).await
}

pub async fn clear(handler: &S3Handler, input: DeleteBucketCorsInput) -> S3Result<()> {
    handler.set_document(&input.bucket, DocumentKind::Cors, None).await
}

pub(super) fn check(cors: &CORSConfiguration) -> S3Result<()> {
    let rules = &cors.cors_rules;
    if rules.is_empty() || rules.len() > RULES_MAX {
        return Err(s3_error!(MalformedXML, "A CORS configuration must have 1 to {RULES_MAX} rules."));
    }
    for rule in rules {
        if rule.allowed_methods.is_empty() || rule.allowed_origins.is_empty() {
            return Err(s3_error!(MalformedXML, "Each CORS rule must have an AllowedMethod and an AllowedOrigin."));
        }
        if let Some(method) = rule.allowed_methods.iter().find(|m| !METHODS.contains(&m.as_str())) {
            let why = "Found unsupported HTTP method in CORS config. Unsupported method is";
            return Err(s3_error!(InvalidRequest, "{why} {method}"));
        }
        let origins = rule.allowed_origins.iter().map(|origin| ("AllowedOrigin", origin));
        let headers = rule.allowed_headers.iter().flatten().map(|header| ("AllowedHeader", header));
        for (what, value) in origins.chain(headers) {
            if value.matches('*').count() > 1 {
                return Err(s3_error!(InvalidRequest, "{what} \"{value}\" can not have more than one wildcard."));
            }
        }
    }
    Ok(())
}
