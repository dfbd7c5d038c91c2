//! The released form of a snapshot, and the watchers that produce it.
use crate::judge::StoredDocument;
use crate::refs::{self, Refs};
use crate::resource::rule_options::RuleOptions;
use crate::snapshot::{AcceptedSpec, Snapshot as Own};
use crate::watch_directory::{self, Files};
use crate::watch_kube::{self, Judge, Objects, cluster::Cluster, secrets::Secrets};
use crate::{Problem, Rule, RuleSet, site_replication, validate::common_namespace};
use isthmus_report::Kind;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use tokio::sync::Notify;
use tokio::sync::watch::{self as channel, Receiver, Sender};
use tokio_util::sync::CancellationToken;

/// The entry of [`Snapshot::accepted`] that lists the unmet options. No resource has this name, because it lacks slashes.
const UNMET: &str = "unmet-options";

/// The active rule set and any validation problems.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Snapshot {
    pub rules: RuleSet,
    pub problems: Vec<Problem>,
    /// The active resources by `kind/namespace/name`, which are saved in the journal for restarts. The entry
    /// `unmet-options`, if present, lists the rules whose writes the store must refuse.
    pub accepted: BTreeMap<String, AcceptedSpec>,
}

impl Snapshot {
    /// Whether every resource could be read, so that one missing from the snapshot is known not to exist.
    pub fn is_complete(&self) -> bool {
        self.problems.iter().all(refs::is_missing)
    }
}

impl From<Own> for Snapshot {
    fn from(Own { rules, problems, accepted, unmet, .. }: Own) -> Snapshot {
        let mut accepted = Arc::unwrap_or_clone(accepted);
        if !unmet.is_empty() {
            accepted.insert(UNMET.into(), AcceptedSpec { generation: 0, spec: serde_json::json!(unmet).to_string() });
        }
        Snapshot { rules, problems, accepted }
    }
}

impl From<Snapshot> for Own {
    /// Parses the values that a rule set lacks. Of thousands of rules, it parses only those that name an option.
    fn from(Snapshot { rules, problems, mut accepted }: Snapshot) -> Own {
        let unmet = accepted.remove(UNMET).and_then(|it| serde_json::from_str(&it.spec).ok()).unwrap_or_default();
        let mut own = Own { rules, problems, unmet, ..Own::default() };
        let schema = schemars::schema_for!(RuleOptions).to_value();
        let options = schema["properties"].as_object().expect("a struct has properties");
        let is_class = |name: &str| name.starts_with(Kind::BucketClass.word());
        let namespace = common_namespace(accepted.keys().filter(|it| !is_class(it)).map(|it| it.split('/').nth(1)));
        for (name, stored) in accepted.iter().filter(|(it, _)| is_class(it) || it.split('/').nth(1) == Some(namespace))
        {
            if !name.starts_with(Kind::Rule.word()) || options.keys().any(|option| stored.spec.contains(option)) {
                StoredDocument::decode_with(stored.generation, &stored.spec).inspect(|(_, it, _)| own.add(&it.value));
            }
        }
        Own { accepted: accepted.into(), ..own }
    }
}

/// A program's channel, and its last conversion with a receiver that has seen the original.
type Latest = (Receiver<Snapshot>, Mutex<(Receiver<Snapshot>, Option<Arc<Own>>)>);

/// Converts each snapshot of a program's channel when it is first read. All converters of a channel share the result.
#[derive(Clone)]
pub struct Converter {
    pub channel: Receiver<Snapshot>,
    latest: Arc<Latest>,
    seen: Weak<Own>,
}

impl Converter {
    pub(crate) fn new(channel: Receiver<Snapshot>) -> Self {
        static ALL: Mutex<Vec<Weak<Latest>>> = Mutex::new(Vec::new());
        let mut all = ALL.lock();
        let shared = all.iter().filter_map(Weak::upgrade).find(|it| it.0.same_channel(&channel));
        let latest = shared.unwrap_or_else(|| Arc::new((channel.clone(), Mutex::new((channel.clone(), None)))));
        all.retain(|it| it.strong_count() > 0 && it.as_ptr() != Arc::as_ptr(&latest));
        all.push(Arc::downgrade(&latest));
        Converter { channel, latest, seen: Weak::new() }
    }

    pub(crate) fn current(&self) -> Arc<Own> {
        let (channel, converted) = &mut *self.latest.1.lock();
        let released = channel.borrow_and_update();
        converted.take_if(|_| released.has_changed());
        converted.get_or_insert_with(|| Arc::new(released.clone().into())).clone()
    }

    /// Marks the current snapshot as seen. Returns it, and whether it differs from the result of the last call.
    pub(crate) fn update(&mut self) -> (Arc<Own>, bool) {
        self.channel.mark_unchanged();
        let current = self.current();
        let is_new = !std::mem::replace(&mut self.seen, Arc::downgrade(&current)).ptr_eq(&self.seen);
        (current, is_new)
    }
}

