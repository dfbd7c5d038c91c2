//! The page that shows which site is active, and starts switches and forced failovers.
use super::{Reply, Visit};
use crate::api::operations as api;
use crate::console::error::Result;
use isthmus_report::failover::{GroupReport, Topic};
use serde_json::{Value as Json, json};

pub async fn show(visit: &Visit<'_>) -> Result<Reply> {
    let groups = visit.client.call(api::LIST_FAILOVER_GROUPS, &[]).await?;
    Ok(Reply::Page("failover.html", json!({ "groups": Vec::from_iter(groups.iter().map(values)) })))
}

/// Returns a group's report for `outage.html`, with the problems and notes that its cards and its table do not show.
pub fn values(group: &GroupReport) -> Json {
    let is_shown = |message: &str| {
        matches!(
            group.topic_of(message),
            Some(Topic::Situation | Topic::Outage | Topic::LateWrites | Topic::SilentMember)
        )
    };
    let problems = group.problems.iter().filter(|problem| !is_shown(problem));
    let notes = group.notes.iter().filter(|note| !is_shown(note));

    let mut values = json!(group);
    values["has_problem"] = group.situation.is_problem().into();
    values["other_problems"] = json!(Vec::from_iter(problems));
    values["other_notes"] = json!(Vec::from_iter(notes));
    values
}

pub async fn allow(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::ALLOW_FAILOVER, &[]).await?;
    Ok(Reply::done("/failover", "Failovers are allowed here. Allow them at the other sites too."))
}

pub async fn deny(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::DENY_FAILOVER, &[("group", visit.params.required("group")?)]).await?;
    Ok(Reply::done("/failover", "This site has withdrawn its consent."))
}

pub async fn confirm(visit: &Visit<'_>) -> Result<Reply> {
    visit.client.call(api::CONFIRM_ROLE, &[("group", visit.params.required("group")?)]).await?;
    Ok(Reply::done("/failover", "Your confirmation was recorded."))
}

pub async fn switch(visit: &Visit<'_>) -> Result<Reply> {
    let [without, from_term] = ["without", "from_term"].map(|name| (name, visit.params.text(name)));
    let query = [("group", visit.params.required("group")?), ("to", visit.params.required("to")?), without, from_term];
    visit.client.call(api::START_SWITCH, &query).await?;
    Ok(Reply::done("/failover", "The switch has started."))
}

pub async fn force(visit: &Visit<'_>) -> Result<Reply> {
    let query = [("group", visit.params.required("group")?), ("lost", visit.params.required("lost")?)];
    let restores = visit.client.call(api::FORCE_FAILOVER, &query).await?.restores;
    if restores.is_empty() {
        return Ok(Reply::done("/failover", "The failover was forced."));
    }
    Ok(Reply::result(json!({ "restores": restores })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use isthmus_report::failover::Role;
    use storage_object::site_roles::{Group, Outage};

    #[test]
    fn a_message_is_left_out_for_its_topic_and_not_for_its_words() {
        let own = Group { outages: [("fra".into(), Outage::default())].into(), ..Group::default() };
        let mut group = GroupReport::new("site", &own, Role::Active, &[], 1);
        assert_eq!(group.problems.len(), 1);
        group.notes.push("the last switch was undone, because the local store is unreachable".into());

        let received: GroupReport = serde_json::from_value(json!(group)).unwrap();
        let shown = values(&received);
        assert_eq!(shown["remarks"][0]["topic"], "outage");
        assert_eq!((&shown["other_problems"], &shown["other_notes"]), (&json!([]), &json!(group.notes)));
    }
}
