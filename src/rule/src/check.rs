//! Validates resources offline for `isthmus check`, whether they are meant for a rules directory or for Kubernetes.
//!
//! It takes YAML text and returns diagnostics with file and line. It runs the same checks as a live process:
//! `rule/judge.rs` and `rule/validate.rs` for resources, `rule/request.rs` for jobs and drills, and `rule/refs.rs` for
//! referenced files. Only the warnings in `no_effect.rs` are specific to it.
//!
//! It writes nothing, and cannot check runtime state such as whether a bucket exists or a peer is reachable.
pub mod no_effect;
mod teams;

use super::cause::ProblemCause;
use super::doc::Doc;
use super::index::Index;
use super::judge::{Finding, judge, judge_request};
use super::refs::Refs;
use super::request::{Obstacle, drill, job};
use super::resource::{API_VERSION, FailoverDrill, REQUEST_KINDS, Request};
use super::uid::derive_uid;
use super::validate::{Draft, check_namespace, common_namespace, namespaces, position, validate_in};
use super::watch_kube::Object;
use super::{Objection, Problem, Resources};
use isthmus_drill::Plan;
use isthmus_report::Kind;
use isthmus_support::document::{self, Node, Value};
use serde::Serialize;
use std::path::Path;

/// Where a replicator will read the resources from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A rules directory (`rules_dir`), in which every YAML document is checked.
    Folder,
    /// A Kubernetes API server. Objects of other kinds are skipped, and jobs and drills are allowed. `namespace` is the
    /// default namespace, as with `kubectl --namespace`.
    ApiServer { namespace: Option<String> },
}

/// The text of a file or of standard input.
#[derive(Clone, Debug)]
pub struct Text {
    /// The file name shown in diagnostics.
    pub file: String,
    pub text: String,
}

/// The result of a check.
#[derive(Debug, Default, Serialize)]
pub struct Checked {
    /// All isthmus resources, in file order.
    pub documents: Vec<Document>,
    /// The errors, sorted by file and line.
    pub problems: Vec<Diagnostic>,
    /// Fields that are accepted but have no effect, sorted by file and line.
    pub warnings: Vec<Diagnostic>,
    /// The Kubernetes objects that are not isthmus resources.
    pub skipped: Vec<Skipped>,
    /// The resources that would become active.
    #[serde(skip)]
    pub resources: Resources,
}

/// An isthmus resource found in the input.
#[derive(Debug, Serialize)]
pub struct Document {
    pub file: String,
    /// The 1-based line on which the resource starts.
    pub line: u64,
    pub kind: String,
    /// The resource's name, or empty if it has none.
    pub name: String,
    /// Whether the resource would be accepted as written.
    pub in_force: bool,
    /// A short summary of the resource, or empty if it could not be parsed.
    pub says: String,
    #[serde(skip)]
    node: Node,
}

/// An error or warning with its location.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Diagnostic {
    pub file: String,
    /// The 1-based line, or `None` for the whole file or directory.
    pub line: Option<u64>,
    /// The resource as `kind/name`, or empty if none could be parsed.
    pub object: String,
    /// The field path, such as `spec.destinations[0].peer`, or empty for the whole resource.
    pub field: String,
    #[serde(rename = "reason")]
    pub cause: ProblemCause,
    /// A message that describes the problem and how to fix it.
    pub message: String,
}

/// A YAML document that is not an isthmus resource.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Skipped {
    pub file: String,
    pub line: u64,
    pub api_version: String,
    pub kind: String,
}

/// Documents that are valid by themselves and still have to be checked against each other, each with its index in
/// [`Checked::documents`].
#[derive(Default)]
struct Candidates {
    drafts: Vec<(usize, Draft)>,
    claims: teams::Candidates,
    /// Jobs and drills with their namespaces.
    requests: Vec<(usize, Option<String>, Request)>,
}

