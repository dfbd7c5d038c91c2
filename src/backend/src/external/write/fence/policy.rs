//! Adds the fence's statements to a bucket policy and removes them, and keeps the rest of the policy. Pure.
use crate::external::arn;
use crate::s3::http::AGENT;
use crate::s3::probe::CANARY;
use serde_json::{Map, Value, json};

const ACTIONS: [&str; 9] = [
    "s3:PutObject",
    "s3:PutObjectTagging",
    "s3:PutObjectVersionTagging",
    "s3:PutObjectRetention",
    "s3:PutObjectLegalHold",
    "s3:DeleteObject",
    "s3:DeleteObjectVersion",
    "s3:DeleteObjectTagging",
    "s3:DeleteObjectVersionTagging",
];

/// A statement that refuses everybody's writes except the replicator's.
#[derive(Clone, Copy)]
pub(super) enum Statement {
    /// The statement that covers all keys.
    Fence,
    /// The statement that covers one reserved key, so that it does no harm if a crash leaves it behind.
    Trial,
}

impl Statement {
    fn sid(self) -> &'static str {
        match self {
            Statement::Fence => "IsthmusStandby",
            Statement::Trial => "IsthmusFenceTest",
        }
    }

    /// Returns the key whose write shows the effect. A trial that is still in effect must not pass for the fence.
    pub fn test_key(self) -> String {
        match self {
            Statement::Fence => format!("{CANARY}fence"),
            Statement::Trial => format!("{CANARY}fence-test"),
        }
    }

    fn is(self, statement: &Value) -> bool {
        statement["Sid"] == self.sid()
    }
}

/// A bucket policy. The default stands for a bucket without one.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Policy {
    statements: Vec<Value>,
    other_fields: Map<String, Value>,
}

impl Policy {
    pub fn parse(text: &[u8]) -> Option<Policy> {
        let mut other_fields: Map<String, Value> = serde_json::from_slice(text).ok()?;
        let statements = match other_fields.remove("Statement") {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(statements)) => statements,
            Some(single) => vec![single],
        };
        Some(Policy { statements, other_fields })
    }

    /// Returns the document, or `None` if the bucket should have no policy.
    pub fn text(&self) -> Option<String> {
        if self.statements.is_empty() {
            return None;
        }
        let mut document = self.other_fields.clone();
        document.insert("Statement".into(), json!(self.statements));
        Some(Value::Object(document).to_string())
    }

    pub fn has(&self, statement: Statement) -> bool {
        self.statements.iter().any(|it| statement.is(it))
    }

    /// Returns the user's own policy, without the statements that isthmus has added.
    pub fn restored(&self) -> Policy {
        let mut policy = self.clone();
        policy.statements.retain(|it| !Statement::Fence.is(it) && !Statement::Trial.is(it));
        policy
    }

    /// Returns the user's own policy with one more statement.
    pub fn with(&self, statement: Statement, bucket: &str, region: &str) -> Policy {
        let keys = match statement {
            Statement::Fence => "*".to_owned(),
            Statement::Trial => statement.test_key(),
        };
        let mut policy = self.restored();
        if policy.statements.is_empty() {
            policy.other_fields.insert("Version".into(), json!("2012-10-17"));
        }
        policy.statements.push(json!({
            "Sid": statement.sid(),
            "Effect": "Deny",
            "Principal": "*",
            "Action": ACTIONS,
            "Resource": format!("arn:{}:s3:::{bucket}/{keys}", arn::partition(region)),
            "Condition": {"StringNotLike": {"aws:UserAgent": format!("*{AGENT}")}},
        }));
        policy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(document: &Value) -> Policy {
        Policy::parse(document.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn the_golden_fence_admits_this_replicator_and_is_lifted() {
        let fence = json!({"Sid": "IsthmusStandby", "Effect": "Deny",
            "Condition": {"StringNotLike": {"aws:UserAgent": "*isthmus-replicator"}}});
        let fenced = policy(&json!({"Id": "mine", "Statement": [{"Sid": "Own"}, fence]}));
        assert!(AGENT.ends_with("isthmus-replicator") && fenced.has(Statement::Fence));
        assert_eq!(fenced.restored(), policy(&json!({"Id": "mine", "Statement": {"Sid": "Own"}})));
    }

    #[test]
    fn a_trial_covers_one_reserved_key_and_the_fence_replaces_it() {
        let tried = Policy::default().with(Statement::Trial, "photos", "eu-west-1");
        assert_eq!(tried.statements[0]["Resource"], "arn:aws:s3:::photos/.isthmus/canary/fence-test");
        assert_eq!(tried.restored().text(), None);

        let fenced = tried.with(Statement::Fence, "photos", "cn-north-1");
        assert!(!fenced.has(Statement::Trial));
        assert_eq!(fenced.statements[0]["Resource"], "arn:aws-cn:s3:::photos/*");
    }
}
