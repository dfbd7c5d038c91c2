//! Tests of the parsers and of cases that a test server cannot easily produce. `tests/external_stores` compares with a real MinIO.
use super::accounts::convert;
use super::accounts::export::{Export, Root};
use super::settings::fetch::{self, Fetched};
use super::{policy, settings};
use crate::s3::xml::Element;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use std::io::{Cursor, Write};
use storage_core::access::{Owner, Policy, action};
use storage_services::account::{AccountList, Declaration, Roster};

const POLICY: &str = r#"{"Statement": [{"Effect": "Deny", "Principal": "*", "NotAction": ["s3:Get*"], "Resource":
    ["arn:aws:s3:::*b/${aws:username}/*"], "Condition": {"StringNotLike": {"aws:Referer": ["${x}*", ""]}}}]}"#;
const LIFECYCLE: &str = "<LifecycleConfiguration><Rule><ID>a&amp;&#98;</ID><Status>Enabled</Status><Filter><Prefix> p</Prefix>\
    </Filter><Expiration><Days>1</Days></Expiration></Rule></LifecycleConfiguration>";

fn files() -> Value {
    let key = |parent: &str, status: &str, policy: Value, claims: Value| {
        json!({"parent": parent, "secretKey": "top secret", "status": status, "sessionPolicy": policy, "claims": claims,
            "expiration": "1970-01-01T00:00:00Z"})
    };
    json!({
        "policies": {"p": serde_json::from_str::<Value>(POLICY).unwrap()},
        "users": {"ann": {"secretKey": "top secret", "status": "enabled"}},
        "groups": {"g": {"status": "enabled", "members": null}},
        "user_mappings": {"ann": {"policy": "p,removed"}},
        "group_mappings": {"cn=staff": {"policy": "p"}},
        "svcaccts": {
            "off": key("ann", "off", Value::Null, Value::Null),
            "blank": key("ann", "on", json!({"Version": "", "Statement": null}), Value::Null),
            "empty": key("ann", "on", json!({"Version": "", "Statement": []}), Value::Null),
            "ldap": key("ann", "on", Value::Null, json!({"ldapUser": "ann"})),
            "orphan": key("former-root", "on", Value::Null, Value::Null),
            "of-root": key("minioadmin", "on", Value::Null, Value::Null),
        },
    })
}

