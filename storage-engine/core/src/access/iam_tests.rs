//! Compares conditions, public policies and policy warnings with what IAM and S3 document.
use super::condition::Condition;
use super::*;
use serde_json::{Value, json};

fn policy(statements: &Value, owner: Owner<'_>) -> Policy {
    Policy::parse(&json!({"Version": "2012-10-17", "Statement": statements}), owner).expect("a valid policy")
}

fn holds(operator: &str, wanted: &str, values: Option<&[&str]>) -> bool {
    let mut facts = BTreeMap::from([("aws:username".to_owned(), vec!["Ann".to_owned()])]);
    facts.extend(values.map(|values| ("s3:prefix".to_owned(), values.iter().map(|v| (*v).to_owned()).collect())));
    Condition::parse(operator, "s3:prefix", &[wanted.to_owned()], true).expect(operator).holds(&facts)
}

#[test]
fn every_operator_treats_sets_and_absent_keys_as_iam_does() {
    // The operator, whether it is negated, its value, a request value that passes and one that fails.
    let mut operators = vec![("Bool".to_owned(), false, "true", "true", "false")];
    for (positive, negated, wanted, same, other) in [
        ("StringEquals", "StringNotEquals", "a*", "a*", "ab"),
        ("StringEqualsIgnoreCase", "StringNotEqualsIgnoreCase", "a*", "A*", "ab"),
        ("StringLike", "StringNotLike", "a*", "ab", "Ab"),
        ("ArnEquals", "ArnNotEquals", "arn:*", "arn:a", "a"),
        ("ArnLike", "ArnNotLike", "arn:*", "arn:a", "a"),
        ("NumericEquals", "NumericNotEquals", "2", "2.0", "3"),
        ("DateEquals", "DateNotEquals", "1970-01-02", "86400", "86401"),
        ("IpAddress", "NotIpAddress", "10.0.0.0/8", "10.1.2.3", "11.1.2.3"),
    ] {
        operators.extend([(positive.into(), false, wanted, same, other), (negated.into(), true, wanted, other, same)]);
    }
    for kind in ["Numeric", "Date"] {
        for (comparison, passes, fails) in [
            ("LessThan", "1", "2"),
            ("LessThanEquals", "2", "3"),
            ("GreaterThan", "3", "2"),
            ("GreaterThanEquals", "2", "1"),
        ] {
            operators.push((format!("{kind}{comparison}"), false, "2", passes, fails));
        }
    }
    for (operator, is_negated, wanted, passes, fails) in operators {
        for (set, when_absent, when_mixed) in
            [("", is_negated, None), ("ForAllValues:", true, Some(false)), ("ForAnyValue:", false, Some(true))]
        {
            for suffix in ["", "IfExists"] {
                let operator = format!("{set}{operator}{suffix}");
                let when_absent = when_absent || !suffix.is_empty();
                assert_eq!(holds(&operator, wanted, None), when_absent, "{operator} without the key");
                assert_eq!(holds(&operator, wanted, Some(&[])), when_absent, "{operator} with an empty set");
                assert!(holds(&operator, wanted, Some(&[passes])), "{operator} {passes}");
                assert!(!holds(&operator, wanted, Some(&[fails])), "{operator} {fails}");
                if let Some(expected) = when_mixed {
                    assert_eq!(holds(&operator, wanted, Some(&[passes, fails])), expected, "{operator} with both");
                }
            }
        }
    }
    for (wanted, when_absent) in [("true", true), ("false", false)] {
        assert_eq!(holds("Null", wanted, None), when_absent);
        assert_eq!(holds("Null", wanted, Some(&[])), when_absent);
        assert_eq!(holds("Null", wanted, Some(&[""])), !when_absent);
    }
}

