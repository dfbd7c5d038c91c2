//! The XML elements that each operation accepts. Pure.
//!
//! `s3s` skips an unknown child of the root element or of a list, so a retention with a new kind of hold would succeed without
//! that hold. Elsewhere it reports `MalformedXML`, which does not tell the client what is missing here.
use super::{OMIT, is_off, refusal};
use crate::minio::unsupported::element_advice;
use quick_xml::Reader;
use quick_xml::events::Event;
use s3s::{S3Error, S3Result, s3_error};
use storage_core::xml::check_text;

/// The elements that may appear below the children of a root element. `s3s` checks their places.
#[rustfmt::skip]
const NESTED: &[&str] = &[
    "AbortIncompleteMultipartUpload", "AccessControlTranslation", "AccessPointArn", "Account", "AccountId",
    "AllowedHeader", "AllowedMethod", "AllowedOrigin", "And", "ApplyServerSideEncryptionByDefault", "Bucket",
    "BucketKeyEnabled", "CloudFunction", "DataRedundancy", "Date", "Days", "DaysAfterInitiation", "DefaultRetention",
    "DeleteMarkerReplication", "Destination", "DisplayName", "ETag", "EmailAddress", "Encryption",
    "EncryptionConfiguration", "Event", "EventThreshold", "ExistingObjectReplication", "Expiration",
    "ExpiredObjectDeleteMarker", "ExposeHeader", "Field", "Filter", "FilterRule", "Format", "Frequency", "Grant",
    "Grantee", "ID", "Id", "KMSMasterKeyID", "Key", "KeyId", "LastModifiedTime", "MaxAgeSeconds", "Metrics", "Minutes",
    "Mode", "Name", "NewerNoncurrentVersions", "NoncurrentDays", "NoncurrentVersionExpiration",
    "NoncurrentVersionTransition", "ObjectOwnership", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "Owner",
    "Permission", "Prefix", "Priority", "Queue", "ReplicaKmsKeyID", "ReplicaModifications", "ReplicationTime",
    "S3BucketDestination", "S3Key", "SSE-KMS", "SSE-S3", "SSEAlgorithm", "Size", "SourceSelectionCriteria",
    "SseKmsEncryptedObjects", "Status", "StorageClass", "Tag", "Tier", "Time", "Topic", "Transition", "Type", "URI",
    "Value", "VersionId", "Years",
];

/// Returns the children that the root element of an operation's body may have, or `None` if the body is not checked.
///
/// CompleteMultipartUpload only lists parts, and `s3s` refuses a part with an unknown element.
fn children_of_root(operation: &str) -> Option<&'static [&'static str]> {
    Some(match operation {
        "CreateBucket" => &["Bucket", "Location", "LocationConstraint", "Tags"],
        "DeleteObjects" => &["Object", "Quiet"],
        "PutBucketAcl" | "PutObjectAcl" => &["AccessControlList", "Owner"],
        "PutBucketCors" => &["CORSRule"],
        "PutBucketEncryption" | "PutBucketOwnershipControls" => &["Rule"],
        "PutBucketInventoryConfiguration" => {
            &["Destination", "Filter", "Id", "IncludedObjectVersions", "IsEnabled", "OptionalFields", "Schedule"]
        }
        // MinIO adds the time of the last change to the configurations that it exports.
        "PutBucketLifecycleConfiguration" => &["ExpiryUpdatedAt", "Rule"],
        "PutBucketMetricsConfiguration" => &["Filter", "Id"],
        "PutBucketNotificationConfiguration" => {
            &["CloudFunctionConfiguration", "EventBridgeConfiguration", "QueueConfiguration", "TopicConfiguration"]
        }
        "PutBucketReplication" => &["Role", "Rule"],
        "PutBucketTagging" | "PutObjectTagging" => &["TagSet"],
        "PutBucketVersioning" => &["MfaDelete", "Status"],
        "PutObjectLegalHold" => &["Status"],
        "PutObjectLockConfiguration" => &["ObjectLockEnabled", "Rule"],
        "PutObjectRetention" => &["Mode", "RetainUntilDate"],
        "PutPublicAccessBlock" => {
            &["BlockPublicAcls", "BlockPublicPolicy", "IgnorePublicAcls", "RestrictPublicBuckets"]
        }
        "RestoreObject" => &["Days", "Description", "GlacierJobParameters", "Tier", "Type"],
        _ => return None,
    })
}

