//! Where the REST API of Azure Blob Storage differs from S3: credentials, headers and listings.
//!
//! `object_store` authorizes the requests. Its `ObjectStore` interface is not used, because it can neither send or list
//! an MD5 nor change tags.
use super::list::RemoteVersion;
use super::{Error, Keys};
use crate::s3::listing::Marker;
use crate::s3::xml::Element;
use aws_sdk_s3::primitives::SdkBody;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use isthmus_report::ReasonCode;
use object_store::azure::{AzureAccessKey, AzureAuthorizer, AzureCredential, split_sas};
use object_store::client::HttpRequestBody;
use std::collections::BTreeMap;
use storage_core::percent::{decode_path, encode_component};

/// A storage account with its credentials.
pub(super) struct Account {
    pub name: String,
    credential: AzureCredential,
}

impl Account {
    /// Takes the credentials from a Peer's Secret. There is no default, such as a managed identity.
    pub fn new(keys: Option<&Keys>) -> Result<Account, Error> {
        let message = "Azure needs a credentialsSecretRef with the storage account's name as accessKeyId, and its key or \
                       a SAS token as secretAccessKey";
        let unfit = |reason| Error::unfit(reason, message);
        let keys = keys.ok_or_else(|| unfit(ReasonCode::CredentialsMissing))?;
        let credential = if keys.secret_access_key.contains('&') {
            split_sas(&keys.secret_access_key).ok().map(AzureCredential::SASToken)
        } else {
            AzureAccessKey::try_new(&keys.secret_access_key).ok().map(AzureCredential::AccessKey)
        };
        Ok(Account {
            name: keys.access_key_id.clone(),
            credential: credential.ok_or_else(|| unfit(ReasonCode::CredentialsInvalid))?,
        })
    }

    pub fn authorize(
        &self,
        head: hyper::http::request::Builder,
        body: SdkBody,
    ) -> anyhow::Result<hyper::Request<SdkBody>> {
        let mut request = head.body(HttpRequestBody::empty())?;
        // Azure sorts `_` before digits, and `object_store` after them. The wrong signature would block the whole link.
        let mut names = Vec::from_iter(request.headers().keys().map(|name| name.as_str()));
        names.sort_unstable();
        anyhow::ensure!(
            matches!(self.credential, AzureCredential::SASToken(_))
                || names.is_sorted_by_key(|it| it.replace('_', "/")),
            "an account key cannot sign metadata names such as a1 and a_b together; use a SAS token"
        );
        AzureAuthorizer::new(&self.credential, &self.name).try_authorize(&mut request)?;
        Ok(request.map(|_| body))
    }
}

/// Translates the headers of an S3 object to those of a blob.
pub(super) fn headers(of_s3: Vec<(String, String)>) -> Result<Vec<(String, String)>, Error> {
    let mut headers = BTreeMap::new();
    for (name, value) in of_s3 {
        let translated = match name.as_str() {
            "x-amz-tagging" => "x-ms-tags".to_owned(),
            "cache-control" | "content-disposition" | "content-encoding" | "content-language" | "content-type" => {
                format!("x-ms-blob-{name}")
            }
            // A blob has no property for headers such as Expires, so they become metadata too.
            other => format!("x-ms-meta-{}", other.strip_prefix("x-amz-meta-").unwrap_or(other).replace('-', "_")),
        };
        let is_valid = translated.strip_prefix("x-ms-meta-").is_none_or(|it| {
            it.starts_with(|c: char| !c.is_ascii_digit()) && it.chars().all(|c| c == '_' || c.is_ascii_alphanumeric())
        });
        if !is_valid || headers.insert(translated, to_ascii(&name, value.trim())).is_some() {
            return Err(Error::Refused(format!(
                "Azure cannot store {name}: metadata names must be distinct C# identifiers once '-' is replaced by '_'; \
                 write the object again without it"
            )));
        }
    }
    Ok(headers.into_iter().collect())
}

/// Percent-encodes the characters beyond ASCII, which Azure refuses in a header. A download's file name gets the form of
/// RFC 6266, which browsers decode.
fn to_ascii(name: &str, value: &str) -> String {
    if value.is_ascii() {
        return value.into();
    }
    let mut parameters = split_parameters(value);
    if name == "content-disposition" && parameters.iter().all(|it| parameter(it, "filename*").is_none()) {
        for text in parameters.iter_mut().filter(|it| !it.is_ascii()) {
            if let Some(file) = parameter(text, "filename") {
                *text = format!(" filename*=UTF-8''{}", encode_component(&file));
            }
        }
    }
    let encode = |c: char| if c.is_ascii() { c.to_string() } else { encode_component(&c.to_string()) };
    parameters.join(";").chars().map(encode).collect()
}

/// Splits a header's value at the semicolons outside quoted strings.
fn split_parameters(value: &str) -> Vec<String> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_separator = |c: char| {
        is_quoted ^= c == '"' && !is_escaped;
        is_escaped = c == '\\' && is_quoted && !is_escaped;
        c == ';' && !is_quoted
    };
    value.split(is_separator).map(String::from).collect()
}

/// Returns the unquoted value of `name=value`, or `None` if the parameter has another name.
fn parameter(text: &str, name: &str) -> Option<String> {
    let (_, value) = text.split_once('=').filter(|(found, _)| found.trim().eq_ignore_ascii_case(name))?;
    let quoted = value.trim().strip_prefix('"').and_then(|it| it.strip_suffix('"'));
    Some(quoted.map_or_else(|| value.trim().to_owned(), |it| it.replace("\\\"", "\"").replace("\\\\", "\\")))
}

