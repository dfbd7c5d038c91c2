//! Lists the policy actions that the S3 operations require, for the generated reference.
use super::security::access::needs::{Target, needs};
use hyper::header::{HeaderName, HeaderValue};

/// The policy actions that are checked before a request with this version ID and these headers reaches its handler.
///
/// # Panics
/// If a header is invalid or its name is not in lower case.
pub fn required_actions(
    operation: &str,
    version_id: Option<&str>,
    headers: &[(&'static str, &'static str)],
) -> Vec<&'static str> {
    let query = version_id.map(|id| ("versionId".to_owned(), id.to_owned())).into_iter().collect();
    let target = Target { bucket: Some("bucket".into()), key: Some("key".into()), query };
    let headers = headers.iter().map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
    needs(operation, &target, &headers.collect()).into_iter().map(|need| need.action).collect()
}
