//! Conditions of policy statements. Pure.
//!
//! Only what is known of each request can be asked for; a policy that asks for more is refused when it is set.
//!
//! Source: IAM User Guide, "IAM JSON policy elements: Condition operators"; Service Authorization Reference, "Condition
//! keys for Amazon S3".
use super::Facts;
use super::pattern::Pattern;
use ipnet::IpNet;
use jiff::Timestamp;
use std::net::IpAddr;

/// What a condition may ask for, in lower case. `s3/access.rs` knows each of them.
pub const KNOWN: [&str; 33] = [
    "aws:currenttime",
    "aws:epochtime",
    "aws:principalarn",
    "aws:principaltype",
    "aws:referer",
    "aws:securetransport",
    "aws:sourceip",
    "aws:useragent",
    "aws:userid",
    "aws:username",
    "s3:authtype",
    "s3:delimiter",
    "s3:max-keys",
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-retain-until-date",
    "s3:prefix",
    "s3:requestobjecttagkeys",
    "s3:signatureversion",
    "s3:versionid",
    "s3:x-amz-acl",
    "s3:x-amz-copy-source",
    "s3:x-amz-grant-full-control",
    "s3:x-amz-grant-read",
    "s3:x-amz-grant-read-acp",
    "s3:x-amz-grant-write",
    "s3:x-amz-grant-write-acp",
    "s3:x-amz-metadata-directive",
    "s3:x-amz-server-side-encryption",
    "s3:x-amz-server-side-encryption-aws-kms-key-id",
    "s3:x-amz-server-side-encryption-customer-algorithm",
    "s3:x-amz-storage-class",
];
/// Before the key of a tag that the object of a request has, and of one that a request gives an object.
pub const EXISTING_TAG: &str = "s3:existingobjecttag/";
pub const REQUESTED_TAG: &str = "s3:requestobjecttag/";

/// Whether conditions may ask for this. `name` is in lower case.
pub fn is_known(name: &str) -> bool {
    let is_of_tag = |prefix: &str| name.strip_prefix(prefix).is_some_and(|key| !key.is_empty());
    KNOWN.contains(&name) || is_of_tag(EXISTING_TAG) || is_of_tag(REQUESTED_TAG)
}

/// How a value is compared.
#[derive(Clone, Debug, PartialEq)]
enum Test {
    Text(Pattern),
    TextAnyCase(String),
    Number(Comparison, f64),
    Date(Comparison, Timestamp),
    Bool(bool),
    Address(IpNet),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Comparison {
    Equal,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// Which of the values of a request have to meet a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantifier {
    /// Its only one.
    Only,
    Every,
    Some,
}

/// One line of a `Condition`.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    name: String,
    /// `Null`: whether the request must not say it.
    is_absent: Option<bool>,
    /// One of them has to hold or, with `is_negated`, none.
    tests: Vec<Test>,
    is_negated: bool,
    /// It holds where the request does not say it.
    if_exists: bool,
    quantifier: Quantifier,
}

impl Condition {
    /// Reads one line: `operator` with the `values` for `name`.
    ///
    /// # Errors
    /// A sentence about what cannot be carried out.
    pub fn parse(operator: &str, name: &str, values: &[String], has_variables: bool) -> Result<Condition, String> {
        let name = name.to_ascii_lowercase();
        if !is_known(&name) {
            return Err(format!("the condition key {name} is not known here"));
        }
        let (quantifier, plain) = match operator.split_once(':') {
            None => (Quantifier::Only, operator),
            Some(("ForAllValues", plain)) => (Quantifier::Every, plain),
            Some(("ForAnyValue", plain)) => (Quantifier::Some, plain),
            Some(_) => return Err(unknown(operator)),
        };
        if plain == "Null" {
            let [value] = values else { return Err("Null takes one value".into()) };
            let is_absent = Some(boolean(value)?);
            let (tests, is_negated, if_exists) = (Vec::new(), false, false);
            return Ok(Condition { name, is_absent, tests, is_negated, if_exists, quantifier });
        }
        let (plain, if_exists) = match plain.strip_suffix("IfExists") {
            Some(plain) => (plain, true),
            None => (plain, false),
        };
        let (kind, is_negated) = positive(plain);
        let tests = values.iter().map(|value| test(&kind, value, has_variables).ok_or_else(|| unknown(operator))?);
        let tests = tests.collect::<Result<_, String>>()?;
        Ok(Condition { name, is_absent: None, tests, is_negated, if_exists, quantifier })
    }

    /// Whether it asks for a tag that the object has.
    pub fn reads_tags(&self) -> bool {
        self.name.starts_with(EXISTING_TAG)
    }