fn archive(files: &Value) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, contents) in files.as_object().unwrap() {
        archive.start_file(format!("iam-assets/{name}.json"), zip::write::SimpleFileOptions::default()).unwrap();
        write!(archive, "\u{feff}{contents}").unwrap();
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn keys_that_are_disabled_external_orphaned_or_well_known_do_not_work() {
    let mut export = Export::parse(&archive(&files())).unwrap();
    export.root = Root::of_exporter(&export, "minioadmin", "minioadmin");
    let (accounts, summary) = convert(&export, &AccountList::default(), "old");
    let roster = Roster::new(&Declaration::default(), &accounts).unwrap();
    let is_restricted = |key: &str| roster.signer(key, None, 1).ok().map(|user| user.session.is_some());
    assert_eq!(["ann", "blank", "of-root", "empty"].map(is_restricted), [false, false, false, true].map(Some));
    assert_eq!(["off", "ldap", "orphan", "minioadmin"].map(is_restricted), [None; 4]);
    let codes: Vec<&str> = summary.findings.iter().map(|finding| finding.code.as_str()).collect();
    assert_eq!(
        codes,
        ["Administrators", "ExternalIdentities", "ExternalServiceAccounts", "KeyUnusable", "ParentUnknown"]
    );
}

#[test]
fn a_removed_policy_stays_only_while_a_local_account_uses_it() {
    let existing = json!({
        "users": [{"name": "local", "groups": ["g"]}],
        "groups": [{"name": "g", "declared_in": "old", "policies": ["used"]}],
        "policies": [{"name": "used", "declared_in": "old"}, {"name": "unused", "declared_in": "old"}],
    });
    let (accounts, _) = convert(&Export::default(), &serde_json::from_value(existing).unwrap(), "old");
    assert_eq!(accounts.groups.keys().chain(accounts.policies.keys()).collect::<Vec<_>>(), ["g", "used"]);
}

#[test]
fn an_incomplete_export_is_an_error_that_shows_no_secret() {
    for name in files().as_object().unwrap().keys() {
        let mut incomplete = files();
        incomplete[name] = json!("top secret");
        let error = format!("{:#}", Export::parse(&archive(&incomplete)).err().unwrap());
        assert!(error.contains(name) && !error.contains("top secret"), "{error}");
        incomplete.as_object_mut().unwrap().remove(name);
        assert!(Export::parse(&archive(&incomplete)).is_err(), "{name}");
    }
}

fn with_lifecycle(bytes: &[u8]) -> Option<settings::Settings> {
    let document = Element::parse(bytes, &[fetch::LIFECYCLE.root]).ok()?;
    settings::convert("b", &Fetched { documents: [(fetch::LIFECYCLE, document)].into(), ..Fetched::default() }).ok()
}

#[test]
fn a_lifecycle_rule_never_loses_its_filter() {
    let texts =
        |xml: &str| with_lifecycle(xml.as_bytes()).unwrap().mirror.source.texts.into_values().collect::<String>();
    assert_eq!(texts(LIFECYCLE), LIFECYCLE.replace("&#98;", "b"));
    assert_eq!(texts(&LIFECYCLE.replace("<Prefix> p</Prefix>", "<ArchiveZone/>")), "");
    assert_eq!(texts(&LIFECYCLE.replace("<Prefix> p</Prefix>", "<And><ArchiveZone/></And>")), "");
}

#[test]
fn an_allow_for_an_aws_role_is_left_out_and_a_deny_stops_the_migration() {
    let convert = |effect: &str| {
        let statement =
            json!({"Effect": effect, "Principal": {"AWS": "arn:aws:iam::1:role/a"}, "Action": "*", "Resource": "*"});
        settings::convert("b", &Fetched { policy: Some(json!({"Statement": statement})), ..Fetched::default() })
    };
    assert_eq!(convert("Allow").unwrap().findings[0].code, "PolicyNarrowed");
    assert_eq!(convert("Deny").unwrap_err().reason.word(), "SettingUnsupported");
}

fn damaged(original: Vec<u8>) -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![any::<u8>(), prop::sample::select(&b"*?/${}<>&:"[..])];
    prop::collection::vec((0..original.len(), byte), 1..4).prop_map(move |changes| {
        let mut bytes = original.clone();
        changes.into_iter().for_each(|(index, byte)| bytes[index] = byte);
        bytes
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn fuzz_a_damaged_export_loses_no_account(bytes in damaged(archive(&files()))) {
        if let Ok(export) = Export::parse(&bytes) {
            prop_assert_eq!((export.users.len(), export.service_accounts.len()), (1, 6));
        }
    }

    #[test]
    fn fuzz_every_translated_policy_is_valid(bytes in damaged(POLICY.into()), name in prop::option::of("[a$\\{\\}*]{1,4}")) {
        let document = serde_json::from_slice(&bytes).unwrap_or_default();
        let translated = policy::of_user(&document, name.as_deref(), "p", &mut Vec::new());
        prop_assert!(Policy::parse(&translated, Owner::Users).is_ok());
    }

    #[test]
    fn fuzz_a_lifecycle_rule_is_copied_or_reported(bytes in damaged(LIFECYCLE.into())) {
        if let Some(settings) = with_lifecycle(&bytes) {
            prop_assert!(!settings.mirror.source.texts.is_empty() || !settings.findings.is_empty());
        }
    }
}

#[test]
fn admin_actions_are_kept_but_never_widened() {
    let kept = |statement: Value| {
        let translated = policy::of_user(&json!({"Statement": [statement]}), None, "policy", &mut Vec::new());
        translated["Statement"][0]["Action"].clone()
    };
    assert!(policy::admin::importable().iter().all(|name| action::ADMIN.contains(name)));
    for (effect, action, expected) in [
        ("Deny", "admin:Create*", json!(["admin:Create*"])),
        ("Allow", "admin:*Quota", json!(["admin:GetBucketQuota", "admin:SetBucketQuota"])),
        ("Allow", "admin:*", json!(policy::admin::importable())),
        ("Allow", "admin:Config*", Value::Null),
        ("Allow", "*", json!(["s3:*"])),
    ] {
        assert_eq!(kept(json!({"Effect": effect, "Action": action, "Resource": "*"})), expected, "{action}");
    }
    assert_eq!(kept(json!({"Effect": "Deny", "NotAction": "s3:*", "Resource": "*"})), json!(action::ADMIN[..]));
    assert_eq!(kept(json!({"Effect": "Allow", "Action": "admin:Heal", "NotAction": "admin:H*"})), Value::Null);
}

#[test]
fn a_bucket_policy_carries_no_admin_actions() {
    let document = json!({"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "admin:*"}]});
    assert_eq!(policy::of_bucket(&document, "b", &mut Vec::new()).unwrap(), None);
}

#[test]
fn the_plan_names_those_who_become_administrators() {
    for (action, code) in
        [("admin:CreateUser", "Administrators"), ("admin:Heal", "AdminActions"), ("admin:OBDInfo", "")]
    {
        let mut files = files();
        files["policies"]["ops"] = json!({"Statement": [{"Effect": "Allow", "Action": [action]}]});
        files["groups"]["g"]["members"] = json!(["ann"]);
        files["group_mappings"]["g"] = json!({"policy": "ops"});
        let (_, summary) = convert(&Export::parse(&archive(&files)).unwrap(), &AccountList::default(), "old");
        let about_ann = summary.findings.iter().filter(|finding| finding.message.ends_with(": \"ann\""));
        assert_eq!(about_ann.map(|finding| finding.code.as_str()).collect::<String>(), code);
    }
}
