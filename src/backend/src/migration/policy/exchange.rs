//! Converts the policies that MinIO's admin clients send and read. Pure.
//!
//! A policy that a client sends has MinIO's meaning. The clients show no warnings, so one that would not work as written is
//! refused. A native policy, which has AWS's meaning, is shown with a digest in its `ID`. It is recognized by that when it
//! comes back, also under another name or at another site, and is then not translated.
use super::{Translator, allowing_nothing, statements};
use anyhow::{Context, anyhow, bail, ensure};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;
use storage_core::access::{Owner, Policy};

/// The start of the `ID` of a native policy. `ID` is the only free field that the clients preserve.
const NATIVE_PREFIX: &str = "isthmus-native-";
/// MinIO's and AWS's spelling of that field.
const ID_FIELDS: [&str; 2] = ["ID", "Id"];

/// A policy from a client, ready to be stored.
pub struct Received {
    /// The document that the store evaluates.
    pub document: Value,
    /// The original, if `document` is a translation.
    pub as_sent: Option<Value>,
}

/// Validates and translates a policy that a client sent.
pub fn receive(sent: &Value) -> anyhow::Result<Received> {
    let sent = with_statement_list(sent.clone());
    if let Some(warning) = parse_without_conditions(&sent)?.admin_scope_warnings().next() {
        bail!(warning);
    }
    if let Some(digest) = native_digest(&sent) {
        ensure!(
            digest == digest_of(&sent),
            "it is an edited copy of a policy that has AWS's meaning; save it with `isthmus policy add` to keep \
             that meaning, or remove its ID to give it MinIO's"
        );
        return Ok(Received { document: without_id(sent), as_sent: None });
    }
    let findings = &mut Vec::new();
    let mut translator =
        Translator { owner: Owner::Users, former_name: None, subject: "", findings, may_narrow: false };
    let document = translator.policy(&statements(&sent)?)?.unwrap_or_else(allowing_nothing);
    Ok(Received { document, as_sent: Some(sent) })
}

/// Returns the form of a stored policy that clients read. [`receive`] gives it the meaning that it has now.
pub fn show(document: &Value, as_sent: Option<Value>) -> Value {
    match as_sent {
        // A native policy that was copied to MinIO and imported from there has MinIO's meaning.
        Some(original) if native_digest(&original).is_some() => without_id(original),
        Some(original) => original,
        None => {
            let mut shown = without_id(with_statement_list(document.clone()));
            let id = format!("{NATIVE_PREFIX}{}", digest_of(&shown));
            if let Some(fields) = shown.as_object_mut() {
                fields.insert("ID".into(), id.into());
            }
            shown
        }
    }
}

/// Whether two documents differ only in the ways in which MinIO and its clients rewrite a policy.
pub fn is_same(one: &Value, other: &Value) -> bool {
    native_digest(one) == native_digest(other) && digest_of(one) == digest_of(other)
}

/// Sorts the lists of values in a document, which MinIO exports in random order. Statements keep their order.
pub fn sorted(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields.iter().map(|(name, value)| (name.clone(), sorted(value))).collect(),
        Value::Array(all) => {
            let mut all: Vec<Value> = all.iter().map(sorted).collect();
            all.sort_by_cached_key(|one| (!one.is_object()).then(|| one.to_string()));
            all.into()
        }
        _ => value.clone(),
    }
}

/// Parses a policy without its conditions and variables. This finds mistakes that the translation would pass over, such as a
/// misspelled action in a Deny.
pub(super) fn parse_without_conditions(document: &Value) -> anyhow::Result<Policy> {
    let mut fields = document.as_object().context("a policy must be a JSON object")?.clone();
    // Variables are plain text in a policy without a version.
    fields.retain(|name, value| name != "Version" || !matches!(value.as_str(), Some("" | "2012-10-17")));
    let statements = fields.get_mut("Statement").context("the field Statement is missing")?;
    if is_empty_list(statements) {
        *statements = allowing_nothing()["Statement"].take();
    }
    let statements = statements.as_array_mut().context("Statement must be a list")?;
    let mut exceptions = Vec::new();
    for statement in statements.iter_mut().filter_map(Value::as_object_mut) {
        statement.retain(|name, value| name != "Condition" && !is_empty_list(value));
        // Only MinIO allows both in one statement.
        if statement.contains_key("Action")
            && let Some(actions) = statement.remove("NotAction")
        {
            exceptions.push(json!({"Effect": "Deny", "Action": actions, "Resource": "*"}));
        }
    }
    statements.extend(exceptions);
    Policy::parse(&fields.into(), Owner::Users).map_err(|why| anyhow!(why))
}

/// Whether a value is an empty list, which Go writes as `null`.
fn is_empty_list(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(Vec::is_empty)
}

/// Makes `Statement` a list, because `mc` cannot parse a single one.
fn with_statement_list(mut document: Value) -> Value {
    if let Some(statement) = document.get_mut("Statement").filter(|statement| statement.is_object()) {
        *statement = Value::Array(vec![statement.take()]);
    }
    document
}

