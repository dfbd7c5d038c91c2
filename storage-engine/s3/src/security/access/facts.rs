//! The values of IAM condition keys for one request. Pure.
use super::options::{LEGAL_HOLD, LOCK_MODE, NAMED_AS_HEADERS, TAGGING, WriteOptions, retain_until};
use super::{Connection, Signed};
use crate::text::{date, tags};
use hyper::HeaderMap;
use jiff::Timestamp;
use std::collections::BTreeMap;
use storage_core::access::{self, User};
use storage_core::percent;

/// The condition key and value for one tag. Condition keys are case-insensitive.
pub fn tag_fact(prefix: &str, key: &str, value: &str) -> (String, Vec<String>) {
    (format!("{prefix}{}", key.to_lowercase()), vec![value.to_owned()])
}

/// Returns the condition keys and values for the tags that a request sets on an object.
fn requested_tags(tags: &BTreeMap<String, String>) -> Vec<(String, Vec<String>)> {
    let mut facts: Vec<_> = tags.iter().map(|(key, value)| tag_fact(access::REQUESTED_TAG, key, value)).collect();
    if !tags.is_empty() {
        facts.push(("s3:requestobjecttagkeys".to_owned(), tags.keys().cloned().collect()));
    }
    facts
}

/// The values of the condition keys for a request. `access/condition.rs` lists the keys.
pub fn facts(
    headers: &HeaderMap,
    options: &WriteOptions,
    query: &BTreeMap<String, String>,
    connection: Option<Connection>,
    sender: Option<(&User, &Signed)>,
    now_millis: u64,
) -> BTreeMap<String, Vec<String>> {
    let now = date(now_millis);
    let header = |name: &str| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    let of_user = |text: fn(&User) -> String| sender.map(|(user, _)| text(user));
    let age_millis = |since: Timestamp| (now.as_millisecond() - since.as_millisecond()).max(0).to_string();
    let known = [
        ("aws:currenttime", Some(now.to_string())),
        ("aws:epochtime", Some(now.as_second().to_string())),
        ("aws:principalarn", of_user(|user| format!("{}{}", access::USER_ARN, user.name))),
        ("aws:principaltype", Some(if sender.is_some() { "User" } else { "Anonymous" }.to_owned())),
        ("aws:referer", header("referer")),
        ("aws:securetransport", connection.map(|connection| connection.is_encrypted.to_string())),
        ("aws:sourceip", connection.map(|connection| connection.client.to_canonical().to_string())),
        ("aws:useragent", header("user-agent")),
        ("aws:userid", of_user(|user| user.name.clone())),
        ("aws:username", of_user(|user| user.name.clone())),
        ("isthmus:taggingrequest", Some(query.contains_key("tagging").to_string())),
        ("s3:authtype", sender.map(|(_, signed)| signed.auth_type.to_owned())),
        ("s3:delimiter", query.get("delimiter").cloned()),
        ("s3:max-keys", query.get("max-keys").cloned()),
        ("s3:prefix", query.get("prefix").cloned()),
        ("s3:signatureage", sender.and_then(|(_, signed)| signed.presigned_at()).map(age_millis)),
        ("s3:signatureversion", sender.map(|(_, signed)| signed.version.to_owned())),
        ("s3:versionid", query.get("versionId").cloned()),
        ("s3:x-amz-copy-source", header("x-amz-copy-source").and_then(|source| percent::decode_path(&source))),
        ("s3:x-amz-metadata-directive", header("x-amz-metadata-directive")),
    ];
    let known = known.into_iter().filter_map(|(name, value)| Some((name.to_owned(), vec![value?])));
    let claims = sender.into_iter().flat_map(|(user, _)| user.claims.clone());
    known.chain(option_facts(options, now)).chain(claims).collect()
}

/// The values of the condition keys that describe the object being written.
fn option_facts(options: &WriteOptions, now: Timestamp) -> Vec<(String, Vec<String>)> {
    let until = retain_until(options);
    // Rounded up, so that a retention of "30 days from now" still counts as 30 days when the request arrives.
    let days = |until: Timestamp| u64::try_from(until.as_second() - now.as_second()).unwrap_or(0).div_ceil(86_400);
    let of_lock = [
        ("object-lock-legal-hold", options.get(LEGAL_HOLD).cloned()),
        ("object-lock-mode", options.get(LOCK_MODE).cloned()),
        ("object-lock-remaining-retention-days", until.map(|until| days(until).to_string())),
        ("object-lock-retain-until-date", until.map(|until| until.to_string())),
    ];
    let plain = NAMED_AS_HEADERS.into_iter().map(|name| (name, options.get(name).cloned())).chain(of_lock);
    let mut facts = requested_tags(&options.get(TAGGING).and_then(|text| tags(text)).unwrap_or_default());
    facts.extend(plain.filter_map(|(name, value)| Some((format!("s3:{name}"), vec![value?]))));
    facts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::security::access::options::RETAIN_UNTIL;
    use crate::text::query_pairs;
    use hyper::header::HeaderName;
    use std::net::IpAddr;

    /// A policy that names a key which no request has would never take effect.
    #[test]
    fn a_request_says_all_that_conditions_may_ask_for() {
        let query = query_pairs("delimiter=/&max-keys=1&prefix=p&versionId=3").unwrap().into_iter().collect();
        let names = ["referer", "user-agent", "x-amz-copy-source", "x-amz-metadata-directive"];
        let headers =
            names.into_iter().chain(NAMED_AS_HEADERS).chain([TAGGING, LOCK_MODE, LEGAL_HOLD]).map(|name| (name, "v"));
        let headers = headers.chain([(RETAIN_UNTIL, "1970-01-30T00:00:01Z")]);
        let headers = headers.map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
        let connection = Connection { client: IpAddr::from([127, 0, 0, 1]), is_encrypted: true };
        let user = User { name: "ann".into(), ..User::default() };
        let signed = Signed::of("ann", &"/b/k?X-Amz-Signature=0&X-Amz-Date=19691231T235958Z".parse().unwrap());
        let options = super::super::options::in_headers(&headers);
        let said = facts(&headers, &options, &query, Some(connection), Some((&user, &signed)), 0);
        assert_eq!(said["s3:signatureage"], ["2000"]);
        assert_eq!(said["s3:requestobjecttag/v"], [""]);
        assert_eq!(said["s3:object-lock-remaining-retention-days"], ["30"]);
        assert!(said.keys().map(String::as_str).filter(|key| !key.contains('/')).eq(access::CONDITION_KEYS));
    }
}
