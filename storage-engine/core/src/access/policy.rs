//! Parses and validates policy documents. A policy that cannot be enforced completely is refused when it is set. Pure.
//!
//! Source: IAM User Guide, "Grammar of the IAM JSON policy language"; Amazon S3 User Guide, "Bucket policies".
mod folders;
mod warnings;

use super::condition::{CLAIM, Condition};
use super::pattern::Pattern;
use super::view::View;
use super::{AccessRequest, Facts, Nothing, TeamScope, action};
use anyhow::{Context, anyhow, bail, ensure};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// The prefix of user ARNs in a `Principal`. The account ID is empty, because a store has only one account.
pub const USER_ARN: &str = "arn:aws:iam:::user/";
/// The prefix of bucket and object ARNs in a `Resource`.
pub const BUCKET_ARN: &str = "arn:aws:s3:::";
/// The policy language version that supports policy variables.
const WITH_VARIABLES: &str = "2012-10-17";
const WITHOUT_VARIABLES: &str = "2008-10-17";
/// The maximum number of statements in one policy. Fewer than that fit into the 20 KiB that S3 allows.
const STATEMENTS_MAX: usize = 1_000;

/// The kind of a policy document: a user policy or a bucket policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner<'a> {
    /// An identity-based policy, attached to users or groups.
    Users,
    /// The bucket policy of the named bucket.
    Bucket(&'a str),
}

/// A parsed and validated IAM policy. The default value allows nothing.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Policy {
    statements: Vec<Statement>,
    reads_tags: bool,
    /// The point-in-time view of a bucket to which the policy limits an access key, if it does.
    pub(super) view: Option<View>,
    /// Set if the store has derived the policy from a BucketAccess.
    pub team_scope: Option<TeamScope>,
}

/// Whether a statement allows or denies the requests that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    Allow,
    Deny,
}

/// One statement of an IAM policy.
#[derive(Clone, Debug, PartialEq)]
pub struct Statement {
    /// The statement's `Sid`, or its position in the policy if it has none.
    pub name: String,
    pub effect: Effect,
    /// The statement's `Principal` or `NotPrincipal`, or `None` in a user policy.
    principals: Option<Except<Principals>>,
    /// The S3 actions that the statement covers, without the `s3:` prefix.
    actions: BTreeSet<&'static str>,
    /// The entries of `actions` that the policy names explicitly, without a wildcard.
    listed_actions: BTreeSet<&'static str>,
    /// The `Action` values that match no S3 action of this store, such as `admin:*`.
    other_actions: Vec<String>,
    /// Whether `Action` is `*`, which also covers the actions of other services.
    has_every_action: bool,
    /// The values of `NotAction`.
    excepted_actions: Option<Vec<String>>,
    resources: Except<Vec<Pattern>>,
    /// Whether the resources as written select only some buckets or objects, also if the actions ignore them.
    selects_buckets: bool,
    conditions: Vec<Condition>,
}

/// The value of a statement element that has a negated form, such as `Resource` and `NotResource`.
#[derive(Clone, Debug, PartialEq)]
struct Except<T> {
    named: T,
    is_negated: bool,
}

/// The users to whom a statement of a bucket policy applies.
#[derive(Clone, Debug, PartialEq)]
enum Principals {
    /// Every client, including anonymous ones.
    Everybody,
    Users(BTreeSet<String>),
}

impl Policy {
    /// Parses and validates a policy document.
    ///
    /// # Errors
    /// A message that says which part is invalid or unsupported.
    pub fn parse(document: &Value, owner: Owner<'_>) -> Result<Policy, String> {
        let view = View::of_policy(document);
        let document = document.as_object().ok_or("A policy must be a JSON object.")?;
        check_known_fields(document, &["Version", "Id", "ID", "Statement"]).map_err(|why| why.to_string())?;
        let has_variables = match document.get("Version").map(Value::as_str) {
            None => false,
            Some(Some(WITHOUT_VARIABLES)) => false,
            Some(Some(WITH_VARIABLES)) => true,
            Some(_) => return Err("The policy must contain a valid version string".into()),
        };
        let statements = match document.get("Statement") {
            Some(Value::Array(all)) if !all.is_empty() => all.iter().collect(),
            Some(one @ Value::Object(_)) => vec![one],
            _ => return Err("Missing required field Statement".into()),
        };
        if statements.len() > STATEMENTS_MAX {
            return Err(format!("A policy can have at most {STATEMENTS_MAX} statements."));
        }
        let read = |(index, statement): (usize, &Value)| {
            let statement = statement.as_object().context("A statement must be a JSON object.")?;
            Statement::parse(statement, index, owner, has_variables)
        };
        let statements = statements.into_iter().enumerate().map(read).collect::<anyhow::Result<Vec<_>>>();
        let statements = statements.map_err(|why| why.to_string())?;
        let reads_tags = statements.iter().any(|statement| statement.conditions.iter().any(Condition::reads_tags));
        Ok(Policy { statements, reads_tags, view, team_scope: None })
    }