    /// Whether it lets in only senders or addresses that it names.
    pub fn names_senders(&self) -> bool {
        let is_named =
            matches!(self.name.as_str(), "aws:sourceip" | "aws:principalarn" | "aws:userid" | "aws:username");
        is_named && !self.is_negated && !self.if_exists && self.is_absent.is_none()
    }

    /// Whether a request meets it.
    pub fn holds(&self, facts: &dyn Facts) -> bool {
        let found = facts.all(&self.name);
        if let Some(is_absent) = self.is_absent {
            return found.is_none() == is_absent;
        }
        let Some(values) = found else {
            // What is not said differs from everything.
            return self.if_exists || self.is_negated || self.quantifier == Quantifier::Every;
        };
        let is_met = |value: &String| self.tests.iter().any(|test| test.holds(value, facts)) != self.is_negated;
        match self.quantifier {
            Quantifier::Some => values.iter().any(is_met),
            Quantifier::Only | Quantifier::Every => values.iter().all(is_met),
        }
    }
}

fn unknown(operator: &str) -> String {
    format!("the condition operator {operator} is not known here")
}

/// The operator of which this one is the opposite, and whether it is one.
fn positive(operator: &str) -> (String, bool) {
    let plain = operator.replacen("Not", "", 1);
    let is_negated = plain != operator;
    (plain, is_negated)
}

/// `None`: there is no such operator.
fn test(kind: &str, value: &str, has_variables: bool) -> Option<Result<Test, String>> {
    let comparison = |of: &str| match kind.strip_prefix(of)? {
        "Equals" => Some(Comparison::Equal),
        "LessThan" => Some(Comparison::Less),
        "LessThanEquals" => Some(Comparison::LessOrEqual),
        "GreaterThan" => Some(Comparison::Greater),
        "GreaterThanEquals" => Some(Comparison::GreaterOrEqual),
        _ => None,
    };
    if let Some(comparison) = comparison("Numeric") {
        let number = value.parse::<f64>().ok().filter(|number| number.is_finite());
        return Some(number.map(|n| Test::Number(comparison, n)).ok_or_else(|| format!("{value:?} is no number")));
    }
    if let Some(comparison) = comparison("Date") {
        return Some(date(value).map(|d| Test::Date(comparison, d)).ok_or_else(|| format!("{value:?} is no date")));
    }
    Some(match kind {
        "StringEquals" if !has_variables || !value.contains("${") => Ok(Test::Text(Pattern::exact(value))),
        "StringEquals" => Pattern::parse(&literal(value), true).map(Test::Text),
        "StringEqualsIgnoreCase" => Ok(Test::TextAnyCase(value.to_lowercase())),
        "StringLike" | "ArnLike" | "ArnEquals" => Pattern::parse(value, has_variables).map(Test::Text),
        "Bool" => boolean(value).map(Test::Bool),
        "IpAddress" => {
            let network = value.parse().or_else(|_| value.parse::<IpAddr>().map(IpNet::from));
            network.map(Test::Address).map_err(|_| format!("{value:?} is no address or network"))
        }
        _ => return None,
    })
}

/// The text with its wildcards written as themselves; variables stay.
fn literal(value: &str) -> String {
    let mut out = String::new();
    let mut is_variable = false;
    for c in value.chars() {
        is_variable = (is_variable || out.ends_with('$') && c == '{') && c != '}';
        match c {
            '*' | '?' if !is_variable => out.extend(["${", if c == '*' { "*" } else { "?" }, "}"]),
            _ => out.push(c),
        }
    }
    out
}

fn boolean(value: &str) -> Result<bool, String> {
    value.to_ascii_lowercase().parse().map_err(|_| format!("{value:?} is neither true nor false"))
}

/// A date as ISO 8601 or as seconds since 1970.
fn date(value: &str) -> Option<Timestamp> {
    let seconds = value.parse::<i64>().ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    seconds.or_else(|| value.parse().ok()).or_else(|| format!("{value}T00:00:00Z").parse().ok())
}

impl Test {
    fn holds(&self, value: &str, facts: &dyn Facts) -> bool {
        match self {
            Test::Text(pattern) => pattern.matches(value, facts),
            Test::TextAnyCase(wanted) => value.to_lowercase() == *wanted,
            Test::Number(comparison, wanted) => {
                value.parse::<f64>().is_ok_and(|value| comparison.holds(value.partial_cmp(wanted)))
            }
            Test::Date(comparison, wanted) => date(value).is_some_and(|at| comparison.holds(Some(at.cmp(wanted)))),
            Test::Bool(wanted) => boolean(value).is_ok_and(|value| value == *wanted),
            Test::Address(network) => value.parse::<IpAddr>().is_ok_and(|address| network.contains(&address)),
        }
    }
}

