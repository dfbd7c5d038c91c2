//! Separates the lifecycle rules of an external store into expiry, which sites share, and transitions, which stay there. Pure.
//!
//! This works on the XML, because the rules of other stores can have elements that S3 does not define.
use crate::s3::xml::Element;
use std::collections::BTreeSet;

const TRANSITIONS: [&str; 2] = ["Transition", "NoncurrentVersionTransition"];
/// The elements of a lifecycle rule that are not actions.
const SCOPE: [&str; 4] = ["ID", "Status", "Prefix", "Filter"];

fn is_transition(element: &Element) -> bool {
    TRANSITIONS.contains(&element.name.as_str())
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

/// Returns a configuration with only its transitions.
pub(super) fn only(document: &Element) -> Element {
    Element { children: with_actions(document, is_transition), ..Element::new("LifecycleConfiguration", "") }
}

/// Lists the transitions of each rule with its scope, but without its ID, which a write of the expiry rules can change.
pub(super) fn effects(document: &Element) -> BTreeSet<BTreeSet<String>> {
    let effect = |rule: Element| rule.children.iter().filter(|it| it.name != "ID").map(Element::to_string).collect();
    with_actions(document, is_transition).into_iter().map(effect).collect()
}

/// Gives every rule a filter if one has it. AWS refuses a configuration in which only some rules have the old form.
pub(super) fn unify_filters(document: &mut Element) {
    if document.children.iter().all(|rule| rule.child("Filter").is_none()) {
        return;
    }
    for rule in document.children.iter_mut().filter(|rule| rule.child("Filter").is_none()) {
        let children = Vec::from_iter(rule.take("Prefix"));
        rule.children.push(Element { children, ..Element::new("Filter", "") });
    }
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
    fn transitions_have_the_same_effect_in_a_rule_of_their_own() {
        let together = effects(&rules(&[expiry(365) + COLD]));
        assert_eq!(together, effects(&rules(&[expiry(1), LOGS.replace("logs<", "other<") + COLD])));
        assert_ne!(together, effects(&rules(&[expiry(365) + &COLD.replace("90", "91")])));
    }

    #[test]
    fn a_rule_of_the_old_form_gets_a_filter_beside_a_new_one() {
        let mut mixed = rules(&[expiry(9), format!("<ID>old</ID><Prefix>a/</Prefix>{COLD}")]);
        unify_filters(&mut mixed);
        assert_eq!(mixed, rules(&[expiry(9), format!("<ID>old</ID>{COLD}<Filter><Prefix>a/</Prefix></Filter>")]));
    }
}