    /// Returns the statements that match this request.
    pub fn about<'p>(&'p self, request: &AccessRequest<'_>) -> impl Iterator<Item = &'p Statement> {
        self.statements.iter().filter(move |statement| statement.is_about(request))
    }

    /// Whether a statement allows an S3 action for any resource and under any condition.
    pub fn allows_somewhere(&self, action: &str) -> bool {
        !self.allowed_resources(action).is_empty()
    }

    /// Whether any statement has a condition on the existing tags of an object.
    pub fn reads_tags(&self) -> bool {
        self.reads_tags
    }

    /// Returns the claims of a web identity token that the policy reads, as condition keys such as `jwt:email`.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.statements.iter().flat_map(Statement::keys).filter(|key| key.starts_with(CLAIM))
    }

    /// Whether S3 considers the policy public: it allows something to everybody, not only to fixed users or networks.
    pub fn is_public(&self) -> bool {
        let is_open = |statement: &Statement| match &statement.principals {
            Some(Except { named: Principals::Everybody, is_negated }) => !is_negated,
            Some(Except { named: Principals::Users(_), is_negated }) => *is_negated,
            None => false,
        };
        let is_narrow = |statement: &Statement| statement.conditions.iter().any(Condition::names_senders);
        self.statements.iter().any(|s| s.effect == Effect::Allow && is_open(s) && !is_narrow(s))
    }

    /// Returns the users that the policy names as principals.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        let named = self.statements.iter().filter_map(|statement| match &statement.principals.as_ref()?.named {
            Principals::Users(names) => Some(names),
            Principals::Everybody => None,
        });
        named.flatten().map(String::as_str)
    }

    /// Returns the patterns of the resources for which a statement allows an S3 action. A `NotResource` counts as `*`.
    pub fn allowed_resources(&self, action: &str) -> Vec<String> {
        let name = action.trim_start_matches("s3:");
        let mut patterns = Vec::new();
        for statement in self.statements.iter().filter(|it| it.effect == Effect::Allow && it.actions.contains(name)) {
            patterns.extend(statement.resources.is_negated.then(|| "*".to_owned()));
            patterns.extend(statement.resources.named.iter().map(Pattern::to_string));
        }
        patterns
    }
}

