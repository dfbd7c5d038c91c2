//! Computes the status of a StoreUser resource, without I/O.
use super::condition::{first_failing, verdict};
use super::kstatus::conditions;
use super::view::View;
use isthmus_replicator::state::store_users::{UserState, UserStates};
use isthmus_rule::resource::store_user::StoreUserStatus;
use isthmus_rule::watch_kube::Object;
use storage_core::access::user_policy_warnings;

/// Returns the status of a StoreUser. It is Ready once the store has accepted its current spec, and that condition's
/// message then has the warnings about its policy.
pub(crate) fn status(view: &View<'_>, object: &Object, states: &UserStates) -> StoreUserStatus {
    let mut all = Vec::from(view.validity(object));
    let current =
        states.get(&object.name).filter(|(applied, _)| view.resources.users.get(&object.name) == Some(applied));
    all.push(first_failing(&all).unwrap_or_else(|| match current {
        None => verdict("Ready", "Unknown", "Applying", "the user is being sent to the store"),
        Some((_, UserState::Unknown(why))) => verdict("Ready", "Unknown", "StoreUnavailable", why),
        Some((_, UserState::Rejected(reason, why))) => verdict("Ready", "False", reason, why),
        Some((user, UserState::Active)) if user.disabled => {
            verdict("Ready", "False", "Disabled", "spec.disabled is true")
        }
        Some((user, UserState::Active)) => {
            let warnings =
                user.policy.iter().flat_map(user_policy_warnings).map(|text| format!("spec.policy: {text}."));
            verdict("Ready", "True", "Active", Vec::from_iter(warnings).join(" "))
        }
    }));
    StoreUserStatus {
        observed_generation: i64::try_from(object.generation).ok(),
        conditions: conditions(all, object, view.now),
    }
}
