//! Translates MinIO's policies into policies that have the same effect under AWS's rules, which this store follows. Pure.
//!
//! Where no exact translation exists, the result allows less: an Allow is left out, and a Deny loses the condition that
//! cannot be evaluated. docs/design/minio.md lists the differences. `exchange` applies the translation to the
//! policies of MinIO's admin clients.
mod actions;
pub(super) mod admin;
mod conditions;
pub mod exchange;
mod resources;

use super::finding::Finding;
use anyhow::{Context, anyhow, ensure};
use conditions::Conditions;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use storage_core::access::{Owner, Policy};

/// The actions in the bucket policies that `mc anonymous set` writes.
const MC_ANONYMOUS_ACTIONS: [&str; 8] = [
    "s3:AbortMultipartUpload",
    "s3:DeleteObject",
    "s3:GetBucketLocation",
    "s3:GetObject",
    "s3:ListBucket",
    "s3:ListBucketMultipartUploads",
    "s3:ListMultipartUploadParts",
    "s3:PutObject",
];

/// A policy as MinIO returns it. MinIO writes lists in random order, so they are kept sorted.
#[derive(Deserialize)]
struct Document {
    #[serde(rename = "Statement")]
    statements: Option<Vec<Statement>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
struct Statement {
    #[serde(default)]
    sid: String,
    effect: Effect,
    #[serde(default)]
    principal: Value,
    #[serde(default)]
    action: Strings,
    #[serde(default)]
    not_action: Strings,
    #[serde(default)]
    resource: Strings,
    #[serde(default)]
    not_resource: Strings,
    #[serde(default)]
    condition: BTreeMap<String, BTreeMap<String, Strings>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize, serde::Serialize)]
enum Effect {
    Allow,
    Deny,
}

/// One value or a list of values.
#[derive(Default, Deserialize, serde::Serialize)]
#[serde(try_from = "Value")]
struct Strings(BTreeSet<String>);

impl TryFrom<Value> for Strings {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Strings, Self::Error> {
        let text = |value: Value| match value {
            Value::String(text) => Ok(text),
            Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
            _ => Err("expected a value or a list of values"),
        };
        Ok(Strings(match value {
            Value::Null => BTreeSet::new(),
            Value::Array(all) => all.into_iter().map(text).collect::<Result<_, _>>()?,
            one => BTreeSet::from([text(one)?]),
        }))
    }
}

/// Translates the statements of one policy.
struct Translator<'a> {
    owner: Owner<'a>,
    /// The user's name at MinIO, if the policy is for one user who has another name here.
    former_name: Option<&'a str>,
    subject: &'a str,
    findings: &'a mut Vec<Finding>,
    /// Whether a condition without an equivalent narrows the policy. Otherwise it is an error.
    may_narrow: bool,
}

/// Translates the policy of a user, group or service account. `former_name` replaces `${aws:username}`. A policy that
/// cannot be understood denies everything, because it may have held a Deny.
pub fn of_user(document: &Value, former_name: Option<&str>, subject: &str, findings: &mut Vec<Finding>) -> Value {
    if let Ok(policy) = exchange::parse_without_conditions(document) {
        findings
            .extend(policy.admin_scope_warnings().map(|why| Finding::warning("AdminActionsOnBucket", subject, why)));
    }
    let mut translator = Translator { owner: Owner::Users, former_name, subject, findings, may_narrow: true };
    match statements(document).and_then(|statements| translator.policy(&statements)) {
        Ok(policy) => policy.unwrap_or_else(allowing_nothing),
        Err(why) => {
            let message =
                format!("it denies everything here, because it cannot be translated: {why}; simplify it at MinIO");
            findings.push(Finding::warning("PolicyNarrowed", subject, message));
            policy_of(vec![json!({"Effect": "Deny", "Action": "*", "Resource": "*"})])
        }
    }
}

