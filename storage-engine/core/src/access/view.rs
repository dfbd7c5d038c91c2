//! A view: read-only access to one bucket as it was at an earlier time. Pure.
//!
//! A key gets a view through its policy, so the view travels wherever the key does. The `Id` of that policy describes the view,
//! and its only statement denies everything. An older release or another store therefore refuses the key, and never serves
//! the present to it.
use super::{ADMIN_BUCKET, resource};
use serde_json::{Value, json};
use std::fmt;

/// The signed header with which any request can ask for the view of its bucket at a time. Older releases refuse it.
pub const HEADER: &str = "x-isthmus-at";
/// The admin action for the history of a bucket. Every request in a view needs it, because the history has deleted data.
pub const READ_HISTORY: &str = "admin:InspectObjects";
/// Begins the `Id` of a view's policy. The time and the path follow.
const ID_PREFIX: &str = "isthmus:view,";

/// The keys of a bucket that begin with a prefix, at one time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    pub bucket: String,
    pub prefix: String,
    /// Unix milliseconds.
    pub at_millis: u64,
}

/// Formats Unix milliseconds as one word, which the header and every command read back as the same time.
pub fn exact_time(millis: u64) -> String {
    let time = i64::try_from(millis).ok().and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
    format!("{:.3}", time.unwrap_or(jiff::Timestamp::MAX))
}

/// Parses a time of RFC 3339, to Unix milliseconds.
pub fn read_time(text: &str) -> Option<u64> {
    text.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

impl View {
    /// Returns the policy that gives a key this view.
    pub fn policy(&self) -> Value {
        let id = format!("{ID_PREFIX}{},{}/{}", exact_time(self.at_millis), self.bucket, self.prefix);
        let deny = json!({"Sid": "OnlyReadsThePast", "Effect": "Deny", "Action": ["s3:*", "admin:*"], "Resource": "*"});
        json!({"Version": "2012-10-17", "Id": id, "Statement": [deny]})
    }

    /// Returns the view that a policy document grants, if the document is exactly the result of [`View::policy`].
    pub fn of_policy(document: &Value) -> Option<View> {
        let (time, path) = document.get("Id")?.as_str()?.strip_prefix(ID_PREFIX)?.split_once(',')?;
        let (bucket, prefix) = path.split_once('/')?;
        let view = View { bucket: bucket.into(), prefix: prefix.into(), at_millis: read_time(time)? };
        (view.policy() == *document).then_some(view)
    }
}

impl fmt::Display for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.prefix.is_empty() { "" } else { "/" };
        write!(f, "{}{slash}{} as of {}", self.bucket, self.prefix, exact_time(self.at_millis))
    }
}

/// Returns the name of the user, and of the policy, for the views of a bucket.
pub fn reader_name(bucket: &str) -> String {
    format!("{bucket}-history")
}

/// Returns a user policy that allows every view of a bucket.
pub fn reader_policy(bucket: &str) -> Value {
    let actions = ["s3:ListBucketVersions", "s3:GetObjectVersion", "s3:GetObjectVersionTagging"];
    let resources = [resource(bucket, None), resource(bucket, Some("*"))];
    json!({"Version": "2012-10-17", "Statement": [
        {"Sid": "Versions", "Effect": "Allow", "Action": actions, "Resource": resources},
        {"Sid": "History", "Effect": "Allow", "Action": READ_HISTORY, "Condition": {"StringEquals": {ADMIN_BUCKET: bucket}}},
    ]})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::{AccessRequest, AccessSettings, NamedPolicy, Owner, Policy, User, decide};
    use std::collections::BTreeMap;
    use std::sync::Arc;

    fn view() -> View {
        View { bucket: "photos".into(), prefix: "a,b/c".into(), at_millis: 1_800_000_000_123 }
    }

    #[test]
    fn only_the_golden_policy_is_a_view() {
        let deny = json!({"Sid": "OnlyReadsThePast", "Effect": "Deny", "Action": ["s3:*", "admin:*"], "Resource": "*"});
        let id = "isthmus:view,2027-01-15T08:00:00.123Z,photos/a,b/c";
        let mut document = json!({"Version": "2012-10-17", "Id": id, "Statement": [deny]});
        assert_eq!(View::of_policy(&document), Some(view()));

        document["Statement"][0]["Effect"] = "Allow".into();
        assert_eq!(View::of_policy(&document), None);
    }

    #[test]
    fn code_that_does_not_know_views_denies_their_keys_everything() {
        let policy = Policy::parse(&view().policy(), Owner::Users).unwrap();
        assert_eq!(policy.warnings(), [""; 0]);
        let session = Some(Arc::new(NamedPolicy { name: "key".into(), policy }));
        let administrator = User { is_unrestricted: true, session, ..User::default() };

        for action in ["s3:GetObject", "s3:ListBucket", "s3:PutObject", READ_HISTORY] {
            let resource = resource("photos", Some("a,b/c"));
            let request = AccessRequest { user: Some(&administrator), action, resource, facts: &BTreeMap::new() };
            assert!(!decide(&request, AccessSettings::default()).is_allowed(), "{action}");
        }
    }
}
