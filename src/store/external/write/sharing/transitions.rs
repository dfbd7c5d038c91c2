//! Separates the lifecycle rules of an external store into expiry, which sites share, and transitions, which stay there. Pure.
//!
//! This works on the XML, because other stores allow transitions that the bundled one would refuse.
use crate::external::xml::Element;

/// Each kind of transition, with the expiration that must come after it, and the element that has their days.
const KINDS: [(&str, &str, &str); 2] = [
    ("Transition", "Expiration", "Days"),
    ("NoncurrentVersionTransition", "NoncurrentVersionExpiration", "NoncurrentDays"),
];
/// The elements of a rule that are no actions.
const SCOPE: [&str; 4] = ["ID", "Status", "Prefix", "Filter"];

fn is_transition(element: &Element) -> bool {
    KINDS.iter().any(|(name, ..)| element.name == *name)
}

fn is_scope(element: &Element) -> bool {
    SCOPE.contains(&element.name.as_str())
}

/// Returns the rules with only the wanted actions. A rule that has none is left out.
fn with_actions(document: &Element, is_wanted: impl Fn(&Element) -> bool) -> Vec<Element> {
    let mut rules = Vec::from_iter(document.all("Rule").cloned());
    rules.retain_mut(|rule| {
        rule.children.retain(|child| is_scope(child) || is_wanted(child));
        !rule.children.iter().all(is_scope)
    });
    rules
}

/// Returns a configuration without its transitions.
pub(super) fn remove(document: &Element) -> Element {
    Element { children: with_actions(document, |action| !is_transition(action)), ..Element::new(&document.name, "") }
}

/// Adds the transitions of the `held` configuration to the shared rules. They stay in their rule if they still fit there, and
/// otherwise get a rule of their own.
pub(super) fn add(shared: &Element, held: &Element) -> Element {
    let mut rules = Vec::from_iter(shared.all("Rule").cloned());
    for mut own in with_actions(held, is_transition) {
        if let Some(rule) = rules.iter_mut().find(|rule| fits(&own, rule)) {
            rule.children.extend(own.children.into_iter().filter(is_transition));
            continue;
        }

        let mut number = 0;
        while !own.text("ID").is_empty() && rules.iter().any(|rule| rule.text("ID") == own.text("ID")) {
            number += 1;
            own.take("ID");
            own.children.insert(0, Element::new("ID", &format!("local-transition-{number}")));
        }
        rules.push(own);
    }

    // AWS refuses a configuration in which only some rules have the old form without a filter.
    if rules.iter().any(|rule| rule.child("Filter").is_some()) {
        for rule in rules.iter_mut().filter(|rule| rule.child("Filter").is_none()) {
            let children = Vec::from_iter(rule.take("Prefix"));
            rule.children.push(Element { children, ..Element::new("Filter", "") });
        }
    }
    Element { children: rules, ..Element::new("LifecycleConfiguration", "") }
}

/// Whether the transitions of `own` can be part of a shared rule.
fn fits(own: &Element, rule: &Element) -> bool {
    let has_same_id = !own.text("ID").is_empty() && own.text("ID") == rule.text("ID");
    let has_same_scope = own.text("Status") == rule.text("Status") && conditions(own) == conditions(rule);

    let is_in_order = KINDS.iter().all(|(transition, expiration, days)| {
        rule.child(expiration).is_none_or(|expiration| own.all(transition).all(|it| precedes(it, expiration, days)))
    });
    has_same_id && has_same_scope && is_in_order
}

/// Lists what selects the objects of a rule, in whichever form and order it is written.
fn conditions(rule: &Element) -> Vec<String> {
    let filter = rule.find("Filter/And").or(rule.child("Filter"));
    let all = rule.all("Prefix").chain(filter.iter().flat_map(|filter| &filter.children));
    let mut texts = Vec::from_iter(all.filter(|it| **it != Element::new("Prefix", "")).map(Element::to_string));
    texts.sort();
    texts
}

/// Whether S3 accepts a transition beside an expiration: it must be earlier, and both have days or both have dates.
fn precedes(transition: &Element, expiration: &Element, days: &str) -> bool {
    if expiration.child("Date").is_some() {
        return transition.child("Date").is_some() && transition.millis("Date") < expiration.millis("Date");
    }
    // Without days, the expiration only removes delete markers.
    let Ok(expires_after) = expiration.text(days).parse::<u32>() else { return true };

    // MinIO omits a number of days that is 0.
    transition.child("Date").is_none() && transition.text(days).parse().unwrap_or(0) < expires_after
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGS: &str = "<ID>logs</ID><Status>Enabled</Status><Filter><Prefix>logs/</Prefix></Filter>";
    const COLD: &str = "<Transition><Days>30</Days><StorageClass>STANDARD_IA</StorageClass></Transition>\
        <Transition><Days>90</Days><StorageClass>GLACIER</StorageClass></Transition>";

    fn rules(all: &[String]) -> Element {
        let all = all.join("</Rule><Rule>");
        Element::parse_any(format!("<LifecycleConfiguration><Rule>{all}</Rule></LifecycleConfiguration>").as_bytes())
            .unwrap()
    }

    fn expiry(days: u32) -> String {
        format!("{LOGS}<Expiration><Days>{days}</Days></Expiration>")
    }

    #[test]
    fn a_rule_with_several_transitions_shares_its_expiry() {
        let only_cold = format!("<ID>other</ID><Status>Enabled</Status><Filter></Filter>{COLD}");
        assert_eq!(remove(&rules(&[expiry(365) + COLD, only_cold])), rules(&[expiry(365)]));
    }

    #[test]
    fn transitions_stay_in_their_rule_while_they_precede_its_expiry() {
        let held = rules(&[expiry(365) + COLD]);
        assert_eq!(add(&rules(&[expiry(91)]), &held), rules(&[expiry(91) + COLD]));

        let apart = LOGS.replace("logs<", "local-transition-1<") + COLD;
        assert_eq!(add(&rules(&[expiry(90)]), &held), rules(&[expiry(90), apart.clone()]));
        let of_other_prefix = expiry(365).replace("logs/", "tmp/");
        let shared = rules(std::slice::from_ref(&of_other_prefix));
        assert_eq!(add(&shared, &held), rules(&[of_other_prefix, apart]));
    }

    #[test]
    fn transitions_outlast_the_shared_rules() {
        assert_eq!(add(&Element::default(), &rules(&[expiry(365) + COLD])), rules(&[format!("{LOGS}{COLD}")]));
    }

    #[test]
    fn a_rule_of_the_old_form_gets_a_filter_beside_a_new_one() {
        let held = rules(&[format!("<ID>old</ID><Prefix>a/</Prefix>{COLD}")]);
        let converted = format!("<ID>old</ID>{COLD}<Filter><Prefix>a/</Prefix></Filter>");
        assert_eq!(add(&rules(&[expiry(9)]), &held), rules(&[expiry(9), converted]));
    }
}
