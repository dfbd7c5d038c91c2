//! Parses and evaluates the conditions of policy statements. Pure.
//!
//! A policy with an unsupported condition key or operator is refused when it is set.
//!
//! Source: IAM User Guide, "IAM JSON policy elements: Condition operators" and "Creating a condition with multiple keys or
//! values"; Service Authorization Reference, "Condition keys for Amazon S3".
use super::Facts;
use super::pattern::Pattern;
use anyhow::{anyhow, bail, ensure};
use ipnet::IpNet;
use jiff::Timestamp;
use std::net::IpAddr;

/// The supported condition keys, in lower case. `s3/src/security/access/facts.rs` supplies their values.
pub const KNOWN: [&str; 35] = [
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
    "isthmus:taggingrequest",
    "s3:authtype",
    "s3:delimiter",
    "s3:max-keys",
    "s3:object-lock-legal-hold",
    "s3:object-lock-mode",
    "s3:object-lock-remaining-retention-days",
    "s3:object-lock-retain-until-date",
    "s3:prefix",
    "s3:requestobjecttagkeys",
    "s3:signatureage",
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
/// The prefix of the condition keys for an object's existing tags. The tag key follows it.
pub const EXISTING_TAG: &str = "s3:existingobjecttag/";
pub const REQUESTED_TAG: &str = "s3:requestobjecttag/";
/// The condition key for the bucket of an admin request that concerns no other. S3 requests do not have it.
pub const ADMIN_BUCKET: &str = "isthmus:bucket";

/// The prefix of the condition keys for the claims of a web identity token.
pub const CLAIM: &str = "jwt:";
/// The standard OpenID Connect claims that policies can read, as in MinIO.
const CLAIMS: [&str; 22] = [
    "address",
    "aud",
    "birthdate",
    "client_id",
    "email",
    "family_name",
    "gender",
    "given_name",
    "groups",
    "iss",
    "jti",
    "middle_name",
    "name",
    "nickname",
    "phone_number",
    "picture",
    "preferred_username",
    "profile",
    "scope",
    "sub",
    "upn",
    "website",
];
/// MinIO's keys for LDAP users. Policies may name them, but no request has them.
pub const OF_LDAP: [&str; 3] = ["ldap:groups", "ldap:user", "ldap:username"];
const KMS_KEY: &str = "s3:x-amz-server-side-encryption-aws-kms-key-id";

/// Whether `name`, given in lower case, is a supported policy variable.
pub fn is_variable(name: &str) -> bool {
    KNOWN.contains(&name)
        || OF_LDAP.contains(&name)
        || name.strip_prefix(CLAIM).is_some_and(|claim| CLAIMS.contains(&claim))
}

/// Whether `name`, given in lower case, is a supported condition key.
pub fn is_known(name: &str) -> bool {
    let is_of_tag = |prefix: &str| name.strip_prefix(prefix).is_some_and(|key| !key.is_empty());
    is_variable(name) || name == ADMIN_BUCKET || is_of_tag(EXISTING_TAG) || is_of_tag(REQUESTED_TAG)
}

/// The shortest prefixes of networks that do not make a policy public, as in S3.
const NARROW_IPV4_BITS: u8 = 8;
const NARROW_IPV6_BITS: u8 = 32;

/// One value of a policy condition, with the way in which a request's value is compared with it.
#[derive(Clone, Debug, PartialEq)]
enum Test {
    Text(Pattern),
    TextAnyCase(Pattern),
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

/// The set operator of a condition: how many of a request's values for the key must meet the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Quantifier {
    /// The condition has no set operator, and expects a single value.
    Only,
    Every,
    Some,
}

/// One test in a statement's `Condition` element: an operator, a condition key and its values.
#[derive(Clone, Debug, PartialEq)]
pub struct Condition {
    name: String,
    /// For the `Null` operator, whether the request must lack the condition key. `None` for other operators.
    is_absent: Option<bool>,
    /// A request's value must pass one of these tests or, if `is_negated` is set, none of them.
    tests: Vec<Test>,
    is_negated: bool,
    /// Whether the operator ends in `IfExists`, so that a request without the key meets the condition.
    if_exists: bool,
    quantifier: Quantifier,
}

impl Condition {
    /// Parses one condition, which applies `operator` to the condition key `name` and its `values`.
    ///
    /// # Errors
    /// A message that names the unsupported or invalid operator, key or value.
    pub fn parse(operator: &str, name: &str, values: &[String], has_variables: bool) -> anyhow::Result<Condition> {
        let name = name.to_ascii_lowercase();
        ensure!(is_known(&name), "unsupported condition key {name:?}");
        let (quantifier, plain) = match operator.split_once(':') {
            None => (Quantifier::Only, operator),
            Some(("ForAllValues", plain)) => (Quantifier::Every, plain),
            Some(("ForAnyValue", plain)) => (Quantifier::Some, plain),
            Some(_) => return Err(unknown_operator(operator)),
        };
        if plain == "Null" {
            let [value] = values else { bail!("the Null operator takes exactly one value") };
            let is_absent = Some(parse_boolean(value)?);
            let (tests, is_negated, if_exists) = (Vec::new(), false, false);
            return Ok(Condition { name, is_absent, tests, is_negated, if_exists, quantifier });
        }
        let (plain, if_exists) = match plain.strip_suffix("IfExists") {
            Some(plain) => (plain, true),
            None => (plain, false),
        };
        let (kind, is_negated) = split_negation(plain);
        // MinIO's clients may write a key's name as an ARN. Requests are evaluated with the bare name.
        let prefix = if name == KMS_KEY { "arn:aws:kms:" } else { "" };
        let values = values.iter().map(|value| value.strip_prefix(prefix).unwrap_or(value));
        let tests =
            values.map(|value| parse_test(&kind, value, has_variables).ok_or_else(|| unknown_operator(operator))?);
        let tests = tests.collect::<anyhow::Result<_>>()?;
        Ok(Condition { name, is_absent: None, tests, is_negated, if_exists, quantifier })
    }

    /// Whether the condition tests an existing tag of the object.
    pub fn reads_tags(&self) -> bool {
        self.name.starts_with(EXISTING_TAG)
    }

    /// The condition key, in lower case.
    pub fn key(&self) -> &str {
        &self.name
    }

    /// Returns the condition key and the variables in the condition's values.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.patterns().flat_map(Pattern::variables).chain([self.key()])
    }

    /// Returns the strings that the condition accepts for a condition key.
    pub(super) fn accepted(&self, key: &'static str) -> impl Iterator<Item = &Pattern> {
        self.patterns().filter(move |_| self.name == key && !self.is_negated)
    }

    fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.tests.iter().filter_map(|test| match test {
            Test::Text(pattern) | Test::TextAnyCase(pattern) => Some(pattern),
            _ => None,
        })
    }

    /// Whether the operator begins with `ForAllValues` or `ForAnyValue`.
    pub fn has_set_operator(&self) -> bool {
        self.quantifier != Quantifier::Only
    }

    /// Whether the operator is `Null`, which tests only the presence of the key.
    pub fn is_null_check(&self) -> bool {
        self.is_absent.is_some()
    }

    /// Whether the operator ends in `IfExists` or begins with `ForAllValues`. Such operators accept requests that lack the
    /// key.
    pub fn is_optional(&self) -> bool {
        self.if_exists || self.quantifier == Quantifier::Every
    }

    /// Returns the first `${...}` in the condition's values that is compared as plain text, not replaced as a policy
    /// variable.
    pub fn literal_variable(&self) -> Option<&str> {
        self.patterns().find_map(Pattern::literal_variable)
    }

    /// Whether only a fixed set of users or networks can meet the condition, so that its statement is not public.
    ///
    /// Source: Amazon S3 User Guide, "The meaning of 'public'".
    pub fn names_senders(&self) -> bool {
        let is_identity =
            matches!(self.name.as_str(), "aws:sourceip" | "aws:principalarn" | "aws:userid" | "aws:username");
        is_identity
            && !self.is_negated
            && !self.is_optional()
            && !self.is_null_check()
            && self.tests.iter().all(Test::is_narrow)
    }

    /// Whether a request meets the condition.
    pub fn holds(&self, facts: &dyn Facts) -> bool {
        let Some(values) = facts.all(&self.name).filter(|values| !values.is_empty()) else {
            return self.holds_without_key();
        };
        if let Some(is_absent) = self.is_absent {
            return !is_absent;
        }
        let is_met = |value: &String| self.tests.iter().any(|test| test.holds(value, facts)) != self.is_negated;
        match self.quantifier {
            Quantifier::Some => values.iter().any(is_met),
            Quantifier::Only | Quantifier::Every => values.iter().all(is_met),
        }
    }

    /// Whether a request that lacks the key meets the condition.
    pub fn holds_without_key(&self) -> bool {
        match self.quantifier {
            _ if self.if_exists => true,
            Quantifier::Every => true,
            Quantifier::Some => false,
            // An absent key equals no value, so the negated operators hold.
            Quantifier::Only => self.is_absent.unwrap_or(self.is_negated),
        }
    }
}

