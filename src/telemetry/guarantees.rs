//! Metrics of the rules that have a deciding site or replicate synchronously, derived from the status report at each scrape.
use isthmus_report::guarantee::GuaranteeReport;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RuleLabels {
    rule: String,
    bucket: String,
}

/// Adds the metrics of these rules. A state that is not known has no series.
pub(super) fn add(all: &mut Registry, site: &str, rules: &[GuaranteeReport]) {
    let [conditional, deciding, synchronous, degraded] = [(); 4].map(|()| Family::<RuleLabels, Gauge>::default());
    for rule in rules {
        let labels = RuleLabels { rule: rule.rule.clone(), bucket: rule.bucket.clone() };
        if let Some(works) = rule.conditional_writes.as_ref().and_then(|state| state.works) {
            conditional.get_or_create(&labels).set(works.into());
            deciding.get_or_create(&labels).set((works && rule.deciding_site.as_deref() == Some(site)).into());
        }
        if let Some(works) = rule.synchronous.as_ref().and_then(|state| state.works) {
            synchronous.get_or_create(&labels).set(works.into());
        }
        if let Some(is_degraded) = rule.is_degraded {
            degraded.get_or_create(&labels).set(is_degraded.into());
        }
    }
    all.register("rule_conditional_writes_available", "1 if a site decides the rule's conditional writes", conditional);
    all.register("rule_deciding", "1 if this site decides the rule's conditional writes", deciding);
    all.register("rule_synchronous_available", "1 if the rule's writes can be replicated synchronously", synchronous);
    all.register("rule_synchronous_degraded", "1 if acknowledged writes are not at enough peers", degraded);
}