impl Statement {
    fn parse(
        fields: &Map<String, Value>,
        index: usize,
        owner: Owner<'_>,
        has_variables: bool,
    ) -> anyhow::Result<Statement> {
        const FIELDS: [&str; 9] = [
            "Sid",
            "Effect",
            "Principal",
            "NotPrincipal",
            "Action",
            "NotAction",
            "Resource",
            "NotResource",
            "Condition",
        ];
        check_known_fields(fields, &FIELDS)?;
        let name = match fields.get("Sid") {
            None => format!("statement {}", index + 1),
            Some(Value::String(sid)) if sid.is_empty() => format!("statement {}", index + 1),
            Some(Value::String(sid)) => sid.clone(),
            Some(_) => bail!("Sid must be a string."),
        };
        let effect = match fields.get("Effect").and_then(Value::as_str) {
            Some("Allow") => Effect::Allow,
            Some("Deny") => Effect::Deny,
            _ => bail!("Effect must be Allow or Deny."),
        };
        // MinIO ignores the Principal of a user policy, which is harmless only if it is everybody.
        let names_users =
            fields.get("Principal").is_some_and(|named| parse_principals(named).ok() != Some(Principals::Everybody));
        let principals = match owner {
            Owner::Bucket(_) => {
                let Except { named, is_negated } = field_or_negation(fields, "Principal", "NotPrincipal")?;
                Some(Except { named: parse_principals(named)?, is_negated })
            }
            Owner::Users if names_users || fields.contains_key("NotPrincipal") => {
                bail!("A user policy must not have a Principal: it applies to the users it is attached to.");
            }
            Owner::Users => None,
        };
        let Except { named, is_negated } = field_or_negation(fields, "Action", "NotAction")?;
        let mut actions = BTreeSet::new();
        let mut listed_actions = BTreeSet::new();
        let mut other_actions = Vec::new();
        let mut has_every_action = false;
        for text in string_list(named).context("Policy has invalid action")? {
            let meant = action::named(text);
            let is_known = !meant.is_empty() || action::is_known_elsewhere(text);
            ensure!(is_known, "Policy has invalid action: {text:?} is not an S3 action");
            if meant.is_empty() && !is_negated {
                other_actions.push(text.to_owned());
            }
            has_every_action |= text == "*" && !is_negated;
            if !is_negated && !text.contains(['*', '?']) {
                listed_actions.extend(&meant);
            }
            actions.extend(meant);
        }
        let excepted_actions =
            string_list(named).filter(|_| is_negated).map(|all| all.into_iter().map(String::from).collect());
        if is_negated {
            actions = action::named("*").into_iter().filter(|name| !actions.contains(name)).collect();
        }
        // The actions of other services have no resources, or resources of their own kinds.
        let resources = if actions.is_empty() {
            Except { named: Vec::new(), is_negated: false }
        } else {
            let Except { named, is_negated } = field_or_negation(fields, "Resource", "NotResource")?;
            let named = string_list(named).context("Policy has invalid resource")?;
            let named = named.into_iter().map(|text| resource(text, owner, has_variables)).collect::<Result<_, _>>()?;
            Except { named, is_negated }
        };
        let conditions =
            fields.get("Condition").map_or(Ok(Vec::new()), |block| parse_conditions(block, has_variables))?;
        Ok(Statement {
            name,
            effect,
            principals,
            actions,
            listed_actions,
            other_actions,
            has_every_action,
            excepted_actions,
            resources,
            selects_buckets: selects_buckets(fields),
            conditions,
        })
    }

    /// Returns the condition keys and variables that the statement reads.
    fn keys(&self) -> impl Iterator<Item = &str> {
        let in_resources = self.resources.named.iter().flat_map(Pattern::variables);
        in_resources.chain(self.conditions.iter().flat_map(Condition::keys))
    }

    fn is_about(&self, request: &AccessRequest<'_>) -> bool {
        let is_named = |principals: &Except<Principals>| {
            let is_one = match (&principals.named, request.user) {
                (Principals::Everybody, _) => true,
                (Principals::Users(names), Some(user)) => names.contains(&user.name),
                (Principals::Users(_), None) => false,
            };
            is_one != principals.is_negated
        };
        let facts: &dyn Facts = request.facts;
        let has_resource = || {
            self.resources.named.iter().any(|pattern| pattern.matches(&request.resource, facts))
                != self.resources.is_negated
        };
        let has_target = match request.action.strip_prefix("s3:") {
            Some(name) => self.actions.contains(name) && has_resource(),
            None => {
                let is_in = |texts: &[String]| texts.iter().any(|text| action::matches(text, request.action));
                let is_implied = match self.effect {
                    // Allowing everything on all buckets, or on all but some, must not make an administrator.
                    Effect::Allow if request.action != action::READ_METRICS => {
                        let is_everything = |pattern: &Pattern| pattern.matches("*", &Nothing);
                        self.has_every_action && self.resources.named.iter().any(is_everything)
                    }
                    Effect::Deny if request.action != action::READ_METRICS => {
                        self.has_every_action || self.excepted_actions.as_deref().is_some_and(|texts| !is_in(texts))
                    }
                    _ => self.has_every_action,
                };
                is_in(&self.other_actions) || is_implied && (self.actions.is_empty() || has_resource())
            }
        };
        has_target
            && self.principals.as_ref().is_none_or(is_named)
            && self.conditions.iter().all(|condition| condition.holds(facts))
    }
}

/// Whether a statement's resources name buckets or objects, and do not cover all of them.
fn selects_buckets(fields: &Map<String, Value>) -> bool {
    let named = fields.get("Resource").and_then(string_list).unwrap_or_default();
    let is_all = |text: &&str| text.trim_start_matches(BUCKET_ARN).trim_matches(['*', '/']).is_empty();
    fields.contains_key("NotResource")
        || named.iter().any(|text| text.starts_with(BUCKET_ARN)) && !named.iter().any(is_all)
}

