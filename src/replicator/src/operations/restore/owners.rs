//! Finds out whether a bucket's name has had another owner since the restored time.
//!
//! A restore in place would then show one owner's objects to the other, and delete the other's.
use super::plan::incarnation_at;
use super::site::Site;
use crate::error::AdminError;
use isthmus_backend::ProvisionRequest;
use isthmus_backend::recovery_window::{Incarnation, Ownership};
use isthmus_report::restore::{RestoreReport, RestoreRequest};

impl Site {
    /// Whether the bucket that a restore writes in place has had another owner, or `None` if the store cannot tell.
    pub(super) async fn has_other_owner(&self, report: &RestoreReport) -> Result<Option<bool>, AdminError> {
        let RestoreReport { request, to, .. } = report;
        if request.target() != request.bucket {
            return Ok(Some(false));
        }

        let all = self.history(&request.bucket, None).overview().await?.incarnations;
        let first_user = if all.len() > 1 || request.from.is_some() {
            self.first_user_if_owner(&request.bucket).await?
        } else {
            None
        };

        // This site may have forgotten the bucket of that time, which a peer with a longer window still knows.
        let is_younger = all.first().is_some_and(|it| it.created_millis > *to);
        if is_younger && first_user.is_none() && request.from.is_some() {
            let there = self.history(&request.bucket, request.from.as_deref()).overview().await?.incarnations;
            let then = incarnation_at(&there, *to).and_then(|it| it.owner.as_ref());
            let now = all.last().and_then(|it| it.owner.as_ref());
            if then.zip(now).is_some_and(|(then, now)| differs_from_copy(then, now)) {
                return Ok(Some(true));
            }
        }
        Ok(has_changed_owner(&all, *to, first_user.as_deref()))
    }

    /// Returns the name of the site's first user, if the bucket exists and belongs to that user.
    async fn first_user_if_owner(&self, bucket: &str) -> Result<Option<String>, AdminError> {
        let Some(provisioning) = &self.members.provisioning else { return Ok(None) };
        let answer = provisioning.provision(ProvisionRequest::Describe { bucket: bucket.into() }).await?;
        let owner = answer.and_then(|it| it.settings?.owner);
        Ok(owner.filter(|it| it.is_first_user).map(|it| it.name))
    }
}

/// Returns the objection for a result of [`Site::has_other_owner`], if that calls for one. Pure.
pub(super) fn objection(request: &RestoreRequest, has_other_owner: Option<bool>) -> Option<String> {
    let verb = match has_other_owner {
        Some(false) => return None,
        Some(true) => "has had",
        None => "may have had",
    };
    Some(format!(
        "bucket {} {verb} another owner since that time, so a restore in place could reveal the objects of one owner to \
         the other, or delete them",
        request.bucket
    ))
}

/// Whether any of the buckets that have had a name since `time` has had another owner than the one of that time. Returns
/// `None` if an owner is unknown. `all` begins with the oldest. Pure.
fn has_changed_owner(all: &[Incarnation], time: u64, first_user: Option<&str>) -> Option<bool> {
    let Some(then) = incarnation_at(all, time) else { return Some(false) };
    for bucket in all.iter().skip_while(|it| it.id != then.id) {
        let was_assigned = bucket.owner.as_ref().is_some_and(|it| it.assigned_millis > time);
        if was_assigned || bucket.id != then.id && !is_same(then.owner.as_ref()?, bucket.owner.as_ref()?, first_user) {
            return Some(true);
        }
    }
    Some(false)
}

fn is_same(one: &Ownership, other: &Ownership, first_user: Option<&str>) -> bool {
    match (&one.team, &other.team) {
        (Some(one), Some(other)) => one.is_same(other),
        (None, None) => one.user.as_deref().or(first_user) == other.user.as_deref().or(first_user),
        _ => false,
    }
}

/// Whether a peer's copy names another owner than this site's bucket. A copy need not record one, and it adds a remark in
/// parentheses to the name of a user whom its site does not know. Pure.
fn differs_from_copy(copy: &Ownership, own: &Ownership) -> bool {
    fn name(user: &str) -> &str {
        user.split_once('(').map_or(user, |(name, _)| name)
    }

    if let (Some(theirs), Some(ours)) = (&copy.team, &own.team) {
        return (&theirs.class, &theirs.namespace) != (&ours.class, &ours.namespace);
    }
    copy.user.as_deref().zip(own.user.as_deref()).is_some_and(|(theirs, ours)| name(theirs) != name(ours))
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::team_buckets::Team;

    /// Returns buckets that were created at 0, 100, 200 and so on. `-` has no recorded user, `?` is from a store that
    /// reports no owner, and `team-` begins the namespace of a team.
    fn buckets(owners: &str) -> Vec<Incarnation> {
        let bucket = |(index, name): (usize, &str)| Incarnation {
            id: index.to_string(),
            created_millis: 100 * index as u64,
            owner: (name != "?").then(|| Ownership {
                user: (name != "-").then(|| name.into()),
                team: name.strip_prefix("team-").map(|name| Team { namespace: name.into(), ..Team::default() }),
                assigned_millis: 0,
            }),
            ..Incarnation::default()
        };
        owners.split(' ').enumerate().map(bucket).collect()
    }

    #[test]
    fn every_later_bucket_of_the_name_must_have_the_same_owner() {
        for (owners, time, expected) in [
            ("ann ann", 50, Some(false)),
            ("ann bob", 50, Some(true)),
            ("ann bob", 150, Some(false)),
            ("ann bob ann", 50, Some(true)),
            ("- admin", 50, Some(false)),
            ("- bob", 50, Some(true)),
            ("team-a team-a", 50, Some(false)),
            ("team-a team-b", 50, Some(true)),
            ("team-a -", 50, Some(true)),
            ("?", 50, Some(false)),
            ("? ?", 50, None),
        ] {
            assert_eq!(has_changed_owner(&buckets(owners), time, Some("admin")), expected, "{owners} at {time}");
        }
    }

    #[test]
    fn an_assignment_to_a_team_changes_the_owner() {
        let mut all = buckets("team-a");
        all[0].owner.as_mut().unwrap().assigned_millis = 60;
        assert_eq!([50, 60].map(|time| has_changed_owner(&all, time, None)), [Some(true), Some(false)]);
    }

    #[test]
    fn a_copy_differs_only_if_it_names_somebody_else() {
        let differs = |owners| {
            let all = Vec::from_iter(buckets(owners).into_iter().filter_map(|it| it.owner));
            differs_from_copy(&all[0], &all[1])
        };
        assert_eq!(
            ["ann bob", "team-a team-b", "ann(elsewhere) ann", "- bob"].map(differs),
            [true, true, false, false]
        );
    }
}