/// Returns the ETag that S3 would give a blob: its MD5. A blob that was uploaded in blocks has none, and gets an ETag in the
/// form of a multipart upload's, which nobody takes for an MD5.
pub(crate) fn etag(content_md5: &str, blob_etag: &str) -> String {
    match STANDARD.decode(content_md5) {
        Ok(md5) if !md5.is_empty() => hex::encode(md5),
        _ => format!("{}-1", hex::encode(fast_md5::digest(blob_etag.as_bytes()))),
    }
}

/// Returns the ID of a part's block. Any 40 hexadecimal digits are valid base64, as Azure requires.
pub(super) fn block_id(upload_id: &str, part_number: u16) -> String {
    format!("{upload_id}{part_number:08}")
}

/// Parses a response to List Blobs.
pub(super) fn page(document: &[u8]) -> Result<(Vec<RemoteVersion>, Option<Marker>), Error> {
    parse_blobs(document, |listed, _| Ok(listed))
}

/// Parses a response to List Blobs like [`page`], and lets `convert` read the rest of each blob's element.
pub(crate) fn parse_blobs<T>(
    document: &[u8],
    convert: impl Fn(RemoteVersion, &Element) -> Result<T, Error>,
) -> Result<(Vec<T>, Option<Marker>), Error> {
    // This attribute marks a name that XML cannot hold, and `Element` drops attributes.
    let document = String::from_utf8_lossy(document).replace("<Name Encoded=\"true\">", "<Encoded/><Name>");
    let root = Element::parse(document.as_bytes(), &["EnumerationResults"])?;
    let mut blobs = Vec::new();
    for blob in root.all("Blobs").flat_map(|list| list.all("Blob")) {
        let properties = blob.child("Properties").unwrap_or(blob);
        let remote_id = properties.text("Etag").trim_matches('"');
        let listed = RemoteVersion {
            key: blob
                .need("Name", |it| if blob.child("Encoded").is_some() { decode_path(it) } else { Some(it.into()) })?,
            remote_id: remote_id.into(),
            is_marker: false,
            etag: etag(properties.text("Content-MD5"), remote_id),
            size_bytes: properties.need("Content-Length", |size| size.parse().ok())?,
        };
        blobs.push(convert(listed, blob)?);
    }
    let next = root.get("NextMarker").filter(|token| !token.is_empty());
    Ok((blobs, next.map(|token| Marker { key: String::new(), store_id: token.into() })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn account(secret: &str) -> Result<Account, Error> {
        Account::new(Some(&Keys { access_key_id: "a".into(), secret_access_key: secret.into(), session_token: None }))
    }

    #[test]
    fn credentials_have_no_default() {
        assert!(matches!(Account::new(None), Err(Error::Unfit { reason: ReasonCode::CredentialsMissing, .. })));
        assert!(matches!(account("not base64"), Err(Error::Unfit { reason: ReasonCode::CredentialsInvalid, .. })));
    }

    #[test]
    fn metadata_is_never_merged_or_signed_wrongly() {
        let sign = |secret: &str, names: [&str; 2]| -> anyhow::Result<()> {
            let headers = headers(names.map(|name| (format!("x-amz-meta-{name}"), "v".to_owned())).to_vec())?;
            let head = hyper::Request::put("http://127.0.0.1/a/b/c");
            let head = headers.into_iter().fold(head, |head, (name, value)| head.header(name, value));
            account(secret)?.authorize(head, SdkBody::empty()).map(drop)
        };
        assert!(sign("a2V5", ["a-b", "ab"]).is_ok());
        for names in [["a-b", "a_b"], ["a", "1a"], ["a", "a.b"], ["a1", "a-b"]] {
            assert!(sign("a2V5", names).is_err(), "{names:?}");
        }
        assert!(sign("sv=1&sig=2", ["a1", "a-b"]).is_ok());
    }

    #[test]
    fn a_file_name_in_any_script_becomes_ascii() {
        for (value, sent) in [
            ("attachment; filename=\"a b.txt\"", "attachment; filename=\"a b.txt\""),
            (
                "attachment; filename=\"ü; \\\"x.txt\"; size=1",
                "attachment; filename*=UTF-8''%C3%BC%3B%20%22x.txt; size=1",
            ),
            ("inline;FileName=文", "inline; filename*=UTF-8''%E6%96%87"),
            ("inline; filename=\"ü\"; filename*=UTF-8''%C3%BC", "inline; filename=\"%C3%BC\"; filename*=UTF-8''%C3%BC"),
        ] {
            assert_eq!(to_ascii("content-disposition", value), sent);
        }
        assert_eq!(to_ascii("content-type", "text/plain; name=ü"), "text/plain; name=%C3%BC");
    }

    #[test]
    fn a_listing_has_encoded_names_and_a_continuation() {
        let document = "\u{feff}<?xml version=\"1.0\"?><EnumerationResults><Blobs><Blob>\
            <Name Encoded=\"true\">a%EF%BF%BF</Name><Properties><Etag>0x8D</Etag><Content-Length>7</Content-Length>\
            <Content-MD5 /></Properties></Blob></Blobs><NextMarker>2!80</NextMarker></EnumerationResults>";
        let (blobs, next) = page(document.as_bytes()).unwrap();
        assert_eq!((&*blobs[0].key, &*blobs[0].remote_id, blobs[0].size_bytes), ("a\u{ffff}", "0x8D", 7));
        assert_eq!(next.unwrap().store_id, "2!80");
    }
}
