//! Derives the import that fills a bucket from its copy at an external target. It exists only in memory. Pure.
use super::changes::{ChangesDoc, EventsDoc};
use super::uid::derive_uid;
use super::{Destination, Direction, Filter, ForeignDoc, Replicate, Resources, Rule};

/// The prefix of the names of the derived rules and Peers. No resource can have such a name.
const PREFIX: &str = "restore:";
/// The scan interval of a restore's source. It is very long, because a restore lists the copy only at its start and at its end.
const SCAN_INTERVAL_MILLIS: u64 = 30 * 86_400_000;

/// Lists the links of a Site that write a copy to an external target.
pub fn copies<'a>(set: &'a Resources, site: &'a str) -> impl Iterator<Item = (&'a Rule, &'a Destination)> {
    set.links_of(site).filter(|(rule, to)| !rule.is_import() && set.foreign.contains_key(&to.peer))
}

/// Returns the import that reads what `sender` writes to `copy`. It deletes nothing.
pub fn rule(sender: &Rule, copy: &Destination) -> Rule {
    let uid = derive_uid(&sender.site, "Restore", &sender.uid, &copy.peer);
    let name = format!("{PREFIX}{}:{}", sender.name, copy.peer);
    let source = Destination::new(&format!("{PREFIX}{}", copy.peer), &copy.bucket);
    let mirror = Rule::mirror(uid, name, &sender.site, &sender.bucket, &source.peer);
    Rule {
        direction: Direction::Import,
        filter: Filter { prefix: sender.filter.prefix.clone(), ..Filter::default() },
        destinations: vec![source],
        replicate: Replicate { version_deletes: false, object_lock: sender.replicate.object_lock, ..mirror.replicate },
        ..mirror
    }
}

/// Returns the Peer from which the imports of [`rule`] read.
pub fn source(target: &ForeignDoc) -> ForeignDoc {
    let changes = ChangesDoc { scan_interval_millis: SCAN_INTERVAL_MILLIS, events: EventsDoc::Off };
    ForeignDoc { name: format!("{PREFIX}{}", target.name), changes, suspend: false, ..target.clone() }
}

/// Whether a rule or a Peer of this name belongs to a restore.
pub fn is_derived(name: &str) -> bool {
    name.starts_with(PREFIX)
}