/// Returns the rules that the SiteReplication resources of a Site give a bucket, once the peers have that bucket too.
pub fn generated_rules(snapshot: &Snapshot, site: &str, bucket: &str) -> Vec<Rule> {
    // Programs call this for each bucket, so only what members depend on is converted.
    let RuleSet { sites, foreign, .. } = &snapshot.rules;
    let peers = snapshot.rules.peers.iter().map(|(name, peer)| (name.clone(), peer.without_grants())).collect();
    let rules = RuleSet { sites: sites.clone(), foreign: foreign.clone(), peers, ..RuleSet::default() };
    let of_kind = |kind: Kind| snapshot.accepted.range(format!("{}/", kind.word())..format!("{}0", kind.word()));
    let groups = [Kind::SiteReplication, Kind::BucketClass].into_iter().flat_map(of_kind);
    let accepted = groups.map(|(name, stored)| (name.clone(), stored.clone())).collect();
    let own = Snapshot { rules, accepted, problems: Vec::new() }.into();
    site_replication::members(&own, site).iter().filter_map(|it| it.rule(bucket, None)).collect()
}

/// The result of the last read of a rules directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LoadedFolder {
    files: Files,
    pub snapshot: Snapshot,
}

impl LoadedFolder {
    /// Restores the resources that were active before a restart from the journal's rows. Resources that this release
    /// cannot read are skipped.
    pub fn restore(rows: impl IntoIterator<Item = (u64, String)>) -> LoadedFolder {
        LoadedFolder::of(watch_directory::LoadedFolder::of_rows(rows))
    }

    fn of(own: watch_directory::LoadedFolder) -> LoadedFolder {
        LoadedFolder { files: own.files, snapshot: own.snapshot.into() }
    }

    fn into_own(self) -> watch_directory::LoadedFolder {
        watch_directory::LoadedFolder { files: self.files, snapshot: self.snapshot.into() }
    }
}

/// Loads a rules directory. If a file cannot be read, its resources from `previous` stay active. If the directory cannot be
/// listed, all of `previous` stays active.
pub fn read(dir: &Path, previous: Option<&LoadedFolder>) -> LoadedFolder {
    LoadedFolder::of(watch_directory::read(dir, previous.cloned().map(LoadedFolder::into_own).as_ref()))
}

/// Watches a rules directory until `token` is cancelled, and sends a snapshot at once and after each change. `first` is
/// the state loaded or restored earlier, and `refs` locates Secrets and ConfigMaps. `written` signals a complete write,
/// which is read immediately. Errors are reported as problems. It is cancel-safe.
pub async fn watch(
    dir: PathBuf,
    refs: Option<PathBuf>,
    first: LoadedFolder,
    tx: Sender<Snapshot>,
    written: Arc<Notify>,
    token: CancellationToken,
) {
    let (own, rules) = channel::channel(tx.borrow().clone().into());
    let watching = watch_directory::watch(dir, refs, first.into_own(), own, written, token);
    tokio::join!(watching, forward(rules, channel::channel(None).1, Outputs { objects: Sender::new(None), rules: tx }));
}

impl Judge {
    /// Returns the last valid version of every object, with the problems of any that have since become invalid.
    pub fn snapshot(&mut self, objects: &Objects, namespace: &str) -> Snapshot {
        self.validate(objects, namespace).into()
    }
}

/// The channels on which the watcher publishes its results.
pub struct Outputs {
    /// The watched objects, or `None` until every kind has been listed.
    pub objects: Sender<Option<Arc<Objects>>>,
    pub rules: Sender<Snapshot>,
}

/// Watches the API server until `token` is cancelled. It never fails: invalid objects are reported as problems, and an
/// unreachable server is retried indefinitely. If given, `secrets` writes the referenced Secrets and ConfigMaps to `refs`.
pub async fn watch_cluster(
    cluster: Cluster,
    judge: Judge,
    refs: Refs,
    secrets: Option<Secrets>,
    outputs: Outputs,
    token: CancellationToken,
) {
    let own =
        watch_kube::Outputs { objects: Sender::new(None), rules: Sender::new(outputs.rules.borrow().clone().into()) };
    let forwarding = forward(own.rules.subscribe(), own.objects.subscribe(), outputs);
    tokio::join!(watch_kube::watch(cluster, judge, refs, secrets, own, token), forwarding);
}

/// Passes on what a watcher publishes until it ends. Like the watcher, it sends a snapshot before the objects behind it.
async fn forward(mut rules: Receiver<Own>, mut objects: Receiver<Option<Arc<Objects>>>, to: Outputs) {
    loop {
        tokio::select! {
            biased;
            Ok(()) = rules.changed() => drop(to.rules.send_replace(rules.borrow_and_update().clone().into())),
            Ok(()) = objects.changed() => drop(to.objects.send_replace(objects.borrow_and_update().clone())),
            else => return,
        }
    }
}
