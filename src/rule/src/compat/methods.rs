//! Hidden methods that were released. The product uses the functions that they call.
use crate::check::{Checked, has_only_claims};
use crate::derived::is_derived_rule;
use crate::refs::{Refs, watched_refs};
use crate::watch_kube::cluster::{Cluster, may_write_status};
use crate::watch_kube::written::stored_spec;
use crate::watch_kube::{Object, site_ref};
use crate::{Rule, RuleSet, SiteDoc, check_bundled, is_peer_suspended};
use serde_json::Value as Json;

#[deprecated(note = "internal to isthmus")]
impl Checked {
    pub fn has_only_claims(&self) -> bool {
        has_only_claims(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Rule {
    pub fn is_derived(&self) -> bool {
        is_derived_rule(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl SiteDoc {
    pub fn check_bundled(&self) -> Result<(), &'static str> {
        check_bundled(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl RuleSet {
    pub fn is_peer_suspended(&self, name: &str) -> bool {
        is_peer_suspended(self, name)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Refs {
    pub fn watched(self, is_watched: bool) -> Self {
        watched_refs(self, is_watched)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Object {
    pub fn site_ref(&self) -> &str {
        site_ref(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Cluster {
    pub fn may_write_status(&self, kind: &str) -> bool {
        may_write_status(self, kind)
    }

    pub async fn spec(&self, kind: &str, name: &str) -> anyhow::Result<Option<Json>> {
        stored_spec(self, kind, name).await
    }
}
