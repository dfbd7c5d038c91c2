//! Refuses a request that asks for something that this store does not know. Pure.
//!
//! `s3s` skips whatever it does not know. It runs a PUT with an unknown subresource as PutObject, which empties the object,
//! and it drops a new kind of lock without an error. The modules here list what the store supports, so an operation or an
//! option that is added to S3 later is refused without a change to them.
//!
//! The authorizer calls [`check`] with the operation that `s3s` has chosen. Every S3 request passes it before it runs or is
//! forwarded to the old store of a migration. The names of headers are checked earlier, with the form of the request.
pub mod elements;
pub mod headers;
mod parameters;

use super::document::xml_body;
use crate::error::{header, with_headers};
use s3s::access::S3AccessContext;
use s3s::{S3Error, S3Result, s3_error};

/// The most characters of a client's name for something that an error repeats.
const NAME_CHARS_MAX: usize = 128;
/// Parts of the names of operations without a handler whose refusal names the query parameter. `s3s` would first complain about
/// their arguments.
const REFUSED_BY_PARAMETER: [&str; 5] = ["Abac", "Annotation", "MetadataConfiguration", "RenameObject", "Update"];
/// The advice for an option that has no equivalent here.
pub const OMIT: &str = "send the request without it";

/// Checks that the operation which `s3s` has chosen is all that the request asks for.
///
/// # Errors
/// 501, naming the query parameter, header or XML element.
pub fn check(context: &mut S3AccessContext<'_>, is_signed_in_header: bool) -> S3Result<()> {
    let body = xml_body(context.extensions_mut());
    let operation = context.s3_op().name();
    let has_key = context.s3_path().get_object_key().is_some();
    let request = parameters::Routed { operation, method: context.method(), has_key, is_signed_in_header };

    // `s3s` itself refuses most operations that it knows and that have no handler.
    let checked = request.check(context.uri());
    let has_handler = || crate::operation_names().any(|name| name == operation);
    if checked.is_err() && (has_handler() || REFUSED_BY_PARAMETER.iter().any(|part| operation.contains(part))) {
        return checked;
    }
    headers::check_for_operation(operation, context.headers())?;
    elements::check(operation, &body)
}

/// Builds the error for something that is not supported. `what` is its kind, such as "query parameter".
pub fn refusal(what: &str, name: &str, advice: &str) -> S3Error {
    let name: String = name.escape_default().take(NAME_CHARS_MAX).collect();
    let message = format!("The {what} {name} is not supported; {advice}.");
    let error = s3_error!(NotImplemented, "{message}");
    // MinIO's clients show this header, because the response to HEAD has no body.
    with_headers(error, [(header("x-minio-error-desc"), message)])
}

/// Whether a value asks for nothing. Some SDKs send their options even when they are empty or false.
pub fn is_off(value: &[u8]) -> bool {
    value.is_empty() || value.eq_ignore_ascii_case(b"false")
}