#[test]
fn every_string_operator_replaces_variables() {
    for (operator, wanted, value, expected) in [
        ("StringEquals", "${aws:username}/", "Ann/", true),
        ("StringEquals", "${aws:username}/", "ann/", false),
        ("StringLike", "${aws:username}/*", "Ann/x", true),
        ("ArnLike", "arn:${aws:username}", "arn:Ann", true),
        ("StringEqualsIgnoreCase", "Home/${aws:username}", "hOME/aNN", true),
        ("StringEqualsIgnoreCase", "${aws:username}", "${aws:username}", false),
        ("StringEqualsIgnoreCase", "${aws:username}*", "annx", false),
        ("StringEqualsIgnoreCase", "${aws:referer, 'None'}", "NONE", true),
        ("StringNotEqualsIgnoreCase", "${aws:username}", "ANN", false),
        ("StringNotEqualsIgnoreCase", "${aws:referer}", "", true),
        // An unsupported variable has always been accepted by this operator.
        ("StringEqualsIgnoreCase", "${saml:sub}", "${SAML:sub}", true),
    ] {
        assert_eq!(holds(operator, wanted, Some(&[value])), expected, "{operator} {wanted} {value}");
    }
}

#[test]
fn only_fixed_users_and_narrow_networks_make_a_policy_private() {
    for (operator, key, values, is_public) in [
        ("IpAddress", "aws:SourceIp", json!("10.0.0.0/8"), false),
        ("IpAddress", "aws:SourceIp", json!(["2001:db8::/32", "fc00::/7", "192.0.2.1"]), false),
        ("IpAddress", "aws:SourceIp", json!("0.0.0.0/0"), true),
        ("IpAddress", "aws:SourceIp", json!(["10.0.0.0/8", "8.0.0.0/7"]), true),
        ("IpAddress", "aws:SourceIp", json!("2001:db8::/31"), true),
        ("IpAddress", "aws:SourceIp", json!("fc00::/1"), true),
        ("IpAddressIfExists", "aws:SourceIp", json!("10.0.0.0/8"), true),
        ("NotIpAddress", "aws:SourceIp", json!("10.0.0.0/8"), true),
        ("StringLike", "aws:SourceIp", json!("*"), true),
        ("StringEquals", "aws:SourceIp", json!("${aws:SourceIp}"), true),
        ("StringEqualsIgnoreCase", "aws:SourceIp", json!("${aws:SourceIp}"), true),
        ("StringEquals", "aws:username", json!(["ann", "bob"]), false),
        ("ForAnyValue:StringEquals", "aws:username", json!("ann"), false),
        ("ForAllValues:StringEquals", "aws:username", json!("ann"), true),
        ("StringLike", "aws:userid", json!(["ann", "b?b"]), true),
        ("ArnLike", "aws:PrincipalArn", json!("arn:aws:iam:::user/ann"), false),
        ("Null", "aws:username", json!("true"), true),
        ("StringEquals", "aws:Referer", json!("https://example.org"), true),
    ] {
        let statement = json!({"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject",
            "Resource": "arn:aws:s3:::b/*", "Condition": {operator: {key: values}}});
        assert_eq!(policy(&statement, Owner::Bucket("b")).is_public(), is_public, "{statement}");
    }
}

/// A statement with actions and resources separated by spaces, both without their prefixes.
fn statement(effect: &str, actions: &str, resources: &str) -> Value {
    let list = |prefix: &str, text: &str| text.split(' ').map(|item| format!("{prefix}{item}")).collect::<Vec<_>>();
    json!({"Effect": effect, "Action": list("s3:", actions), "Resource": list(BUCKET_ARN, resources)})
}

fn when(mut statement: Value, operator: &str, key: &str) -> Value {
    statement["Condition"] = json!({operator: {key: "x"}});
    statement
}