/// Translates a bucket policy, which MinIO applies to anonymous requests only. Returns `None` if it has no effect.
pub fn of_bucket(document: &Value, bucket: &str, findings: &mut Vec<Finding>) -> anyhow::Result<Option<Value>> {
    let subject = format!("bucket {bucket}");
    let (statements, ignored): (Vec<_>, Vec<_>) =
        statements(document)?.into_iter().partition(Statement::is_for_everybody);
    if !ignored.is_empty() {
        let message = "the policy's statements for named users are left out, because MinIO ignores them";
        findings.push(Finding::note("PolicyStatementIgnored", &subject, message));
    }
    // `mc anonymous set none` removes only the actions and statements that it knows. It would leave a translated policy public.
    if !statements.is_empty() && statements.iter().all(Statement::is_from_mc_anonymous) {
        let message = "the policy allows anonymous access and is copied unchanged; here it also admits \
            signed requests, but no requests for versions and no uploads with tags";
        findings.push(Finding::note("AnonymousAccess", &subject, message));
        let copy = |statement: &Statement| {
            let mut copy = json!({"Effect": "Allow", "Principal": {"AWS": ["*"]},
                "Action": statement.action, "Resource": statement.resource});
            if !statement.condition.is_empty() {
                copy["Condition"] = json!(statement.condition);
            }
            copy
        };
        return Ok(Some(policy_of(statements.iter().map(copy).collect())));
    }
    Translator { owner: Owner::Bucket(bucket), former_name: None, subject: &subject, findings, may_narrow: true }
        .policy(&statements)
}

fn statements(document: &Value) -> anyhow::Result<Vec<Statement>> {
    Ok(Document::deserialize(document)?.statements.unwrap_or_default())
}

fn policy_of(statements: Vec<Value>) -> Value {
    json!({"Version": "2012-10-17", "Statement": statements})
}

/// Returns a policy without any effect. A policy needs a statement, and this one matches nothing.
fn allowing_nothing() -> Value {
    policy_of(vec![json!({"Effect": "Allow", "NotAction": "*", "Resource": "*"})])
}

impl Statement {
    fn is_for_everybody(&self) -> bool {
        let named = self.principal.get("AWS").unwrap_or(&self.principal);
        Strings::try_from(named.clone()).is_ok_and(|named| named.0.contains("*"))
    }

    fn is_from_mc_anonymous(&self) -> bool {
        let mut values = self.condition.values().flat_map(BTreeMap::values).chain([&self.resource]);
        self.effect == Effect::Allow
            && self.not_action.0.is_empty()
            && self.not_resource.0.is_empty()
            && self.action.0.iter().all(|name| MC_ANONYMOUS_ACTIONS.contains(&name.as_str()))
            && self.condition.keys().all(|operator| operator == "StringEquals" || operator == "StringLike")
            && self.condition_keys().all(|key| key == "s3:prefix")
            && values.all(|values| values.0.iter().all(|value| !value.contains("${")))
    }

    fn condition_keys(&self) -> impl Iterator<Item = &String> {
        self.condition.values().flat_map(BTreeMap::keys)
    }
}

