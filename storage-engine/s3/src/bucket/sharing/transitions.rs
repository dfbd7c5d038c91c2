//! Joins the expiry rules that sites share with the transitions of one store, bundled or external. Pure.
use s3s::dto::{LifecycleRule, Tag};

/// Adds the transitions of the `held` rules to the shared ones. They stay in their rule if they still fit there, and
/// otherwise get a rule of their own.
pub fn add(mut rules: Vec<LifecycleRule>, held: Vec<LifecycleRule>) -> Vec<LifecycleRule> {
    for mut own in held.into_iter().filter(has_transitions) {
        if let Some(rule) = rules.iter_mut().find(|rule| can_join_rule(&own, rule)) {
            rule.transitions = own.transitions;
            rule.noncurrent_version_transitions = own.noncurrent_version_transitions;
            continue;
        }

        (own.expiration, own.noncurrent_version_expiration, own.abort_incomplete_multipart_upload) = (None, None, None);
        let mut number = 0;
        while rules.iter().any(|rule| rule.id == own.id) {
            number += 1;
            own.id = Some(format!("local-transition-{number}"));
        }
        rules.push(own);
    }
    rules
}

fn has_transitions(rule: &LifecycleRule) -> bool {
    let of_older = rule.noncurrent_version_transitions.as_ref();
    rule.transitions.as_ref().is_some_and(|all| !all.is_empty()) || of_older.is_some_and(|all| !all.is_empty())
}

/// Whether the transitions of `own` can be part of a shared rule.
fn can_join_rule(own: &LifecycleRule, rule: &LifecycleRule) -> bool {
    let has_same_id = own.id.is_some() && own.id == rule.id;
    let has_same_scope = own.status == rule.status && Scope::of(own) == Scope::of(rule);
    has_same_id && has_same_scope && transitions_precede_expiry(own, rule)
}

/// The filter of a lifecycle rule, normalized so that the forms and orders that different stores write compare equal.
#[derive(PartialEq)]
struct Scope {
    prefix: String,
    tags: Vec<Tag>,
    above_bytes: Option<i64>,
    below_bytes: Option<i64>,
}

impl Scope {
    fn of(rule: &LifecycleRule) -> Scope {
        let filter = rule.filter.clone().unwrap_or_default();
        let and = filter.and.unwrap_or_default();
        let prefix = [rule.prefix.clone(), filter.prefix, and.prefix].into_iter().flatten().find(|it| !it.is_empty());
        let mut tags = and.tags.unwrap_or_default();
        tags.extend(filter.tag);
        tags.sort_by(|a, b| a.key.cmp(&b.key));
        Scope {
            prefix: prefix.unwrap_or_default(),
            tags,
            above_bytes: filter.object_size_greater_than.or(and.object_size_greater_than),
            below_bytes: filter.object_size_less_than.or(and.object_size_less_than),
        }
    }
}

/// Whether S3 accepts the transitions of `own` beside the expirations of `rule`: they must be earlier, and both must have
/// days or both dates. MinIO omits a number of days that is 0, and `None` sorts first.
fn transitions_precede_expiry(own: &LifecycleRule, rule: &LifecycleRule) -> bool {
    let expiration = rule.expiration.clone().unwrap_or_default();
    let of_latest = own.transitions.iter().flatten().all(|it| match (expiration.days, &expiration.date) {
        (Some(_), _) => it.date.is_none() && it.days < expiration.days,
        (None, Some(_)) => it.date.is_some() && it.date < expiration.date,
        // The expiration only removes delete markers.
        (None, None) => true,
    });

    let days = rule.noncurrent_version_expiration.as_ref().and_then(|expiration| expiration.noncurrent_days);
    let mut of_older = own.noncurrent_version_transitions.iter().flatten();
    of_latest && of_older.all(|it| days.is_none() || it.noncurrent_days < days)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::from_xml;
    use s3s::dto::BucketLifecycleConfiguration;

    const LOGS: &str = "<ID>logs</ID><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>";
    const COLD: &str = "<Transition><Days>30</Days><StorageClass>STANDARD_IA</StorageClass></Transition>\
        <Transition><Days>90</Days><StorageClass>GLACIER</StorageClass></Transition>";

    fn rules(all: &[&str]) -> Vec<LifecycleRule> {
        let text =
            format!("<LifecycleConfiguration><Rule>{}</Rule></LifecycleConfiguration>", all.join("</Rule><Rule>"));
        from_xml::<BucketLifecycleConfiguration>(&text).unwrap().rules
    }

    fn expiry(days: u32) -> String {
        format!("{LOGS}<Expiration><Days>{days}</Days></Expiration>")
    }

    #[test]
    fn transitions_stay_in_their_rule_while_they_precede_its_expiry() {
        let held = rules(&[&(expiry(365) + COLD)]);
        assert_eq!(add(rules(&[&expiry(91)]), held.clone()), rules(&[&(expiry(91) + COLD)]));

        let apart = LOGS.replace("logs<", "local-transition-1<") + COLD;
        let by_date = format!("{LOGS}<Expiration><Date>2040-01-01T00:00:00Z</Date></Expiration>");
        for shared in [expiry(90), expiry(365).replace("logs/", "tmp/"), by_date] {
            assert_eq!(add(rules(&[&shared]), held.clone()), rules(&[&shared, &apart]));
        }
    }

    #[test]
    fn a_rule_is_recognized_in_the_form_that_its_store_gives_it() {
        let held = rules(&[&format!("<ID>logs</ID><Status>Enabled</Status><Prefix>logs/</Prefix>{COLD}")]);
        assert_eq!(add(rules(&[&expiry(91)]), held), rules(&[&(expiry(91) + COLD)]));
    }

    #[test]
    fn transitions_outlast_the_shared_rules() {
        assert_eq!(add(Vec::new(), rules(&[&(expiry(365) + COLD)])), rules(&[&format!("{LOGS}{COLD}")]));
    }
}
