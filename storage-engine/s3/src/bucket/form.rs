//! Validates replicated bucket configurations. One is stored only if this store would also accept it from an S3 client.
use super::{cors, lifecycle};
use crate::minio::unsupported;
use crate::object::tag;
use crate::request::text::{self, from_xml};
use s3s::{S3Error, S3Result};
use storage_object::DocumentKind;

/// Checks that this store would accept the bucket configuration from an S3 client.
///
/// # Errors
/// The S3 error code and message for what is wrong.
pub fn check_document(kind: DocumentKind, document: &str) -> Result<(), String> {
    let said =
        |e: S3Error| format!("{}: {}", e.code().as_str(), e.message().unwrap_or("the bucket configuration is invalid"));
    // For a stored configuration that cannot be parsed, `s3s` reports an internal error.
    let unread = |_| "MalformedXML: the XML does not match its schema".to_string();
    match kind {
        DocumentKind::Tags => tags(document).map_err(said),
        DocumentKind::Cors => cors::check(&from_xml(document).map_err(unread)?).map_err(said),
        DocumentKind::Lifecycle => {
            unsupported::check_lifecycle(document).map_err(said)?;
            lifecycle::check(&from_xml(document).map_err(unread)?).map_err(said)
        }
        DocumentKind::Policy | DocumentKind::PublicAccess | DocumentKind::Acl | DocumentKind::Ownership => {
            Err("access settings are not accepted from another site".into())
        }
        DocumentKind::Inventories | DocumentKind::RequestMetrics => {
            Err("inventory and request metrics configurations are not replicated".into())
        }
        DocumentKind::Notifications => Err("notification configurations are not replicated".into()),
    }
}

/// Returns a message that names the first element of a lifecycle configuration that only MinIO supports, if there is one.
pub fn unsupported_lifecycle_element(xml: &str) -> Option<String> {
    unsupported::check_lifecycle(xml).err()?.message().map(str::to_owned)
}

fn tags(document: &str) -> S3Result<()> {
    let set = text::tags(document)
        .ok_or_else(|| s3s::s3_error!(InvalidTag, "The tag set is malformed or has a duplicate key."))?;
    tag::within_limits(set, tag::BUCKET_TAGS_MAX).map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_no_client_could_have_set_is_refused_by_name() {
        let cors = |method: &str| {
            format!(
                "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>{method}</AllowedMethod>\
                 </CORSRule></CORSConfiguration>"
            )
        };
        let lifecycle = |days: &str| {
            format!(
                "<LifecycleConfiguration><Rule><ID>a</ID><Filter><Prefix>x</Prefix></Filter><Status>Enabled</Status>\
                 <Expiration><Days>{days}</Days></Expiration></Rule></LifecycleConfiguration>"
            )
        };
        assert_eq!(check_document(DocumentKind::Tags, "a=b&c=d%20e"), Ok(()));
        assert_eq!(check_document(DocumentKind::Cors, &cors("GET")), Ok(()));
        assert_eq!(check_document(DocumentKind::Lifecycle, &lifecycle("3")), Ok(()));
        for (kind, text, code) in [
            (DocumentKind::Tags, "a=1&a=2".to_string(), "InvalidTag"),
            (DocumentKind::Tags, format!("{}=v", "k".repeat(129)), "InvalidTag"),
            (DocumentKind::Tags, (0..51).map(|n| format!("k{n}=v")).collect::<Vec<_>>().join("&"), "BadRequest"),
            (DocumentKind::Cors, "<CORSConfiguration/>".into(), "MalformedXML"),
            (DocumentKind::Cors, "not XML at all".into(), "MalformedXML"),
            (DocumentKind::Cors, cors("PATCH"), "InvalidRequest"),
            (DocumentKind::Cors, lifecycle("3"), "MalformedXML"),
            (DocumentKind::Lifecycle, lifecycle("0"), "InvalidArgument"),
            (DocumentKind::Lifecycle, "{}".into(), "MalformedXML"),
            (DocumentKind::Policy, "{}".into(), "access settings"),
        ] {
            let refused = check_document(kind, &text).expect_err(&text);
            assert!(refused.starts_with(code), "{text}: {refused}");
        }
    }
}
