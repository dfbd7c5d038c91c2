//! SiteReplication resources as plain values: what each peer may do, and the rule and grant that a bucket gets. Pure.
pub mod ordering;
pub mod recovery_window;

use super::accept::{UnusableField, is_on, parse_duration, parse_rate};
use super::bucket_class::Class;
use super::cause::ProblemCause;
use super::days::window_days;
use super::resource::replication_rule::{Exclusive, Ordering, TransferClass};
use super::resource::site_replication::{Buckets, PeerDirection, SiteReplication, SiteReplicationSpec};
use super::uid::derive_uid;
use super::{Destination, Direction, Filter, Grant, Objection, PeerDoc, Replicate, Resources, Rule, SiteDoc};
use isthmus_drill as drill;
use isthmus_report::Kind;
use ordering::Choices;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use storage_core::bucket_pattern;
use storage_core::shared_buckets::{ClassScope, Scope, Window, Windows};

/// The beginning of the name of every generated rule. No resource can have a colon in its name.
const RULE_PREFIX: &str = "site:";

/// Returns the name of the generated rule for a bucket and a Peer.
pub fn rule_name(bucket: &str, peer: &str) -> String {
    format!("{RULE_PREFIX}{bucket}:{peer}")
}

/// Whether a rule was generated for a SiteReplication.
pub fn is_generated(rule_name: &str) -> bool {
    rule_name.starts_with(RULE_PREFIX)
}

/// Bucket names, and patterns that end in `*`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub include: Vec<String>,
    pub exclude: Vec<String>,
}

impl Selection {
    /// Whether a bucket is included and not excluded. The bucket of a drill never is.
    pub fn contains(&self, bucket: &str) -> bool {
        let is_ordinary = !bucket.starts_with(drill::PREFIX) && !bucket.contains('*');
        is_ordinary && bucket_pattern::selects(&self.include, &self.exclude, bucket)
    }
}

/// A SiteReplication.
#[derive(Clone, Debug, PartialEq)]
pub struct SiteGroup {
    pub name: String,
    pub spec: SiteReplicationSpec,
    /// The template as a rule without a name, a bucket and a destination.
    rule: Rule,
}

impl SiteGroup {
    /// Converts a resource that satisfies its schema and its CEL rules.
    pub fn accept(resource: SiteReplication, generation: u64) -> Result<Self, UnusableField> {
        let spec = resource.spec;
        let names_buckets = spec.buckets.include.iter().all(|pattern| !pattern.ends_with('*'));
        if spec.overrides.is_some() && !(names_buckets && spec.peers.is_empty() && !is_on(&spec.introductions)) {
            let message = "use it in a resource of its own, without peers, that lists its buckets by name".into();
            return Err(UnusableField { field: "spec.overrides", message });
        }

        let template = &spec.template;
        let rule = Rule {
            uid: resource.metadata.uid.unwrap_or_default(),
            name: String::new(),
            site: spec.site_ref.name.clone(),
            bucket: String::new(),
            active_active: false,
            priority: 0,
            filter: Filter::default(),
            direction: Direction::Send,
            destinations: Vec::new(),
            replicate: Replicate {
                delete_markers: is_on(&template.replicate.delete_markers),
                version_deletes: is_on(&template.replicate.version_deletes),
                tags: true,
                object_lock: true,
                existing_objects: true,
                bucket_documents: false,
            },
            // A member may be unable to reach the site that wrote a version, and that site may be lost.
            forward_all: true,
            read_from_peers: is_on(&template.read_from_peers),
            is_bulk: template.transfer_class == TransferClass::Bulk,
            commit_order: false,
            is_per_key: false,
            deletes_since: 0,
            brake_release: 0,
            bandwidth: parse_rate("spec.template.bandwidthLimit", &template.bandwidth_limit)?,
            rpo_millis: template.recovery_point_objective.as_ref().and_then(parse_duration),
            deciding_site: None,
            decides_locally: template
                .conditional_writes
                .as_ref()
                .is_some_and(|it| it.exclusive == Some(Exclusive::WithinSite)),
            synchronous: None,
            kms_key: None,
            recovery_window: None,
            awaits_default_forward: false,
            suspend: spec.suspend,
            generation,
        };
        Ok(SiteGroup { name: resource.metadata.name.unwrap_or_default(), spec, rule })
    }

    pub(super) fn summary(&self) -> String {
        let peers = self.spec.peers.iter().map(|peer| format!("{} {}", peer.direction.preposition(), peer.name));
        format!("buckets {} {}", self.spec.buckets.summary(), Vec::from_iter(peers).join(", "))
    }