fn without_id(mut document: Value) -> Value {
    if let Some(fields) = document.as_object_mut() {
        fields.retain(|name, _| !ID_FIELDS.contains(&name.as_str()));
    }
    document
}

fn native_digest(document: &Value) -> Option<&str> {
    ID_FIELDS.iter().find_map(|field| document[field].as_str()?.strip_prefix(NATIVE_PREFIX))
}

fn digest_of(document: &Value) -> String {
    hex::encode(&Sha256::digest(canonical(&without_id(document.clone())))[..8])
}

/// Writes a value so that statement names, the order of lists, quotes, and brackets around one value make no difference.
fn canonical(value: &Value) -> String {
    let joined = |parts: BTreeSet<String>| Vec::from_iter(parts).join(",");
    match value {
        Value::Object(fields) => {
            let fields = fields.iter().filter(|(name, _)| *name != "Sid");
            let fields = fields.map(|(name, value)| format!("{}:[{}]", json!(name), canonical(value)));
            format!("{{{}}}", joined(fields.collect()))
        }
        Value::Array(all) => joined(all.iter().map(canonical).collect()),
        Value::String(_) => value.to_string(),
        _ => format!("\"{value}\""),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{of_user, policy_of};
    use super::*;

    /// Returns a policy whose one statement has these fields in place of the usual ones.
    fn policy(fields: &Value) -> Value {
        let mut statement = json!({"Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::b/*"});
        statement.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        policy_of(vec![statement])
    }

    fn refusal(document: &Value) -> String {
        receive(document).err().map(|why| why.to_string()).unwrap_or_default()
    }

    #[test]
    fn a_policy_gets_the_translation_of_a_migration_and_reads_back_as_sent() {
        for sent in [
            policy(&json!({})),
            policy(&json!({"Action": "s3:*", "NotAction": "s3:GetObject", "Sid": "", "NotResource": []})),
            policy(&json!({"Action": "admin:*", "Resource": "arn:aws:s3:::*"})),
            policy(&json!({"Resource": "arn:aws:s3:::b/${unknown}"})),
            policy_of(Vec::new()),
        ] {
            let Received { document, as_sent } = receive(&sent).unwrap();
            assert_eq!(document, of_user(&sent, None, "", &mut Vec::new()));
            assert_eq!(show(&document, as_sent), sent);
        }
    }

    #[test]
    fn a_policy_that_would_not_work_as_written_is_refused() {
        for (fields, part) in [
            (json!({"Action": "s3:DeletObject"}), "s3:DeletObject"),
            (json!({"NotAction": "s3:GetObjekt"}), "s3:GetObjekt"),
            (json!({"Action": []}), "Action"),
            (json!({"Action": "s3:ListBucket", "Resource": "b/x"}), "does not begin"),
            (json!({"Principal": {"AWS": "ann"}}), "Principal"),
            (json!({"Conditions": {}}), "Conditions"),
            (json!({"Condition": {"StringEquals": {"aws:principaltype": "User"}}}), "aws:principaltype"),
            (json!({"Condition": {"ForAll:StringEquals": {"s3:prefix": "a"}}}), "ForAll:"),
            (json!({"Condition": {"StringEquals": {"s3:prefix": {"a": "b"}}}}), "list of values"),
            (json!({"Effect": "Allow", "Action": ["s3:*", "admin:*"]}), "whole site"),
            (json!({"Effect": "Allow", "Action": "admin:SetBucketQuota"}), "whole site"),
        ] {
            let why = refusal(&policy(&fields));
            assert!(why.contains(part), "{fields}: {why}");
        }
        for document in [json!({}), json!([]), json!({"Version": "1", "Statement": []}), json!({"Statement": [1]})] {
            assert!(receive(&document).is_err(), "{document}");
        }
    }

    #[test]
    fn an_admin_action_that_minio_lacks_is_allowed_only_by_its_name() {
        let sent = policy(&json!({"Effect": "Allow", "Action": ["admin:Failover", "admin:Con*"], "Resource": "*"}));
        assert_eq!(receive(&sent).unwrap().document["Statement"][0]["Action"], json!(["admin:Failover"]));
    }

    #[test]
    fn a_migration_reports_admin_actions_on_a_bucket() {
        let mut findings = Vec::new();
        of_user(&policy(&json!({"Effect": "Allow", "Action": "admin:*"})), None, "", &mut findings);
        assert_eq!(findings[0].code, "AdminActionsOnBucket");
    }

    #[test]
    fn a_native_policy_comes_back_untranslated_and_an_edited_one_is_refused() {
        let native = policy(&json!({"Action": ["s3:GetObject", "s3:DeleteObject"]}));
        let mut shown = show(&native, None);
        assert_eq!(receive(&shown).unwrap().document, native);
        shown["Statement"][0]["Resource"] = json!(["arn:aws:s3:::b/*"]);
        assert_eq!(receive(&sorted(&shown)).unwrap().as_sent, None);
        shown["Statement"][0]["Effect"] = json!("Allow");
        assert!(refusal(&shown).contains("edited copy"));
    }
}
