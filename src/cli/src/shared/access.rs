//! Formats the `ACCESS` lines of `isthmus status` and `isthmus peer list`, which show what each peer may read and write at this site.
use super::long_list;
use super::output::{self, Format};
use isthmus_admin::setup::access::{PeerAccess, Writable};
use isthmus_support::words::object;

/// Formats the permissions of all peers as one block, which is empty if there are no peers.
pub fn text(peers: &[PeerAccess], format: Format) -> String {
    let lines: String = peers.iter().flat_map(|peer| lines(peer, format)).map(|line| line + "\n").collect();
    if lines.is_empty() { lines } else { format!("\n{lines}") }
}

fn lines(access: &PeerAccess, format: Format) -> Vec<String> {
    let peer = &access.peer;
    let list = |items: Vec<String>| {
        if items.is_empty() { "nothing".into() } else { long_list::lines(format, items).join(", ") }
    };
    let reads = access.reads.iter().map(|read| keys(&read.bucket, &read.prefix));
    let reads = reads.chain(access.reads_users.then(|| "users and their secret keys".into()));
    let mut parts = vec![
        format!("may write {}", list(access.writes.iter().map(writable).collect())),
        format!("may read {}", list(reads.collect())),
    ];
    let others = [
        (access.creates_buckets, "may create buckets"),
        (access.runs_drills, "may run drills"),
        (access.provides_users, "its users are valid here"),
        (access.is_suspended, "currently suspended"),
    ];
    parts.extend(others.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()));
    let consents = access.consents.iter().map(|consent| {
        format!("CONSENT  until {}, {peer} may run: {}", output::utc(consent.until_millis), consent.command)
    });
    std::iter::once(format!("ACCESS  {peer} {}", parts.join("; "))).chain(consents).collect()
}

fn writable(grant: &Writable) -> String {
    let rights =
        [(grant.deletes, "deletes"), (!grant.deletes, "no deletes"), (grant.documents, "bucket configuration")];
    let rights: Vec<&str> = rights.into_iter().filter(|(applies, _)| *applies).map(|(_, right)| right).collect();
    format!("{} ({})", keys(&grant.bucket, &grant.prefix), rights.join(", "))
}

fn keys(bucket: &str, prefix: &str) -> String {
    if prefix.is_empty() { bucket.into() } else { object(bucket, prefix) + "*" }
}