/// Validates all resources in `texts` together, as the configuration of one site.
pub fn check(texts: &[Text], source: &Source) -> Checked {
    let mut checked = Checked::default();
    let mut candidates = Candidates::default();
    for Text { file, text } in texts {
        match document::parse(text) {
            Ok(nodes) => {
                let nodes = nodes.into_iter().flat_map(|node| source.list_items(node));
                nodes.for_each(|node| checked.add(file, node, source, &mut candidates));
            }
            Err(e) => checked.problems.push(Diagnostic {
                file: file.clone(),
                line: Some(e.line),
                object: String::new(),
                field: String::new(),
                cause: ProblemCause::NotYaml,
                message: e.message,
            }),
        }
    }
    checked.check_together(candidates, source);
    checked.problems.sort();
    checked.warnings.sort();
    checked
}

impl Source {
    fn is_api_server(&self) -> bool {
        matches!(self, Source::ApiServer { .. })
    }

    fn namespace(&self) -> Option<&str> {
        match self {
            Source::ApiServer { namespace } => namespace.as_deref(),
            Source::Folder => None,
        }
    }

    /// The items of a list such as `kubectl get -o yaml` prints; any other document is returned as it is.
    fn list_items(&self, node: Node) -> Vec<Node> {
        let is_list =
            self.is_api_server() && node.text("apiVersion") == Some("v1") && node.text("kind") == Some("List");
        match node.get("items").map(|items| &items.value) {
            Some(Value::List(items)) if is_list => items.clone(),
            _ => vec![node],
        }
    }

    /// Whether a document belongs to another project and is skipped.
    fn as_skipped(&self, file: &str, node: &Node) -> Option<Skipped> {
        let (api_version, kind) = (node.text("apiVersion").unwrap_or_default(), node.text("kind").unwrap_or_default());
        let group = API_VERSION.split('/').next();
        let is_ours = api_version.split('/').next() == group;
        // Nobody else has these kinds, so a wrong apiVersion is a mistake. A Site or a Peer may be another project's.
        let is_our_kind = kind == Kind::Rule.word() || REQUEST_KINDS.contains(&kind);
        let is_kustomize = Path::new(file).file_stem().is_some_and(|stem| stem == "kustomization");
        let is_resource = !api_version.is_empty() && !kind.is_empty() || is_kustomize;
        (self.is_api_server() && is_resource && !is_ours && !is_our_kind).then(|| Skipped {
            file: file.into(),
            line: node.line,
            api_version: api_version.into(),
            kind: if kind.is_empty() { "Kustomization".into() } else { kind.into() },
        })
    }
}

impl Checked {
    /// Checks one document by itself, and adds it to the documents and, if it is valid, to the candidates.
    fn add(&mut self, file: &str, node: Node, source: &Source, candidates: &mut Candidates) {
        if let Some(skipped) = source.as_skipped(file, &node) {
            self.skipped.push(skipped);
            return;
        }
        let kind = node.text("kind").unwrap_or_default().to_string();
        let meta = |field: &str| node.get("metadata").and_then(|m| m.text(field)).map(str::to_string);
        let name = meta("name").unwrap_or_default();
        let (at, namespace) = (self.documents.len(), meta("namespace").or(source.namespace().map(str::to_string)));
        let place = format!("{file}:{}", node.line);
        let summary = if teams::is_claim(file, &kind, source) {
            candidates.claims.add(at, file, &node, source)
        } else if source.is_api_server() && REQUEST_KINDS.contains(&kind.as_str()) {
            judge_request(&node).map(|request| {
                let summary = summary_of_request(&request);
                candidates.requests.push((at, namespace, request));
                summary
            })
        } else {
            judge(&node, place, None, None).map(|document| {
                let summary = summary(&document.value);
                candidates.drafts.push((at, Draft { namespace, ..document.into_draft() }));
                summary
            })
        };
        let (says, findings) = match summary {
            Ok(summary) => (summary, Vec::new()),
            Err(findings) => (String::new(), findings),
        };
        self.documents.push(Document { file: file.into(), line: node.line, kind, name, in_force: true, says, node });
        for Finding { line, field, cause, message } in findings {
            self.report_at_line(at, line, field, cause, message);
        }
    }

