//! Decisions over whole policies.
use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

fn policy(statements: Value, owner: Owner<'_>) -> Result<Policy, String> {
    Policy::parse(&json!({"Version": "2012-10-17", "Statement": statements}), owner)
}

fn user(name: &str, statements: Value) -> User {
    let policy = policy(statements, Owner::Users).expect("a policy of users");
    User {
        name: name.into(),
        policies: vec![NamedPolicy { name: format!("of-{name}"), policy }.into()],
        ..User::default()
    }
}

fn said(user: Option<&User>, action: &str, at: &str, of_bucket: Option<&Policy>) -> String {
    let facts = BTreeMap::from([("aws:username".to_owned(), user.map(|user| user.name.clone()).into_iter().collect())]);
    let request = AccessRequest { user, action, resource: format!("{BUCKET_ARN}{at}"), facts: &facts };
    decide(&request, AccessSettings { policy: of_bucket, ..AccessSettings::default() }).to_string()
}

#[test]
fn a_deny_wins_and_what_nobody_allows_is_denied() {
    let ann = user(
        "ann",
        json!([
            {"Effect": "Allow", "Action": ["s3:GetObject", "s3:PutObject"], "Resource": "arn:aws:s3:::logs/${aws:username}/*"},
            {"Sid": "KeepOld", "Effect": "Deny", "Action": "s3:Put*", "Resource": "arn:aws:s3:::logs/*/old"},
        ]),
    );
    let on_logs = policy(
        json!([
            {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::logs/public/*"},
            {"Sid": "NoBob", "Effect": "Deny", "Principal": {"AWS": "arn:aws:iam:::user/bob"}, "NotAction": "s3:ListBucket",
             "Resource": ["arn:aws:s3:::logs", "arn:aws:s3:::logs/*"]},
        ]),
        Owner::Bucket("logs"),
    );
    let on_logs = on_logs.unwrap();
    let root = User { name: "root".into(), is_unrestricted: true, ..User::default() };
    let bob = User { name: "bob".into(), is_unrestricted: true, ..User::default() };
    for (user, action, at, verdict) in [
        (Some(&ann), "s3:GetObject", "logs/ann/x", "allowed by statement 1 of of-ann"),
        (Some(&ann), "s3:GetObject", "logs/bob/x", "denied: no statement of any policy allows it"),
        (Some(&ann), "s3:GetObject", "logs/public/x", "allowed by statement 1 of the policy of the bucket"),
        (Some(&ann), "s3:PutObject", "logs/ann/old", "denied by KeepOld of of-ann"),
        (Some(&ann), "s3:ListBucket", "logs", "denied: no statement of any policy allows it"),
        (None, "s3:GetObject", "logs/public/x", "allowed by statement 1 of the policy of the bucket"),
        (None, "s3:GetObject", "logs/ann/x", "denied: no statement of any policy allows it"),
        (Some(&root), "s3:DeleteBucket", "logs", "allowed: a user without policies is an administrator"),
        (Some(&root), action::BYPASS, "logs/x", "denied: no statement of any policy allows it"),
        (Some(&bob), "s3:GetObject", "logs/public/x", "denied by NoBob of the policy of the bucket"),
        (Some(&bob), "s3:ListBucket", "logs", "allowed: a user without policies is an administrator"),
        (Some(&bob), "s3:DeleteBucketPolicy", "logs", "allowed: a user without policies is an administrator"),
    ] {
        let name = user.map_or("nobody", |user| &user.name);
        assert_eq!(said(user, action, at, Some(&on_logs)), verdict, "{name} {action} {at}");
    }
    assert!(on_logs.is_public());
}

/// Beside policies: who owns bucket or object may use it, and their lists grant it to others where they count.
#[test]
fn owners_and_lists_open_what_no_policy_closes() {
    let named = |name: &str| User { name: name.into(), ..User::default() };
    let (ann, bob, eve) = (named("ann"), named("bob"), named("eve"));
    let deny = json!({"Sid": "NoEve", "Effect": "Deny", "Principal": {"AWS": "arn:aws:iam:::user/eve"},
        "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/*"});
    let policy = policy(deny, Owner::Bucket("b")).unwrap();
    let (open, private) = (Acl::canned("public-read").unwrap(), Acl::canned("private").unwrap());
    let of_bob = Acl { owner: Some("bob".into()), ..open.clone() };
    let hidden = Acl { owner: Some("bob".into()), ..private.clone() };
    let said = |user: Option<&User>, action: &str, lists: Option<(&Acl, Option<&Acl>, bool)>| {
        let lists = lists.map(|(of_bucket, of_object, ignore_public)| Lists { of_bucket, of_object, ignore_public });
        let terms = AccessSettings { policy: Some(&policy), foreign: &[], owner: Some("ann"), lists };
        let request = AccessRequest { user, action, resource: format!("{BUCKET_ARN}b/x"), facts: &BTreeMap::new() };
        decide(&request, terms).to_string()
    };
    let counted = |object| Some((&private, Some(object), false));
    for (user, action, lists, verdict) in [
        (Some(&ann), "s3:DeleteBucket", None, "allowed: the bucket belongs to the user"),
        (Some(&ann), "s3:GetObject", None, "allowed: the bucket belongs to the user"),
        (Some(&ann), action::BYPASS, None, "denied: no statement of any policy allows it"),
        (Some(&bob), "s3:GetObject", None, "denied: no statement of any policy allows it"),
        (
            Some(&ann),
            "s3:GetObject",
            counted(&hidden),
            "denied: no statement of any policy allows it, and no ACL grants it",
        ),
        (Some(&ann), "s3:DeleteObject", counted(&hidden), "allowed: the bucket belongs to the user"),
        (Some(&bob), "s3:PutObjectTagging", counted(&hidden), "allowed: the object belongs to the user"),
        (
            Some(&bob),
            "s3:PutObject",
            counted(&hidden),
            "denied: no statement of any policy allows it, and no ACL grants it",
        ),
        (None, "s3:GetObject", counted(&of_bob), "allowed by READ of the ACL of the object"),
        (
            None,
            "s3:GetObject",
            Some((&open, None, false)),
            "denied: no statement of any policy allows it, and no ACL grants it",
        ),
        (None, "s3:ListBucket", Some((&open, None, false)), "allowed by READ of the ACL of the bucket"),
        (
            None,
            "s3:ListBucket",
            Some((&open, None, true)),
            "denied: only the ACL of the bucket allows it to the public, which IgnorePublicAcls of the bucket ignores",
        ),
        (Some(&eve), "s3:GetObject", counted(&of_bob), "denied by NoEve of the policy of the bucket"),
    ] {
        assert_eq!(said(user, action, lists), verdict, "{:?} {action}", user.map(|user| &user.name));
    }
}

#[test]
fn a_policy_that_cannot_be_carried_out_in_full_is_refused() {
    let of_users = |statement| policy(statement, Owner::Users).expect_err("it is refused");
    let on_logs = |statement| policy(statement, Owner::Bucket("logs")).expect_err("it is refused");
    let allow = |more: Value| {
        let mut all = json!({"Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::logs/*"});
        all.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        all
    };
    for (refused, word) in [
        (of_users(allow(json!({"Action": "s3:GetObjekt"}))), "s3:GetObjekt"),
        (of_users(allow(json!({"Resource": "logs/*"}))), "arn:aws:s3:::"),
        (of_users(allow(json!({"Principal": {"AWS": "arn:aws:iam:::user/ann"}}))), "must not have a Principal"),
        (of_users(allow(json!({"NotAction": "s3:PutObject"}))), "not have both"),
        (of_users(allow(json!({"Condition": {"StringEquals": {"aws:ResourceTag/a": "b"}}}))), "aws:resourcetag"),
        (of_users(allow(json!({"Conditions": {}}))), "Conditions"),
        (of_users(json!([])), "Statement"),
        (on_logs(allow(json!({}))), "Principal"),
        (on_logs(allow(json!({"Principal": {"AWS": "arn:aws:iam::123456789012:user/ann"}}))), "not the ARN of a user"),
        (on_logs(allow(json!({"Principal": "*", "Resource": "arn:aws:s3:::logs2/*"}))), "outside this bucket"),
    ] {
        assert!(refused.contains(word), "{refused}");
    }
}

#[test]
fn the_dialect_of_minio_is_accepted_and_parts_without_effect_get_a_warning() {
    let allow = |action: &str, resource: &str| json!({"Effect": "Allow", "Action": action, "Resource": resource});
    for (statement, reads_object, reads_metrics, warning) in [
        (json!({"Effect": "Allow", "Action": "admin:*"}), false, true, None),
        (allow("admin:ServerUpdate", "*"), false, false, Some("admin:ServerUpdate")),
        (allow("admin:Prometheus", "arn:aws:s3:::other"), false, true, Some("whole site")),
        (allow("admin:*", "arn:aws:s3:::*"), false, true, None),
        (
            json!({"Effect": "Allow", "Action": "admin:*", "NotResource": "arn:aws:s3:::b"}),
            false,
            true,
            Some("whole site"),
        ),
        (allow("kms:*", "arn:minio:kms:::key"), false, false, Some("kms:*")),
        (allow("s3:Describe*", "*"), false, false, Some("s3:Describe*")),
        (allow("s3:ListenBucketNotification", "*"), false, false, Some("s3:ListBucket")),
        (allow("s3:*", "*"), true, false, None),
        (allow("*", "*"), true, true, None),
        (allow("*", "arn:aws:s3:::b*"), true, false, None),
        (allow("s3:GetObject", "arn:aws:s3:::b/${jwt:preferred_username}"), true, false, None),
        (allow("s3:GetObject", "arn:aws:s3:::b/${jwt:email}*"), false, false, None),
        (allow("s3:GetObject", "arn:aws:s3:::b/${ldap:username}*"), false, false, Some("LDAP")),
        (json!({"Effect": "Allow", "NotAction": "admin:*", "Resource": "*"}), true, false, None),
        (json!({"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "*"}), true, false, None),
    ] {
        let parsed = policy(statement.clone(), Owner::Users).unwrap();
        let facts = BTreeMap::from([("jwt:preferred_username".to_owned(), vec!["ann".to_owned()])]);
        let applies =
            |action, resource| parsed.about(&AccessRequest { user: None, action, resource, facts: &facts }).count() > 0;
        assert_eq!(applies("s3:GetObject", resource("b", Some("ann"))), reads_object, "{statement}");
        assert_eq!(applies(action::READ_METRICS, resource("", None)), reads_metrics, "{statement}");
        let warnings = parsed.warnings().concat();
        assert!(warning.map_or(warnings.is_empty(), |word| warnings.contains(word)), "{statement}: {warnings}");
    }
}

#[test]
fn admin_actions_are_allowed_only_by_name_or_on_every_resource_and_denied_more_widely() {
    for (mut statement, allows, denies) in [
        (json!({"Action": "admin:*"}), true, true),
        (json!({"Action": "admin:create*", "Resource": "arn:aws:s3:::b"}), true, true),
        (json!({"Action": "admin:DeleteUser"}), false, false),
        (json!({"Action": "s3:*", "Resource": "*"}), false, false),
        (json!({"Action": "*", "Resource": "*"}), true, true),
        (json!({"Action": "*", "Resource": "arn:aws:s3:::*"}), false, true),
        (json!({"Action": "*", "Resource": "arn:aws:s3:::b/*"}), false, false),
        (json!({"Action": "*", "NotResource": "arn:aws:s3:::b"}), false, true),
        (json!({"Action": "*", "NotResource": "*"}), false, false),
        (json!({"NotAction": "s3:GetObject", "Resource": "*"}), false, true),
        (json!({"NotAction": "s3:*", "Resource": "*"}), false, true),
        (json!({"NotAction": "admin:*", "Resource": "*"}), false, false),
    ] {
        for (effect, applies) in [("Allow", allows), ("Deny", denies)] {
            statement["Effect"] = effect.into();
            let facts = BTreeMap::new();
            let request =
                AccessRequest { user: None, action: "admin:CreateUser", resource: resource("", None), facts: &facts };
            let parsed = policy(statement.clone(), Owner::Users).unwrap();
            assert_eq!(parsed.about(&request).count() > 0, applies, "{statement}");
        }
    }
}

/// With every field, wildcard, variable and kind of condition.
const WHOLE: &str = r#"{"Version": "2012-10-17", "Id": "x", "Statement": [{"Sid": "a", "Effect": "Allow", "Principal": {"AWS": [
    "arn:aws:iam:::user/ann", "*"]}, "NotAction": ["s3:Put*", "s3:?etObject"], "Resource": ["arn:aws:s3:::b/${aws:username}/*",
    "arn:aws:s3:::b"], "Condition": {"StringLikeIfExists": {"s3:prefix": ["${aws:referer, 'a'}*", "?"]}, "IpAddress":
    {"aws:SourceIp": "10.0.0.0/8"}, "DateLessThan": {"aws:CurrentTime": "2027-01-01T00:00:00Z"}, "NumericLessThan":
    {"s3:max-keys": 7}, "Null": {"aws:UserAgent": true}, "ForAnyValue:StringNotEquals": {"aws:userid": "x"}}}]}"#;

fn words(from: &'static [&'static str]) -> impl Strategy<Value = Vec<&'static str>> {
    prop::collection::vec(prop::sample::select(from), 1..3)
}

proptest! {
    /// Whatever else policies say: a request that some statement denies is denied, and one that none allows too.
    #[test]
    fn one_deny_is_enough_and_one_allow_is_needed(
        statements in prop::collection::vec(
            (any::<bool>(), words(&["s3:Get*", "s3:PutObject", "s3:*"]), words(&["b/*", "b/a*", "b/x", "*"])), 0..5),
        action in prop::sample::select(&["s3:GetObject", "s3:PutObject", "s3:DeleteObject"][..]),
        key in prop::sample::select(&["a", "ab", "x"][..]),
    ) {
        let text = |(allows, actions, resources): &(bool, Vec<&str>, Vec<&str>)| {
            let resources: Vec<_> = resources.iter().map(|at| format!("{BUCKET_ARN}{at}")).collect();
            json!({"Effect": if *allows { "Allow" } else { "Deny" }, "Action": actions, "Resource": resources})
        };
        let all: Vec<_> = statements.iter().map(text).collect();
        let is_about = |(_, actions, resources): &&(bool, Vec<&str>, Vec<&str>)| {
            let fits = |pattern: &str, text: &str| match pattern.strip_suffix('*') {
                Some(head) => text.starts_with(head),
                None => pattern == text,
            };
            actions.iter().any(|a| fits(a, action)) && resources.iter().any(|r| fits(r, &format!("b/{key}")))
        };
        let expected = statements.iter().filter(is_about).map(|(allows, ..)| *allows).min() == Some(true);
        let verdict = match all.is_empty() {
            true => said(Some(&User::default()), action, &format!("b/{key}"), None),
            false => said(Some(&user("ann", json!(all))), action, &format!("b/{key}"), None),
        };
        prop_assert_eq!(verdict.starts_with("allowed"), expected, "{}", verdict);
    }

    /// Whatever is sent as a policy, it is refused with a sentence or judges requests.
    #[test]
    fn no_policy_breaks_its_reader(edits in prop::collection::vec((any::<prop::sample::Index>(), 0u8..3, any::<u8>()), 0..6)) {
        let mut text = WHOLE.as_bytes().to_vec();
        for (at, kind, byte) in edits {
            let at = at.index(text.len());
            match kind {
                0 => text[at] = byte,
                1 => text.insert(at, WHOLE.as_bytes()[usize::from(byte) % WHOLE.len()]),
                _ => drop(text.remove(at)),
            }
        }
        let Ok(document) = serde_json::from_slice::<Value>(&text) else { return Ok(()) };
        for owner in [Owner::Users, Owner::Bucket("b")] {
            match Policy::parse(&document, owner) {
                Ok(policy) => drop(said(Some(&User::default()), "s3:GetObject", "b/x", Some(&policy))),
                Err(why) => prop_assert!(!why.is_empty()),
            }
        }
    }
}

#[test]
fn the_policies_of_minio_are_there_and_diagnostics_allows_nothing_of_s3() {
    let names: Vec<String> = canned_policies().map(str::to_owned).collect();
    let declared = |name| DeclaredUser {
        name,
        access_keys: Vec::new(),
        policies: Some(std::slice::from_ref(names.iter().find(|canned| *canned == name).expect("it is there"))),
        groups: &[],
        may_bypass: false,
    };
    let users = names.iter().map(|name| declared(name.as_str())).collect();
    let users = Users::new(&Declared { policies: Vec::new(), groups: Vec::new(), users }).unwrap();
    let may =
        |name, action| said(users.by_name(name).map(|user| &**user), action, "logs/x", None).starts_with("allowed");
    for (name, reads, writes, deletes) in [
        ("readonly", true, false, false),
        ("writeonly", false, true, false),
        ("readwrite", true, true, true),
        ("consoleAdmin", true, true, true),
        ("diagnostics", false, false, false),
    ] {
        let may = ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"].map(|action| may(name, action));
        assert_eq!(may, [reads, writes, deletes], "{name}");
    }
}
