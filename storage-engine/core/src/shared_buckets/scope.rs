//! The buckets that a site agrees to share with a peer.
use super::notice::{Consent, Notice};
use crate::bucket_pattern;
use crate::team_buckets::Team;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A selection of buckets, and what may happen to them. A pattern is a name, or a prefix followed by `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Scope {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
    pub sends: bool,
    pub receives: bool,
    /// Whether changes to the buckets' settings are replicated too.
    pub settings: bool,
    /// How long this site keeps the noncurrent versions of these buckets.
    pub history_days: Option<u32>,
    /// Selects the buckets of a class's teams, whatever their names are.
    pub class: Option<ClassScope>,
}

/// A class of teams, and the new buckets that a peer may create in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClassScope {
    pub name: String,
    /// The patterns of the namespaces in which the peer may create buckets.
    pub namespaces: Vec<String>,
    /// The beginning of each name, in which `{namespace}` stands for the team's namespace.
    pub prefix: String,
    /// Whether a peer's claim may make the local copy readable by anybody.
    pub allows_public: bool,
}

/// Why a site does not take a peer's bucket of a class that it shares with that peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rejection {
    NameInUse,
    Namespace,
    Prefix,
}

impl ClassScope {
    fn check_new(&self, bucket: &str, team: &Team) -> Result<(), Rejection> {
        if !bucket_pattern::any_matches(&self.namespaces, &team.namespace) {
            return Err(Rejection::Namespace);
        }
        bucket.starts_with(&self.prefix.replace("{namespace}", &team.namespace)).then_some(()).ok_or(Rejection::Prefix)
    }
}

/// Returns the scope under which a name is shared with a peer. A class comes before a pattern. What the peer says about the
/// class counts only while there is no local bucket, so a class never exposes any other bucket.
pub fn select(
    scopes: &[Arc<Scope>],
    name: &str,
    ours: &Notice,
    theirs: Option<&Notice>,
) -> Result<Option<Arc<Scope>>, Rejection> {
    if let Some((scope, ..)) = of_class(scopes, ours) {
        return Ok(Some(scope.clone()));
    }
    let by_name = scopes.iter().find(|scope| scope.selects(name)).cloned();
    let Some((scope, class, team)) = theirs.and_then(|theirs| of_class(scopes, theirs)) else { return Ok(by_name) };
    let verdict = if ours.bucket.is_some() {
        Err(Rejection::NameInUse)
    } else if theirs.is_some_and(|theirs| theirs.living(ours).is_none()) {
        Ok(())
    } else {
        class.check_new(name, &team)
    };
    verdict.map(|()| scope.clone()).or_else(|rejection| by_name.ok_or(rejection)).map(Some)
}

/// Returns the scope for the class of a notice's bucket, and the bucket's team.
fn of_class<'a>(scopes: &'a [Arc<Scope>], notice: &Notice) -> Option<(&'a Arc<Scope>, &'a ClassScope, Team)> {
    let team = notice.bucket.as_ref()?.team()?;
    let mut classes = scopes.iter().filter_map(|scope| Some((scope, scope.class.as_ref()?)));
    let (scope, class) = classes.find(|(_, class)| class.name == team.class)?;
    Some((scope, class, team))
}

impl Scope {
    /// Whether the bucket is included and not excluded.
    pub fn selects(&self, bucket: &str) -> bool {
        bucket_pattern::selects(&self.include, &self.exclude, bucket)
    }

    /// Returns what the scope allows for its buckets.
    pub fn consent(&self) -> Consent {
        Consent { sends: self.sends, receives: self.receives, settings: self.settings }
    }
}