    /// Returns the conflicts with the rule set, and with the groups whose names sort before this one.
    pub(super) fn objections(&self, rules: &Resources, earlier: &[Self]) -> Vec<Objection> {
        let Some(site) = rules.sites.get(&self.spec.site_ref.name) else { return Vec::new() };
        if let Some((field, message)) = self.needs_bundled_store().filter(|_| site.external.is_some()) {
            return vec![Objection { field: format!("spec.{field}"), cause: ProblemCause::InvalidSpec, message }];
        }
        let of_peer = |(position, name): (usize, &String)| {
            let (cause, message) = self.resolve(name, site, rules, earlier).err()?;
            Some(Objection { field: format!("spec.peers[{position}].name"), cause, message })
        };
        self.spec.peers.iter().map(|peer| &peer.name).enumerate().filter_map(of_peer).collect()
    }

    /// Returns a field that a site on an external store must not set, and the message that says so.
    pub fn needs_bundled_store(&self) -> Option<(&'static str, String)> {
        let fields = [
            (self.spec.recovery_window.is_some(), "recoveryWindow", "set it at a peer"),
            (self.spec.overrides.is_some(), "overrides", "set a bucket's windows at a peer"),
            (self.spec.history_window.is_some(), "historyWindow", "set a lifecycle rule instead"),
            (is_on(&self.spec.accounts), "accounts", "manage users with the store's own tools"),
            (self.rule.read_from_peers, "template.readFromPeers", "remove it"),
        ];
        let (_, field, remedy) = fields.into_iter().find(|(is_set, ..)| *is_set)?;
        Some((field, format!("{field} needs the bundled store; {remedy}")))
    }

    /// Returns a nameless resource with all defaults. Its template is that of the buckets of a BucketClass.
    fn defaults(site: &str) -> Option<SiteGroup> {
        let spec = serde_json::from_value(serde_json::json!({"siteRef": {"name": site}})).ok()?;
        SiteGroup::accept(SiteReplication::new("", spec), 1).ok()
    }

    /// Whether the resource lists a Peer.
    pub fn has(&self, peer: &str) -> bool {
        self.spec.peers.iter().any(|listed| listed.name == peer)
    }

    /// Whether the resource selects a bucket.
    pub fn selects(&self, bucket: &str) -> bool {
        bucket_pattern::selects(&self.spec.buckets.include, &self.spec.buckets.exclude, bucket)
    }

    /// Whether the resource lets any peer write to a bucket.
    pub(crate) fn receives(&self, bucket: &str) -> bool {
        self.spec.peers.iter().any(|listed| listed.direction != PeerDirection::Send) && self.selects(bucket)
    }

    /// Returns a listed Peer, or the cause and message that say why it is left out.
    fn resolve<'a>(
        &self,
        name: &str,
        site: &SiteDoc,
        rules: &'a Resources,
        earlier: &[SiteGroup],
    ) -> Result<&'a PeerDoc, (ProblemCause, String)> {
        if rules.foreign.contains_key(name) {
            let message = "site replication needs a replicator at both sites; replicate each bucket with a rule";
            return Err((ProblemCause::InvalidSpec, message.into()));
        }
        if let Some(other) = earlier.iter().find(|other| other.spec.site_ref == self.spec.site_ref && other.has(name)) {
            let message = format!("SiteReplication {} also lists Peer {name}; remove it from one of them", other.name);
            return Err((ProblemCause::PeerInUse, message));
        }
        match rules.peers.get(name) {
            Some(peer) if peer.site_id != site.site_id => Ok(peer),
            Some(_) => {
                Err((ProblemCause::TargetIsSource, format!("Peer {name} is this site itself; remove it from the list")))
            }
            None => Err((
                ProblemCause::PeerNotFound,
                format!("Peer {name} does not exist or is invalid; connect that site, or remove it from the list"),
            )),
        }
    }

    /// Returns the options of `isthmus replicate --all` with which a peer agrees to the same, each after a space.
    /// Each site chooses its own windows and proxied reads, so this site's are only suggested to a new two-way member.
    pub fn options_for_peer(&self, direction: PeerDirection, is_new: bool, is_external: bool) -> String {
        let spec = &self.spec;
        let mut options = Vec::new();
        if spec.buckets.include != ["*"] {
            options.push(format!("include '{}'", spec.buckets.include.join(",")));
        }
        if !spec.buckets.exclude.is_empty() {
            options.push(format!("exclude '{}'", spec.buckets.exclude.join(",")));
        }
        let is_both = direction == PeerDirection::Both;
        for (kind, window) in [("history", &spec.history_window), ("recovery", &spec.recovery_window)] {
            options.extend(window.iter().filter(|_| is_both && is_new).map(|window| format!("{kind}-window {window}")));
        }
        if let Some(ordering) = spec.template.ordering.as_ref().filter(|_| direction != PeerDirection::Send) {
            options
                .push(format!("ordering {}", if *ordering == Ordering::CommitOrder { "commit-order" } else { "none" }));
        }
        if is_both && self.rule.decides_locally {
            options.push("exclusive within-site".into());
        }
        let switches = [
            ("settings", is_on(&spec.settings), is_both),
            // The peer must keep sharing accounts with its other peers.
            ("accounts", if is_external { is_both } else { is_on(&spec.accounts) }, is_both),
            ("introductions", is_both && is_on(&spec.introductions), is_both),
            ("read-from-peers", is_both && is_new && self.rule.read_from_peers, false),
        ];
        let changed = switches.into_iter().filter(|(_, is_on, default)| is_on != default);
        options.extend(changed.map(|(name, is_on, _)| format!("{}{name}", if is_on { "" } else { "no-" })));
        options.iter().flat_map(|option| [" --", option.as_str()]).collect()
    }
}