#[test]
fn likely_mistakes_get_a_warning_and_ordinary_policies_get_none() {
    let allow = |actions, resources| statement("Allow", actions, resources);
    let deny = |actions, resources| statement("Deny", actions, resources);
    let (tag, encryption) = ("s3:ExistingObjectTag/keep", "s3:x-amz-server-side-encryption");
    let cases: Vec<(Vec<Value>, &[&str])> = vec![
        (vec![deny("GetObject DeleteObject", "b/*")], &["add s3:GetObjectVersion", "add s3:DeleteObjectVersion"]),
        (vec![deny("DeleteObject*", "b/*"), allow("GetObject", "b/*")], &[]),
        (vec![deny("DeleteObject", "b/x*"), deny("DeleteObjectVersion", "b/*")], &[]),
        (vec![deny("DeleteObject", "b/*"), deny("DeleteObjectVersion", "b/x*")], &["add s3:DeleteObjectVersion"]),
        (vec![deny("DeleteObject", "b/*"), allow("DeleteObjectVersion", "b/*")], &["add s3:DeleteObjectVersion"]),
        (
            vec![deny("GetObject", "b/*"), when(deny("GetObjectVersion", "b/*"), "StringEquals", "aws:username")],
            &["add s3:GetObjectVersion"],
        ),
        (
            vec![allow("*", "*"), deny("*", "b/*")],
            &["statement 2: the resource \"arn:aws:s3:::b/*\" matches only objects"],
        ),
        (vec![allow("ListBucket GetObject", "b/logs/*")], &["bucket actions (s3:ListBucket)"]),
        (vec![allow("*", "a a/* b/*")], &["add the resource \"arn:aws:s3:::b\""]),
        (vec![allow("*", "b b/* ${aws:username} ${aws:username}/* c*")], &[]),
        (vec![allow("*", "b/*"), allow("ListBucket", "b")], &[]),
        (vec![allow("*", "b/${aws:username}/*")], &[]),
        (vec![deny("PutObject", "b")], &["object actions (s3:PutObject)"]),
        (
            vec![when(deny("DeleteObject DeleteObjectVersion", "b/*"), "StringEquals", tag)],
            &["not available for s3:DeleteObject, s3:DeleteObjectVersion, so the condition is always false"],
        ),
        (vec![when(deny("*", "b b/*"), "StringEquals", tag)], &["s3:DeleteObjectVersion, s3:PutObject"]),
        (vec![when(allow("GetObject", "b/*"), "StringEquals", tag)], &[]),
        (vec![when(deny("Get*", "*"), "StringNotEquals", encryption)], &["always true"]),
        (vec![when(deny("PutObject", "b/*"), "StringNotEquals", encryption)], &[]),
        (vec![when(allow("ListBucket GetObject", "b b/*"), "StringLike", "s3:prefix")], &["for s3:GetObject,"]),
        (vec![when(allow("ListBucket GetObject", "b b/*"), "StringLikeIfExists", "s3:prefix")], &[]),
        (vec![when(deny("PutObject", "b/*"), "StringEquals", "s3:RequestObjectTagKeys")], &["ForAnyValue:"]),
        (vec![when(deny("PutObject", "b/*"), "ForAnyValue:StringEquals", "s3:RequestObjectTagKeys")], &[]),
    ];
    for (statements, expected) in cases {
        let statements = Value::from(statements);
        let warnings = policy(&statements, Owner::Users).warnings();
        assert_eq!(warnings.len(), expected.len(), "{statements}: {warnings:#?}");
        assert!(warnings.iter().zip(expected).all(|(text, part)| text.contains(part)), "{statements}: {warnings:#?}");
    }
    let without_version = user_policy_warnings(&json!({"Statement": allow("GetObject", "b/${aws:username}/*")}));
    assert!(without_version[0].contains("\"${aws:username}\" is compared as plain text"), "{without_version:?}");
}

#[test]
fn warnings_are_bounded_and_hold_no_control_characters() {
    let mut one = statement("Deny", "GetObject ListBucket", "b\u{1b}/*");
    one["Sid"] = "\u{1b}[2J\n".into();
    let warnings = policy(&vec![one; 100].into(), Owner::Users).warnings();
    assert_eq!(warnings.len(), 20);
    assert!(!warnings.concat().contains(char::is_control), "{warnings:?}");
}
