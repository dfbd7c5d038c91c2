//! Hidden methods that were released. The product uses the functions that they call.
use crate::project::{self, Projection};
use crate::reconcile::{self, Descent, Item};
use crate::{Checkpoint, Scope, positions_to_commit, scopes_meet};
use storage_core::feed::Cursor;
use storage_model::version::VersionId;

impl Checkpoint {
    pub fn positions(&self) -> Option<(Cursor, Cursor)> {
        positions_to_commit(self)
    }
}

impl Scope {
    pub fn meets(&self, other: &Scope) -> bool {
        scopes_meet(self, other)
    }
}

impl Projection {
    pub fn of_origin(prefix: &str, source: &str, target: &str) -> Self {
        project::of_origin(prefix, source, target)
    }

    pub fn of_all_origins(self) -> Self {
        project::of_all_origins(self)
    }

    pub fn has_all_origins(&self) -> bool {
        project::has_all_origins(self)
    }
}

impl Item {
    pub fn is_deleted(&self) -> bool {
        reconcile::is_deleted(self)
    }

    pub fn is_deleted_in(&self, there: &[Item]) -> bool {
        reconcile::is_deleted_in(self, there)
    }
}

impl Descent {
    pub fn take_deleted_there(&mut self) -> Vec<(String, VersionId)> {
        std::mem::take(&mut self.deleted_there)
    }
}