impl Buckets {
    /// Describes the selection, such as `* except scratch-*`.
    pub(super) fn summary(&self) -> String {
        let except = if self.exclude.is_empty() { "" } else { " except " };
        format!("{}{except}{}", self.include.join(", "), self.exclude.join(", "))
    }
}

impl PeerDirection {
    /// The word of the option that selects this direction.
    pub fn preposition(self) -> &'static str {
        match self {
            PeerDirection::Both => "with",
            PeerDirection::Send => "to",
            PeerDirection::Receive => "from",
        }
    }

    /// The same direction as the peer sees it.
    pub fn mirrored(self) -> PeerDirection {
        match self {
            PeerDirection::Both => PeerDirection::Both,
            PeerDirection::Send => PeerDirection::Receive,
            PeerDirection::Receive => PeerDirection::Send,
        }
    }
}

/// What this site agrees to share with one peer. Apart from `classes`, the fields describe only the SiteReplication.
#[derive(Clone, Debug, PartialEq)]
pub struct Member {
    /// The name of the SiteReplication, or empty if only classes list the peer.
    pub resource: String,
    /// The name of the Peer.
    pub peer: String,
    pub site_id: String,
    pub direction: PeerDirection,
    pub sends: bool,
    pub receives: bool,
    pub buckets: Selection,
    pub settings: bool,
    pub accounts: bool,
    /// Whether this site runs on an external store.
    pub is_external: bool,
    /// Whether the peer introduces other sites here, and is introduced to them.
    pub introductions: bool,
    pub history_days: Option<u32>,
    /// All recovery windows of this site.
    pub windows: Arc<Windows>,
    pub version_deletes: bool,
    /// Whether the SiteReplication, the Peer or the Site is suspended.
    pub is_suspended: bool,
    pub group: Arc<SiteGroup>,
    /// The BucketClasses that list the peer. Their buckets and settings travel in both directions.
    pub classes: Vec<Arc<Class>>,
    /// The source of the template for the classes' buckets.
    defaults: Option<Arc<SiteGroup>>,
    orderings: Choices,
    own_site_id: String,
}

/// Returns the peers that the Site named `site` replicates with as a whole.
pub fn members(snapshot: &Resources, site: &str) -> Vec<Member> {
    let Some(own) = snapshot.sites.get(site) else { return Vec::new() };
    let groups = snapshot.site_groups(site);
    let windows = recovery_window::windows(snapshot, site).into();
    let mut members = Vec::new();
    for (position, group) in groups.iter().enumerate() {
        let shared = Arc::new(group.clone());
        for listed in &group.spec.peers {
            let peer = group.resolve(&listed.name, own, snapshot, &groups[..position]).ok();
            members.extend(peer.map(|peer| Member::new(&shared, listed.direction, own, peer, &windows, &groups)));
        }
    }
    members
}