fn unknown_operator(operator: &str) -> anyhow::Error {
    anyhow!("unsupported condition operator {operator:?}")
}

/// Returns a condition operator without its `Not`, and whether it had one.
fn split_negation(operator: &str) -> (String, bool) {
    let plain = operator.replacen("Not", "", 1);
    let is_negated = plain != operator;
    (plain, is_negated)
}

/// Parses one value of a condition whose operator is `kind`. Returns `None` if the operator is unknown.
fn parse_test(kind: &str, value: &str, has_variables: bool) -> Option<anyhow::Result<Test>> {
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
        return Some(number.map(|n| Test::Number(comparison, n)).ok_or_else(|| anyhow!("{value:?} is not a number")));
    }
    if let Some(comparison) = comparison("Date") {
        let date = parse_date(value).ok_or_else(|| anyhow!("{value:?} is not an ISO 8601 date or a Unix time"));
        return Some(date.map(|date| Test::Date(comparison, date)));
    }
    Some(match kind {
        "StringEquals" if !has_variables || !value.contains("${") => Ok(Test::Text(Pattern::exact(value))),
        "StringEquals" => Pattern::parse(&escape_wildcards(value), true).map(Test::Text),
        "StringEqualsIgnoreCase" => {
            // Stored policies may have an unsupported variable here, and must still load. It stays text and gets a warning.
            let pattern = has_variables.then(|| Pattern::parse(&escape_wildcards(value), true).ok()).flatten();
            Ok(Test::TextAnyCase(pattern.unwrap_or_else(|| Pattern::exact(value))))
        }
        "StringLike" | "ArnLike" | "ArnEquals" => Pattern::parse(value, has_variables).map(Test::Text),
        "Bool" => parse_boolean(value).map(Test::Bool),
        "IpAddress" => {
            let network = value.parse().or_else(|_| value.parse::<IpAddr>().map(IpNet::from));
            network.map(Test::Address).map_err(|_| anyhow!("{value:?} is not an IP address or a CIDR range"))
        }
        _ => return None,
    })
}

