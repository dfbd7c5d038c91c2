//! Validates copied bucket configurations. One is stored only if this store would also accept it from an S3 client.
use super::{cors, lifecycle, policy};
use crate::handler::S3Handler;
use crate::minio::unsupported;
use crate::object::tag;
use crate::request::supported::elements;
use crate::security::rules::read_policy;
use crate::text::{self, from_xml};
use anyhow::{anyhow, bail, ensure};
use s3s::dto::PublicAccessBlockConfiguration;
use s3s::{S3Error, S3Result};
use storage_core::access::{Acl, Ownership};
use storage_object::DocumentKind;

/// Where a configuration comes from, with the bucket that it is for.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    /// The link of a replication rule, which may not copy access settings.
    Link,
    /// A site that shares the bucket. The users that it names need not exist here.
    Member(&'a str),
    /// Provisioning or a migration. The users and tiers that it names must exist in this store.
    Operator(&'a S3Handler, &'a str),
}

/// Checks that this store would accept the bucket configuration from an S3 client.
///
/// # Errors
/// The S3 error code and message for what is wrong.
pub fn check_document(kind: DocumentKind, document: &str) -> Result<(), String> {
    check(kind, document, Source::Link).map_err(|why| why.to_string())
}

pub(super) fn check(kind: DocumentKind, text: &str, source: Source<'_>) -> anyhow::Result<()> {
    let said =
        |e: S3Error| anyhow!("{}: {}", e.code().as_str(), e.message().unwrap_or("the bucket configuration is invalid"));
    // For a stored configuration that cannot be parsed, `s3s` reports an internal error.
    let unread = |error| anyhow!("MalformedXML: {}", message(error));
    let block = || from_xml::<PublicAccessBlockConfiguration>(text).map(drop);
    match (kind, source) {
        (DocumentKind::Tags, _) => tags(text).map_err(said)?,
        (DocumentKind::Cors, _) => cors::check(&from_xml(text).map_err(unread)?).map_err(said)?,
        (DocumentKind::Lifecycle, _) => {
            unsupported::check_lifecycle(text).map_err(said)?;
            // Unlike the parser, the check of elements names the one that is wrong.
            let explained =
                |error| elements::check("PutBucketLifecycleConfiguration", text.as_bytes()).err().unwrap_or(error);
            let rules = from_xml(text).map_err(explained).map_err(unread)?;
            lifecycle::check(&rules).map_err(said)?;
            if let Source::Operator(handler, _) = source {
                lifecycle::check_new(handler, &rules).map_err(message)?;
            }
        }
        (DocumentKind::Inventories | DocumentKind::RequestMetrics, _) => {
            bail!("inventory and request metrics configurations are not replicated")
        }
        (DocumentKind::Notifications, _) => bail!("notification configurations are not replicated"),
        (DocumentKind::Restrictions, _) => bail!("the restrictions of other sites cannot be set"),
        (_, Source::Link) => bail!("access settings are not accepted from another site"),
        (DocumentKind::Policy, Source::Member(bucket)) => drop(read_policy(text, bucket)?),
        (DocumentKind::Policy, Source::Operator(handler, bucket)) => {
            policy::check(text, bucket, &handler.accounts.now().users).map_err(message)?;
        }
        (DocumentKind::Acl, _) => drop(serde_json::from_str::<Acl>(text)?),
        (DocumentKind::Ownership, _) => {
            ensure!(text.is_empty() || Ownership::named(text).is_some(), "the value is unknown")
        }
        (DocumentKind::PublicAccess, Source::Member(_)) => ensure!(block().is_ok(), "the XML is invalid"),
        (DocumentKind::PublicAccess, Source::Operator(..)) => block().map_err(message)?,
    }
    Ok(())
}

/// Returns why the S3 API refuses a configuration, without the error code.
pub(super) fn message(error: S3Error) -> anyhow::Error {
    anyhow!("{}", error.message().unwrap_or("the XML does not match its schema"))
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
            (
                DocumentKind::Lifecycle,
                lifecycle("3").replace("<Prefix>x</Prefix>", "x"),
                "MalformedXML: The element Filter cannot contain text",
            ),
            (DocumentKind::Lifecycle, lifecycle("1y"), "MalformedXML: The element Days must be a whole number"),
            (DocumentKind::Lifecycle, lifecycle("3").replace("Prefix", "prefix"), "MalformedXML: The element prefix"),
            (DocumentKind::Lifecycle, lifecycle("3").replace(">x<", ">x&y<"), "MalformedXML: The XML does not match"),
            (DocumentKind::Policy, "{}".into(), "access settings"),
        ] {
            let refused = check_document(kind, &text).expect_err(&text);
            assert!(refused.starts_with(code), "{text}: {refused}");
        }
    }
}