/// Checks the XML body of an operation. Errors of syntax are left to `s3s`.
///
/// # Errors
/// 501, naming the first unknown element; 400 if that is in a lifecycle rule, or if `s3s` would skip text.
pub fn check(operation: &str, xml: &[u8]) -> S3Result<()> {
    let Some(children) = children_of_root(operation) else { return Ok(()) };
    check_names(operation, children, xml)?;
    check_text(xml).map_err(|why| s3_error!(MalformedXML, "{why}"))
}

fn check_names(operation: &str, children: &[&str], xml: &[u8]) -> S3Result<()> {
    let mut reader = Reader::from_reader(xml);
    reader.config_mut().expand_empty_elements = true;

    let mut depth = 0_usize;
    loop {
        match reader.read_event() {
            Ok(Event::Start(start)) => {
                let name = start.name().into_inner();
                let is_known = match depth {
                    0 => true,
                    1 => children.contains(&name),
                    _ => NESTED.contains(&name),
                };
                if is_known {
                    depth += 1;
                    continue;
                }
                let may_be_skipped = depth == 1 && is_switched_off(&mut reader);
                if !may_be_skipped {
                    return Err(unknown(operation, depth, name));
                }
            }
            Ok(Event::End(_)) => depth = depth.saturating_sub(1),
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => {}
        }
    }
}

/// Reads to the end of the element that has just begun, and returns whether all of its text is empty or false. Other stores'
/// SDKs send their extensions in that form when they are not used.
fn is_switched_off(reader: &mut Reader<&[u8]>) -> bool {
    let mut open_elements = 1_usize;
    while open_elements > 0 {
        match reader.read_event() {
            Ok(Event::Start(_)) => open_elements += 1,
            Ok(Event::End(_)) => open_elements -= 1,
            Ok(Event::Text(text)) if is_off(text.trim_ascii().as_bytes()) => {}
            Ok(Event::Comment(_)) => {}
            // `s3s` reports a document that is cut off.
            Ok(Event::Eof) | Err(_) => break,
            Ok(_) => return false,
        }
    }
    true
}

fn unknown(operation: &str, depth: usize, name: &str) -> S3Error {
    if let Some(advice) = element_advice(name) {
        return refusal("element", name, advice);
    }
    let is_rule = name.eq_ignore_ascii_case("Rule") || name.eq_ignore_ascii_case("Rules");
    let is_in_lifecycle_rule = operation == "PutBucketLifecycleConfiguration" && (depth > 1 || is_rule);
    if !is_in_lifecycle_rule {
        return refusal("element", name, OMIT);
    }

    // Lifecycle rules are often written by hand, so this is most likely a typing error. Without the element, the rule might
    // expire more objects.
    let meant = if depth == 1 { Some(&"Rule") } else { NESTED.iter().find(|known| known.eq_ignore_ascii_case(name)) };
    let advice = meant.map_or("check its spelling".into(), |known| format!("write it as {known}"));
    s3_error!(MalformedXML, "{}", refusal("element", name, &advice).message().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACCEPTED: [&str; 3] = [
        "<V><Status>Enabled</Status><ExcludeFolders>false</ExcludeFolders><ExcludedPrefixes/>\n</V>",
        "<V><ExcludedPrefixes> <Prefix/> </ExcludedPrefixes><Status>PurgeOnDelete</Status></V>",
        "<V><!-- <PurgeOnDelete>true</PurgeOnDelete> --></V>",
    ];
    const REFUSED: [&str; 4] = [
        "<V><ExcludedPrefixes>\n<Prefix>a</Prefix></ExcludedPrefixes></V>",
        "<V><ExcludeFolders/><Later><![CDATA[on]]></Later></V>",
        "<V><Status><Later xmlns=\"\"/></Status></V>",
        "<V><Days>1</Days></V>",
    ];

    fn is_accepted(xml: &[u8]) -> bool {
        check("PutBucketVersioning", xml).is_ok()
    }

    #[test]
    fn only_elements_that_request_something_are_refused() {
        assert_eq!(ACCEPTED.map(|xml| is_accepted(xml.as_bytes())), [true; 3]);
        assert_eq!(REFUSED.map(|xml| is_accepted(xml.as_bytes())), [false; 4]);
    }

    #[test]
    fn fuzz_elements() {
        storage_test_support::fuzz("elements", &[ACCEPTED[0], REFUSED[0], REFUSED[1]], is_accepted);
    }
}