    /// Checks the documents against each other, then jobs and drills against the rules that would be in force.
    fn check_together(&mut self, Candidates { drafts, claims, requests }: Candidates, source: &Source) {
        let (indices, drafts): (Vec<usize>, Vec<Draft>) = drafts.into_iter().unzip();
        let all = Vec::from_iter(&drafts);
        let named = namespaces(&all).chain(requests.iter().map(|(_, namespace, _)| namespace.as_deref()));
        let namespace = source.namespace().unwrap_or_else(|| common_namespace(named)).to_string();
        let (rules, mismatches) = validate_in(&all, &namespace, None);
        for (draft, Objection { field, cause, message }) in mismatches {
            self.report(indices[position(&drafts, draft)], field, cause, message);
        }
        claims.admit(&drafts, source, self);
        let index = Index::of(&rules);
        let groups = Vec::from_iter(drafts.iter().map(|it| &it.value).filter(|it| matches!(it, Doc::SiteGroup(_))));
        for (at, draft) in indices.into_iter().zip(&drafts) {
            if let Doc::Rule(rule) = &draft.value
                && let Some(Objection { field, cause, message }) = rule.ineffective_option(&rules)
            {
                self.report(at, field, cause, message);
            }
            let is_served_class = source.is_api_server() && matches!(draft.value, Doc::Class(_));
            if is_served_class && let Some(message) = check_namespace(draft.namespace.as_deref(), &namespace) {
                self.report(at, "metadata.namespace".into(), ProblemCause::InvalidSpec, message);
            }
            self.warn(at, no_effect::in_resource(&draft.value, &self.documents[at].node, &rules, &index, &groups));
        }
        for (at, named, request) in requests {
            if let Some(message) = check_namespace(named.as_deref(), &namespace) {
                self.report(at, "metadata.namespace".into(), ProblemCause::InvalidSpec, message);
            } else if let Some((cause, why)) = find_obstacle(&request, &rules, &namespace) {
                let (field, message) = match why.split_once(": ") {
                    Some((field, rest)) if field.starts_with("spec.") => (field.to_string(), rest.to_string()),
                    _ => (String::new(), why),
                };
                self.report(at, field, cause, message);
            }
            self.warn(at, find_warnings(&request, &namespace));
        }
        self.resources = rules;
    }

    /// Adds warnings about the resource at this index, unless it has problems: those must be fixed first.
    fn warn(&mut self, at: usize, warnings: Vec<no_effect::Warning>) {
        let document = &self.documents[at];
        let warnings = warnings.into_iter().filter(|_| document.in_force);
        for (field, message) in warnings {
            let line = document.node.line_of(field);
            self.warnings.push(document.diagnostic(line, field.into(), ProblemCause::NoEffect, message));
        }
    }

    /// Adds warnings for Site fields that are ignored when the store runs in the same process. `name` is the configured
    /// `site_name`.
    pub fn check_one_process_site(&mut self, name: Option<&str>) {
        let Ok(site) = self.resources.own_site(name) else { return };
        if let Some(at) = self.documents.iter().position(|d| d.kind == Kind::Site.word() && d.name == site.name) {
            if let Err(message) = site.check_bundled() {
                return self.report(at, "spec.store.s3".into(), ProblemCause::InvalidSpec, message.into());
            }
            self.warn(at, no_effect::in_one_process_site(site));
            self.warnings.sort();
        }
    }

    /// Adds a diagnostic about a field of the document at this index.
    fn report(&mut self, at: usize, field: String, cause: ProblemCause, message: String) {
        let line = self.documents[at].node.line_of(&field);
        self.report_at_line(at, line, field, cause, message);
    }

    fn report_at_line(&mut self, at: usize, line: u64, field: String, cause: ProblemCause, message: String) {
        let document = &mut self.documents[at];
        document.in_force = false;
        self.problems.push(document.diagnostic(line, field, cause, message));
    }

    /// Adds a diagnostic for the accepted resource with this kind and name.
    pub fn report_on(&mut self, kind: &str, name: &str, field: &str, cause: ProblemCause, message: String) {
        // If two have the same name, the first one is in force.
        if let Some(at) = self.documents.iter().position(|d| d.kind == kind && d.name == name) {
            self.report(at, field.into(), cause, message);
            self.problems.sort();
        }
    }

    /// Adds a diagnostic for each missing file that an accepted resource refers to.
    pub fn check_files(&mut self, refs: &Refs) {
        for Problem { document, place, cause, message } in refs.missing(&self.resources) {
            let (kind, name) = document.split_once('/').unwrap_or_default();
            self.report_on(kind, name, &place, cause, message);
        }
    }