/// Returns [`members`] with their classes, and the peers that only a BucketClass lists.
pub fn members_and_class_peers(snapshot: &Resources, site: &str) -> Vec<Member> {
    let mut all = members(snapshot, site);
    let Some((own, defaults)) = snapshot.sites.get(site).zip(SiteGroup::defaults(site).map(Arc::new)) else {
        return all;
    };
    let windows = recovery_window::windows(snapshot, site).into();
    let groups = snapshot.site_groups(site);
    for class in snapshot.classes(site).into_iter().filter(|_| own.external.is_none()).map(Arc::new) {
        for peer in class.peers.iter().filter_map(|name| defaults.resolve(name, own, snapshot, &[]).ok()) {
            if all.iter().all(|member| member.peer != peer.name) {
                let member = Member::new(&defaults, PeerDirection::Both, own, peer, &windows, &groups);
                all.push(Member { sends: false, receives: false, buckets: Selection::default(), ..member });
            }
            for member in all.iter_mut().filter(|member| member.peer == peer.name) {
                member.classes.push(class.clone());
                member.defaults = Some(defaults.clone());
            }
        }
    }
    all
}

/// Returns the Peers with which only a BucketClass replicates a bucket. The snapshot must have the derived rules.
pub fn class_peers_of(snapshot: &Resources, site: &str, bucket: &str) -> Vec<String> {
    let others = members_and_class_peers(snapshot, site).into_iter().filter(|it| it.rule(bucket, None).is_none());
    others.map(|it| it.peer).filter(|peer| snapshot.rules.contains_key(&rule_name(bucket, peer))).collect()
}

impl Member {
    fn new(
        group: &Arc<SiteGroup>,
        direction: PeerDirection,
        own: &SiteDoc,
        peer: &PeerDoc,
        windows: &Arc<Windows>,
        all_groups: &[SiteGroup],
    ) -> Member {
        let spec = &group.spec;
        Member {
            resource: group.name.clone(),
            peer: peer.name.clone(),
            site_id: peer.site_id.clone(),
            direction,
            sends: direction != PeerDirection::Receive,
            receives: direction != PeerDirection::Send,
            buckets: Selection { include: spec.buckets.include.clone(), exclude: spec.buckets.exclude.clone() },
            settings: is_on(&spec.settings),
            accounts: is_on(&spec.accounts) && own.external.is_none(),
            is_external: own.external.is_some(),
            introductions: is_on(&spec.introductions) && direction == PeerDirection::Both,
            history_days: window_days(&spec.history_window),
            windows: windows.clone(),
            version_deletes: group.rule.replicate.version_deletes,
            is_suspended: spec.suspend || peer.suspend || own.suspend,
            group: group.clone(),
            classes: Vec::new(),
            defaults: None,
            orderings: Choices::of(all_groups),
            own_site_id: own.site_id.clone(),
        }
    }

    /// Whether this site introduces the two members to each other.
    pub fn is_introduced_to(&self, other: &Member) -> bool {
        self.peer != other.peer && self.resource == other.resource && self.introductions && other.introductions
    }

    /// Whether the peer may remove other members here. It can already add a site, or create an administrator.
    pub fn shares_removals(&self) -> bool {
        self.introductions || self.accounts && self.direction == PeerDirection::Both
    }

    /// Whether the removal of one of two members spreads to the other.
    pub fn is_in_group_of(&self, other: &Member) -> bool {
        let is_related = self.resource == other.resource || self.accounts && other.accounts;
        self.peer != other.peer && is_related && self.shares_removals() && other.shares_removals()
    }

    /// Whether a bucket has an explicit recovery window at this site.
    pub fn recovers(&self, bucket: &str, class: Option<&str>) -> bool {
        self.windows.recovery_days(bucket, class).is_some()
    }

    /// Whether commit order was chosen for a bucket or given up, or `None` if no resource says.
    pub fn chosen_order(&self, bucket: &str, class: Option<&str>) -> Option<bool> {
        let of_group = self.group.spec.template.ordering.as_ref().filter(|_| self.buckets.contains(bucket));
        let own = self.class(class).and_then(|class| class.spec.ordering.as_ref()).or(of_group);
        self.orderings.orders(bucket, own)
    }

    /// Returns the days of the recovery window that the buckets of the SiteReplication have, unless they have their own setting.
    pub fn recovery_days(&self) -> Option<u32> {
        let Selection { include, exclude } = &self.buckets;
        let covers = |it: &&Window| {
            (it.include == *include || it.include == ["*"]) && it.exclude.iter().all(|it| exclude.contains(it))
        };
        self.windows.general.iter().filter(covers).map(|it| it.days).max().filter(|_| !self.resource.is_empty())
    }

    /// Whether a bucket of the SiteReplication must have no recovery window.
    pub fn has_unprotected_bucket(&self) -> bool {
        self.windows.unprotected().any(|bucket| self.buckets.contains(bucket))
    }