fn check_known_fields(given: &Map<String, Value>, known: &[&str]) -> anyhow::Result<()> {
    match given.keys().find(|name| !known.contains(&name.as_str())) {
        Some(unknown) => bail!("Unknown field {}", unknown.escape_debug()),
        None => Ok(()),
    }
}

/// Returns the value of the field `name` or of its `negated` form. A statement must have exactly one of the two.
fn field_or_negation<'v>(
    fields: &'v Map<String, Value>,
    name: &str,
    negated: &str,
) -> anyhow::Result<Except<&'v Value>> {
    match (fields.get(name), fields.get(negated)) {
        (Some(named), None) => Ok(Except { named, is_negated: false }),
        (None, Some(named)) => Ok(Except { named, is_negated: true }),
        (None, None) => bail!("Missing required field {name}"),
        (Some(_), Some(_)) => bail!("A statement must not have both {name} and {negated}."),
    }
}

/// Reads a JSON string or list of strings. Returns `None` for any other value, and for an empty list.
fn string_list(value: &Value) -> Option<Vec<&str>> {
    match value {
        Value::String(one) => Some(vec![one]),
        Value::Array(all) if !all.is_empty() => all.iter().map(Value::as_str).collect(),
        _ => None,
    }
}

fn parse_principals(value: &Value) -> anyhow::Result<Principals> {
    let invalid = |what: &str| {
        anyhow!("Invalid principal in policy: {what}; write \"*\" or {{\"AWS\": \"{USER_ARN}<name of the user>\"}}")
    };
    let named = match value {
        Value::String(all) if all == "*" => return Ok(Principals::Everybody),
        Value::Object(kinds) if kinds.len() == 1 => kinds.get("AWS").and_then(string_list),
        _ => None,
    };
    let mut users = BTreeSet::new();
    for principal in named.ok_or_else(|| invalid("the Principal names no user"))? {
        match principal.strip_prefix(USER_ARN) {
            Some(name) if !name.is_empty() && !name.contains(['*', '?']) => users.insert(name.to_owned()),
            _ if principal == "*" => return Ok(Principals::Everybody),
            _ => return Err(invalid(&format!("{principal:?} is not the ARN of a user"))),
        };
    }
    Ok(Principals::Users(users))
}

fn resource(text: &str, owner: Owner<'_>, has_variables: bool) -> anyhow::Result<Pattern> {
    let invalid = |why: &str| anyhow!("Policy has invalid resource: {text:?} {why}");
    let named = text.strip_prefix(BUCKET_ARN);
    match (owner, named) {
        (Owner::Users, None) if text != "*" => return Err(invalid(&format!("does not begin with {BUCKET_ARN}"))),
        (Owner::Bucket(bucket), _) => {
            let of = named.map(|named| named.split('/').next().unwrap_or_default());
            let covers = |of: &str| Pattern::parse(of, false).is_ok_and(|of| of.matches(bucket, &Nothing));
            if text != "*" && !of.is_some_and(covers) {
                return Err(invalid("is outside this bucket"));
            }
        }
        _ => {}
    }
    Pattern::parse(text, has_variables).map_err(|why| invalid(&format!("cannot be parsed: {why}")))
}

fn parse_conditions(block: &Value, has_variables: bool) -> anyhow::Result<Vec<Condition>> {
    let invalid = |why: &str| anyhow!("Policy has invalid condition: {why}");
    let mut conditions = Vec::new();
    for (operator, lines) in block.as_object().ok_or_else(|| invalid("Condition must be a JSON object"))? {
        for (name, values) in lines
            .as_object()
            .ok_or_else(|| invalid(&format!("{operator:?} must be a JSON object of condition keys")))?
        {
            let values: Option<Vec<String>> = match values {
                Value::Array(all) if !all.is_empty() => all.iter().map(scalar_text).collect(),
                one => scalar_text(one).map(|one| vec![one]),
            };
            let values = values.ok_or_else(|| invalid(&format!("{name:?} needs a value or a list of values")))?;
            conditions.push(
                Condition::parse(operator, name, &values, has_variables).map_err(|why| invalid(&why.to_string()))?,
            );
        }
    }
    Ok(conditions)
}

/// Returns a JSON string, number or boolean as text.
fn scalar_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}