    /// Returns an error message if the resources contain no Site, or none named `name`. Returns `None` if a Site is
    /// invalid or a file could not be parsed, because those have their own diagnostics.
    pub fn without_site(&self, name: Option<&str>) -> Option<String> {
        let is_broken = self.documents.iter().any(|d| d.kind == Kind::Site.word() && !d.in_force)
            || self.problems.iter().any(|f| f.cause == ProblemCause::NotYaml);
        self.resources.own_site(name).err().filter(|_| !is_broken)
    }

    /// How many links would run, at all Sites of the set.
    pub fn links(&self) -> usize {
        self.resources.sites.keys().map(|site| self.resources.links_of(site).count()).sum()
    }
}

impl Document {
    fn diagnostic(&self, line: u64, field: String, cause: ProblemCause, message: String) -> Diagnostic {
        let (file, object) = (self.file.clone(), self.object());
        Diagnostic { file, line: Some(line), object, field, cause, message }
    }

    /// Formats the resource as `kind/name`, omitting missing parts.
    pub fn object(&self) -> String {
        if self.name.is_empty() { self.kind.clone() } else { format!("{}/{}", self.kind, self.name) }
    }
}

/// Why a job or a drill would wait or be refused under these rules: a cause, and a message that begins with the field.
fn find_obstacle(request: &Request, rules: &Resources, namespace: &str) -> Option<(ProblemCause, String)> {
    let (Obstacle::Waiting(cause, why) | Obstacle::Refused(cause, why)) = match request {
        Request::Job(job) => job::find_obstacle(&job.spec, rules)?,
        Request::Drill(it) => plan_drill(it, namespace).err().or_else(|| drill::find_obstacle(&it.spec, rules))?,
    };
    Some((cause, why))
}

/// The fields of a job or a drill that have no effect.
fn find_warnings(request: &Request, namespace: &str) -> Vec<no_effect::Warning> {
    match request {
        Request::Job(job) => no_effect::in_job(&job.spec),
        Request::Drill(drill) => {
            plan_drill(drill, namespace).map(|plan| no_effect::in_drill(&drill.spec, &plan)).unwrap_or_default()
        }
    }
}

fn plan_drill(drill: &FailoverDrill, namespace: &str) -> Result<Plan, Obstacle> {
    let name = drill.metadata.name.clone().unwrap_or_default();
    // The API server will assign a uid; until then any will do for a plan.
    let uid = derive_uid("", "FailoverDrill", namespace, &name);
    drill::plan(&Object { kind: "FailoverDrill", name, uid, ..Object::default() }, &drill.spec)
}

/// What a document asks for, in a few words.
fn summary(value: &Doc) -> String {
    match value {
        Doc::Site(site) => format!("site {}, advertised at {}", site.site_id, site.advertised_endpoint),
        Doc::Peer(peer) => format!("site {} at {}", peer.site_id, peer.endpoint),
        Doc::Foreign(target) => format!("S3 at {}", target.endpoint),
        Doc::Migration(migration) => format!("migration from {}", migration.from.endpoint),
        Doc::User(user) => {
            let parts: Vec<&str> = user.policies.iter().chain(&user.groups).map(String::as_str).collect();
            format!("{} keys; {}", user.keys.len(), parts.join(", "))
        }
        Doc::SiteGroup(group) => group.summary(),
        Doc::FailoverGroup(group) => group.summary(),
        Doc::Class(class) => class.summary(),
        Doc::Rule(rule) => {
            let to = rule.destinations.iter().map(|d| match d.bucket == rule.bucket {
                true => d.peer.clone(),
                false => format!("{}/{}", d.peer, d.bucket),
            });
            let way = if rule.is_import() { "from" } else { "to" };
            format!("{}/{} {way} {}", rule.bucket, rule.filter.prefix, to.collect::<Vec<_>>().join(", "))
        }
    }
}

fn summary_of_request(request: &Request) -> String {
    match request {
        Request::Job(job) => format!("{:?} of {}, runs only on Kubernetes", job.spec.type_, job.spec.rule_ref.name),
        Request::Drill(drill) => {
            format!("{:?} with {}, runs only on Kubernetes", drill.spec.type_, drill.spec.peer_ref.name)
        }
    }
}

#[cfg(test)]
mod tests;
