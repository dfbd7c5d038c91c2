//! Validates Buckets and BucketAccesses offline: each by itself, and against its class if the input has that.
use super::{Checked, Source};
use crate::cause::ProblemCause;
use crate::claims::Spec;
use crate::doc::Doc;
use crate::judge::{Finding, finding};
use crate::resource::CLAIM_KINDS;
use crate::resource::bucket::BucketSpec;
use crate::resource::bucket_access::BucketAccessSpec;
use crate::validate::Draft;
use crate::watch_directory::teams;
use crate::{ClaimId, Objection};
use isthmus_report::Kind;
use isthmus_support::document::Node;
use std::collections::BTreeSet;
use std::path::Path;

/// The claims that are valid by themselves.
#[derive(Default)]
pub(super) struct Candidates {
    seen: BTreeSet<(&'static str, ClaimId)>,
    /// The Buckets, each with its index in [`Checked::documents`]. The namespace is empty if it is not known.
    buckets: Vec<(usize, ClaimId, BucketSpec)>,
}

/// Whether a document is read as a claim.
pub(super) fn is_claim(file: &str, kind: &str, source: &Source) -> bool {
    if source.is_api_server() { CLAIM_KINDS.contains(&kind) } else { teams::namespace_of(Path::new(file)).is_some() }
}

impl Candidates {
    /// Validates the document with the index `at`, and returns its summary.
    pub fn add(&mut self, at: usize, file: &str, node: &Node, source: &Source) -> Result<String, Vec<Finding>> {
        let metadata = |field: &str| node.get("metadata").and_then(|it| it.text(field));
        let of_directory = teams::namespace_of(Path::new(file)).filter(|_| !source.is_api_server());
        let namespace = of_directory.or(metadata("namespace")).or(source.namespace());
        let id = ClaimId::new(namespace.unwrap_or_default(), metadata("name").unwrap_or_default());
        match node.text("kind").and_then(Kind::parse) {
            Some(Kind::Bucket) => {
                let spec: BucketSpec = self.judge(node, &id)?;
                let summary = format!("bucket of the class {}", spec.class_name);
                self.buckets.push((at, id, spec));
                Ok(summary)
            }
            Some(Kind::BucketAccess) => {
                let spec: BucketAccessSpec = self.judge(node, &id)?;
                Ok(Vec::from_iter(spec.buckets.iter().map(|it| format!("{:?} on {}", it.access, it.name))).join(", "))
            }
            _ => {
                let message = "expected Bucket or BucketAccess in a team's directory".into();
                Err(finding(node, "kind", ProblemCause::UnknownKind, message))
            }
        }
    }

    fn judge<S: Spec>(&mut self, node: &Node, id: &ClaimId) -> Result<S, Vec<Finding>> {
        let spec = teams::judge(node, &id.namespace)?;
        if !self.seen.insert((S::KIND.word(), id.clone())) {
            return Err(finding(
                node,
                "metadata.name",
                ProblemCause::DuplicateName,
                "duplicate name; rename this resource".into(),
            ));
        }
        Ok(spec)
    }

    /// Checks each Bucket against its class. On Kubernetes, a team usually has no copy of the class.
    pub fn admit(self, drafts: &[Draft], source: &Source, checked: &mut Checked) {
        let classes = drafts.iter().filter_map(|it| if let Doc::Class(class) = &it.value { Some(class) } else { None });
        let classes = Vec::from_iter(classes);
        for (at, id, spec) in self.buckets {
            let class = classes.iter().find(|class| class.name == spec.class_name && !id.namespace.is_empty());
            match class.map(|class| class.admit(&id, &spec, None)) {
                Some(Ok(admitted)) => {
                    let remark =
                        if admitted.has_prefix { "" } else { ", which an administrator must assign to the team" };
                    checked.documents[at].says += &format!(", named {}{remark}", admitted.bucket);
                }
                Some(Err(Objection { field, cause, message })) => checked.report(at, field, cause, message),
                None if source.is_api_server() => checked.documents[at].says += ", whose limits were not checked",
                None => {
                    let message = format!("BucketClass {} does not exist or is invalid", spec.class_name);
                    checked.report(at, "spec.className".into(), ProblemCause::ClassNotFound, message);
                }
            }
        }
    }
}

impl Checked {
    /// Whether the input is a team's manifest, which needs no Site.
    pub fn has_only_claims(&self) -> bool {
        !self.documents.is_empty() && self.documents.iter().all(|it| CLAIM_KINDS.contains(&it.kind.as_str()))
    }
}