impl Comparison {
    fn holds(self, ordering: Option<std::cmp::Ordering>) -> bool {
        let Some(ordering) = ordering else { return false };
        match self {
            Comparison::Equal => ordering.is_eq(),
            Comparison::Less => ordering.is_lt(),
            Comparison::LessOrEqual => ordering.is_le(),
            Comparison::Greater => ordering.is_gt(),
            Comparison::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn each_operator_compares_as_iam_documents_it() {
        let facts = BTreeMap::from([
            ("aws:sourceip".to_owned(), vec!["10.1.2.3".to_owned()]),
            ("aws:username".to_owned(), vec!["ann".to_owned()]),
            ("aws:securetransport".to_owned(), vec!["false".to_owned()]),
            ("aws:currenttime".to_owned(), vec!["2026-06-01T12:00:00Z".to_owned()]),
            ("s3:max-keys".to_owned(), vec!["10".to_owned()]),
            ("s3:prefix".to_owned(), vec!["home/ann/*".to_owned()]),
            ("s3:versionid".to_owned(), vec!["one".to_owned(), "two".to_owned()]),
            ("s3:existingobjecttag/team".to_owned(), vec!["Red".to_owned()]),
        ]);
        for (operator, name, values, is_met) in [
            ("IpAddress", "aws:SourceIp", &["192.168.0.0/16", "10.0.0.0/8"][..], true),
            ("NotIpAddress", "aws:SourceIp", &["192.168.0.0/16", "10.0.0.0/8"], false),
            ("IpAddress", "aws:SourceIp", &["10.1.2.3"], true),
            ("Bool", "aws:SecureTransport", &["false"], true),
            ("DateGreaterThan", "aws:CurrentTime", &["2026-01-01"], true),
            ("DateLessThanEquals", "aws:CurrentTime", &["1780315200"], true),
            ("NumericLessThanEquals", "s3:max-keys", &["10"], true),
            ("NumericNotEquals", "s3:max-keys", &["10"], false),
            ("StringEquals", "s3:prefix", &["home/${aws:username}/*"], true),
            ("StringEquals", "s3:prefix", &["home/*"], false),
            ("StringLike", "s3:prefix", &["home/*"], true),
            ("StringNotLike", "s3:prefix", &["home/*"], false),
            ("StringEqualsIgnoreCase", "aws:username", &["ANN"], true),
            ("StringNotEquals", "s3:delimiter", &["/"], true),
            ("StringEquals", "s3:delimiter", &["/"], false),
            ("StringEqualsIfExists", "s3:delimiter", &["/"], true),
            ("Null", "s3:delimiter", &["true"], true),
            ("StringEquals", "s3:ExistingObjectTag/Team", &["Red"], true),
            ("StringEquals", "s3:ExistingObjectTag/other", &["Red"], false),
            ("Null", "s3:prefix", &["true"], false),
            ("ForAllValues:StringEquals", "s3:VersionId", &["one", "two", "x"], true),
            ("ForAllValues:StringEquals", "s3:VersionId", &["one"], false),
            ("ForAnyValue:StringEquals", "s3:VersionId", &["one"], true),
        ] {
            let values: Vec<String> = values.iter().map(|value| (*value).to_owned()).collect();
            let condition = Condition::parse(operator, name, &values, true).expect(operator);
            assert_eq!(condition.holds(&facts), is_met, "{operator} {name} {values:?}");
        }
    }

    #[test]
    fn what_cannot_be_carried_out_is_refused_by_name() {
        for (operator, name, value, said) in [
            ("StringEquals", "s3:ExistingObjectTag/", "b", "s3:existingobjecttag/"),
            ("StringEquals", "s3:prefix", "${s3:ExistingObjectTag/a}", "s3:existingobjecttag/a"),
            ("StringMatches", "aws:username", "b", "StringMatches"),
            ("Never:StringEquals", "aws:username", "b", "Never"),
            ("IpAddress", "aws:SourceIp", "10.0.0.0/33", "10.0.0.0/33"),
            ("NumericEquals", "s3:max-keys", "many", "many"),
            ("DateEquals", "aws:CurrentTime", "today", "today"),
            ("Bool", "aws:SecureTransport", "yes", "yes"),
        ] {
            let refused = Condition::parse(operator, name, &[value.to_owned()], true).expect_err(operator);
            assert!(refused.contains(said), "{refused}");
        }
    }
}
