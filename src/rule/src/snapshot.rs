//! The active resources at one moment.
use crate::accept::Doc;
use crate::bucket_class::Class;
use crate::failover_group::DeclaredGroup;
use crate::requested::Requested;
use crate::resource::rule_options::RuleOptions;
use crate::site_replication::SiteGroup;
use crate::site_replication::recovery_window::RuleWindow;
use crate::{Problem, RuleSet, refs};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The options of the rules that set any, by the rule's name.
pub type OptionsByRule = BTreeMap<String, RuleOptions>;

/// The active resources and any validation problems. Values that the released [`RuleSet`] has no field for go here.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    pub rules: RuleSet,
    pub problems: Vec<Problem>,
    /// The active resources by `kind/namespace/name`, which are saved in the journal for restarts.
    pub accepted: Arc<BTreeMap<String, AcceptedSpec>>,
    pub rule_options: OptionsByRule,
    /// `maxConnections` of the Peers that set it, by their names.
    pub connection_limits: BTreeMap<String, usize>,
    /// The windows that rules give their buckets, by the rule's name. They also count while a rule lacks its Peer.
    pub rule_windows: BTreeMap<String, RuleWindow>,
    pub(crate) site_groups: BTreeMap<String, SiteGroup>,
    pub(crate) failover_groups: BTreeMap<String, DeclaredGroup>,
    pub(crate) classes: BTreeMap<String, Class>,
    pub(crate) unmet: Vec<Requested>,
}

/// The last valid version of a resource.
#[derive(Clone, Debug, PartialEq)]
pub struct AcceptedSpec {
    /// The generation, which increases with each change of the spec.
    pub generation: u64,
    /// The resource and its location as JSON (`StoredDocument` in `judge.rs`).
    pub spec: String,
}

impl Snapshot {
    /// Whether every resource could be read, so that one missing from the snapshot is known not to exist.
    pub fn is_complete(&self) -> bool {
        self.problems.iter().all(refs::is_missing)
    }

    /// Adds the values of a resource that are not part of the rule set.
    pub(crate) fn add(&mut self, value: &Doc) {
        let name = || value.id().1.to_owned();
        match value {
            Doc::Rule(rule, options) if options.has_any() => {
                self.rule_options.insert(name(), options.clone());
                self.rule_windows.extend(RuleWindow::of(rule, options).map(|window| (name(), window)));
            }
            Doc::Peer(_, Some(limit)) => _ = self.connection_limits.insert(name(), *limit),
            Doc::SiteGroup(group) => _ = self.site_groups.insert(name(), (**group).clone()),
            Doc::FailoverGroup(group) => _ = self.failover_groups.insert(name(), group.clone()),
            Doc::Class(class) => _ = self.classes.insert(name(), class.clone()),
            _ => {}
        }
    }

    pub fn site_groups(&self, site: &str) -> Vec<SiteGroup> {
        self.site_groups.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    pub fn failover_groups(&self, site: &str) -> Vec<DeclaredGroup> {
        self.failover_groups.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    pub fn classes(&self, site: &str) -> Vec<Class> {
        self.classes.values().filter(|it| it.spec.site_ref.name == site).cloned().collect()
    }

    /// Returns the options that rules ask for without getting them, except those that belong to another Site.
    pub fn unmet(&self, site: &str) -> Vec<Requested> {
        self.unmet.iter().filter(|it| it.site == site || !self.rules.sites.contains_key(&it.site)).cloned().collect()
    }
}