    /// Returns what the peer may know about the buckets in which this site accepts its permanent deletes.
    pub fn disclosed_windows(&self) -> Vec<Window> {
        let may_be_shared = |bucket: &&String| self.buckets.contains(bucket) || !self.classes.is_empty();
        let mut windows = self.windows.general.clone();
        for window in &mut windows {
            window.include.retain(|pattern| pattern.ends_with('*') || self.buckets.contains(pattern));
            window.exclude.extend(self.windows.unprotected().filter(may_be_shared).cloned());
            window.class.take_if(|class| self.class(Some(class)).is_none());
        }
        windows.retain(|window| !window.include.is_empty() || window.class.is_some());

        // The peer only asks whether a bucket has a window, so one entry for each length is enough.
        let mut by_days = BTreeMap::<u32, Vec<String>>::new();
        for (bucket, own) in self.windows.named.iter().filter(|(bucket, _)| self.buckets.contains(bucket)) {
            if let Some(days) = own.recovery.as_ref().and_then(|window| window.days) {
                by_days.entry(days).or_default().push(bucket.clone());
            }
        }
        windows.extend(by_days.into_iter().map(|(days, include)| Window { include, days, ..Window::default() }));
        windows
    }

    /// Whether the template lets this site decide its conditional writes by itself.
    pub fn decides_locally(&self) -> bool {
        self.group.rule.decides_locally
    }

    /// Whether the peer may send any bucket here.
    pub fn receives_any(&self) -> bool {
        self.receives || !self.classes.is_empty()
    }

    /// Returns what the store must share with the peer.
    pub fn scopes(&self) -> Vec<Scope> {
        let Member { sends, receives, settings, history_days, .. } = *self;
        let Selection { include, exclude } = self.buckets.clone();
        let of_classes = self.classes.iter().map(|class| Scope {
            sends: true,
            receives: true,
            settings: true,
            history_days: class.history_days,
            class: Some(ClassScope {
                name: class.name.clone(),
                namespaces: class.spec.namespaces.clone(),
                prefix: class.spec.bucket_name_prefix.clone(),
                allows_public: class.spec.allow.public_access,
            }),
            ..Scope::default()
        });
        of_classes.chain([Scope { include, exclude, sends, receives, settings, history_days, class: None }]).collect()
    }

    fn class(&self, name: Option<&str>) -> Option<&Arc<Class>> {
        self.classes.iter().find(|class| Some(class.name.as_str()) == name)
    }

    /// Returns the rule that sends a bucket of this class to the peer, if this site agrees to that. If the SiteReplication
    /// selects the bucket too, its template applies, with the RPO of the class.
    pub fn rule(&self, bucket: &str, class: Option<&str>) -> Option<Rule> {
        let class = self.class(class);
        let is_selected = self.sends && self.buckets.contains(bucket);
        let template = if is_selected { &self.group.rule } else { &class.and(self.defaults.as_ref())?.rule };
        let to = Destination::new(&self.peer, bucket);
        Some(Rule {
            // The link keeps its position when the peer moves to another resource.
            uid: derive_uid(&self.own_site_id, Kind::SiteReplication.word(), &self.site_id, bucket),
            name: rule_name(bucket, &self.peer),
            bucket: bucket.into(),
            active_active: self.receives,
            destinations: vec![to],
            rpo_millis: class.and_then(|class| class.rpo_millis).or(template.rpo_millis),
            // A suspended SiteReplication stops the whole exchange with the peer.
            suspend: self.group.rule.suspend,
            ..template.clone()
        })
    }

    /// Returns the grant that lets the peer write to a bucket, if this site agrees to that. Any member may have to relay.
    pub fn grant(&self, bucket: &str, class: Option<&str>) -> Option<Grant> {
        let is_selected = self.receives && self.buckets.contains(bucket);
        (is_selected || self.class(class).is_some()).then(|| Grant {
            bucket: bucket.into(),
            prefix: String::new(),
            origins: vec!["*".into()],
            deletes: true,
            version_deletes: is_selected && self.version_deletes || self.recovers(bucket, class),
            documents: false,
        })
    }

    /// Says how the peer can agree. `known_as` is the name of its Peer resource for this site.
    pub fn advice_for_peer(&self, known_as: &str, has_windows: bool) -> String {
        let peer = &self.peer;
        if let Some(class) = self.classes.first().filter(|_| self.resource.is_empty()) {
            return format!("at {peer}, list {known_as} in the peers of a BucketClass named {}", class.name);
        }
        let options = self.group.options_for_peer(self.direction, has_windows, self.is_external);
        format!(
            "run at {peer}: isthmus replicate --all --{} {known_as}{options}",
            self.direction.mirrored().preposition()
        )
    }
}