impl Translator<'_> {
    fn policy(&mut self, statements: &[Statement]) -> anyhow::Result<Option<Value>> {
        let mut translated = Vec::new();
        for statement in statements {
            translated.extend(self.statement(statement)?);
        }
        if translated.is_empty() {
            return Ok(None);
        }
        let policy = policy_of(translated);
        Policy::parse(&policy, self.owner).map_err(|why| anyhow!(why))?;
        Ok(Some(policy))
    }

    fn statement(&mut self, statement: &Statement) -> anyhow::Result<Vec<Value>> {
        let mut translated = Vec::new();
        let names = actions::covered(statement);
        self.warn(statement, &names);
        let admin_actions = admin::covered(statement);
        // Bucket policies are copied without admin:ImportIAM, so they never carry admin actions.
        if self.owner == Owner::Users
            && !admin_actions.is_empty()
            && let Some(conditions) = self.conditions(statement, false)?
        {
            translated.push(self.complete(json!({"Action": admin_actions}), statement, &conditions));
        }
        // For a write, MinIO takes s3:ExistingObjectTag from the request.
        let reads_tags = statement.condition_keys().any(|key| key.starts_with(conditions::EXISTING_TAG));
        let (writes, others): (BTreeSet<&str>, BTreeSet<&str>) =
            names.iter().copied().partition(|name| reads_tags && name.starts_with("PutObject"));
        for (names, is_write) in [(others, false), (writes, true)] {
            if names.is_empty() {
                continue;
            }
            let Some(mut conditions) = self.conditions(statement, is_write)? else { continue };
            translated.extend(self.with_resources(statement, &names, &conditions)?);
            if statement.effect == Effect::Allow && names.contains("PutObject") && !names.contains("PutObjectTagging") {
                conditions.require("Bool", "isthmus:TaggingRequest", "false");
                let tagging = BTreeSet::from(["PutObjectTagging"]);
                translated.extend(self.with_resources(statement, &tagging, &conditions)?);
            }
        }
        Ok(translated)
    }

    fn warn(&mut self, statement: &Statement, names: &BTreeSet<&str>) {
        if statement.condition_keys().any(|key| key == "aws:SourceIp") {
            let message =
                "the policy tests aws:SourceIp; if clients connect through a proxy, list it in store.trusted_proxies";
            self.findings.push(Finding::warning("SourceAddress", self.subject, message));
        }
        if statement.action.0.iter().any(|name| name.starts_with("s3:Listen")) && !names.contains("ListBucket") {
            let message = "s3:ListBucket decides here who may listen to events; the s3:Listen actions have no effect";
            self.findings.push(Finding::warning("ListenPermission", self.subject, message));
        }
    }

    /// Translates a statement's conditions. Returns `None` if the statement must be left out.
    fn conditions(&mut self, statement: &Statement, is_write: bool) -> anyhow::Result<Option<Conditions>> {
        let mut conditions = Conditions::default();
        for (operator, keys) in &statement.condition {
            for (key, values) in keys {
                let values = values.0.iter().map(|value| self.with_variables(value)).collect();
                let local_key = conditions::local_key(key, is_write, self.owner, self.former_name.is_some());
                if local_key.is_some_and(|key| conditions.add(operator, &key, values)) {
                    continue;
                }
                ensure!(self.may_narrow, "the condition {operator} on {key} is invalid or not supported; rewrite it");
                let allows = statement.effect == Effect::Allow;
                let result =
                    if allows { "its Allow statement is left out" } else { "its Deny statement applies without it" };
                let message =
                    format!("the condition {operator} on {key} cannot be translated, so {result}; rewrite it at MinIO");
                self.findings.push(Finding::warning("PolicyNarrowed", self.subject, message));
                if allows {
                    return Ok(None);
                }
            }
        }
        if self.owner != Owner::Users {
            conditions.require("StringEquals", "aws:PrincipalType", "Anonymous");
        }
        Ok(Some(conditions))
    }

    fn with_variables(&self, text: &str) -> String {
        conditions::with_variables(text, self.owner, self.former_name)
    }

    /// Builds the statements that give these actions the resources which they have at MinIO.
    fn with_resources(
        &self,
        statement: &Statement,
        names: &BTreeSet<&str>,
        conditions: &Conditions,
    ) -> anyhow::Result<Vec<Value>> {
        let (field, written) = match (&statement.resource.0, &statement.not_resource.0) {
            (named, excepted) if !named.is_empty() && excepted.is_empty() => Some(("Resource", named)),
            (named, excepted) if named.is_empty() && !excepted.is_empty() => Some(("NotResource", excepted)),
            _ => None,
        }
        .context("a statement needs either Resource or NotResource")?;
        let patterns = written.iter().map(|pattern| self.with_variables(pattern)).collect();
        let mut translated = Vec::new();
        for (names, patterns) in resources::by_action(names, &patterns, self.owner) {
            let mut fields = json!({"Action": actions::action_values(&names, statement)});
            if !patterns.is_empty() {
                fields[field] = json!(patterns);
            } else if statement.resource.0.is_empty() {
                fields["Resource"] = json!("*");
            } else {
                continue;
            }
            translated.push(self.complete(fields, statement, conditions));
        }
        Ok(translated)
    }

    /// Adds the remaining fields to the actions and resources of a translated statement.
    fn complete(&self, mut fields: Value, statement: &Statement, conditions: &Conditions) -> Value {
        fields["Effect"] = json!(statement.effect);
        if !statement.sid.is_empty() {
            fields["Sid"] = json!(statement.sid);
        }
        if self.owner != Owner::Users {
            fields["Principal"] = json!({"AWS": ["*"]});
        }
        if *conditions != Conditions::default() {
            fields["Condition"] = json!(conditions);
        }
        fields
    }
}