/// Escapes the wildcards `*` and `?` so that they match only themselves. Policy variables are left unchanged.
fn escape_wildcards(value: &str) -> String {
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

fn parse_boolean(value: &str) -> anyhow::Result<bool> {
    value.to_ascii_lowercase().parse().map_err(|_| anyhow!("{value:?} is neither true nor false"))
}

/// Parses a date in ISO 8601 or in Unix seconds.
fn parse_date(value: &str) -> Option<Timestamp> {
    let seconds = value.parse::<i64>().ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
    seconds.or_else(|| value.parse().ok()).or_else(|| format!("{value}T00:00:00Z").parse().ok())
}

impl Test {
    /// Whether the test accepts only one fixed value, or a network that S3 does not consider public.
    fn is_narrow(&self) -> bool {
        match self {
            Test::Text(pattern) | Test::TextAnyCase(pattern) => pattern.is_fixed(),
            Test::Address(IpNet::V4(network)) => network.prefix_len() >= NARROW_IPV4_BITS,
            Test::Address(IpNet::V6(network)) => {
                network.prefix_len() >= NARROW_IPV6_BITS
                    || network.network().is_unique_local() && network.broadcast().is_unique_local()
            }
            Test::Number(..) | Test::Date(..) | Test::Bool(_) => false,
        }
    }

    fn holds(&self, value: &str, facts: &dyn Facts) -> bool {
        match self {
            Test::Text(pattern) => pattern.matches(value, facts),
            Test::TextAnyCase(pattern) => pattern.matches_ignoring_case(value, facts),
            Test::Number(comparison, wanted) => {
                value.parse::<f64>().is_ok_and(|value| comparison.holds(value.partial_cmp(wanted)))
            }
            Test::Date(comparison, wanted) => {
                parse_date(value).is_some_and(|at| comparison.holds(Some(at.cmp(wanted))))
            }
            Test::Bool(wanted) => parse_boolean(value).is_ok_and(|value| value == *wanted),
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
            let refused = Condition::parse(operator, name, &[value.to_owned()], true).expect_err(operator).to_string();
            assert!(refused.contains(said), "{refused}");
        }
    }
}
