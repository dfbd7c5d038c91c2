//! Serves a peer's proxied reads. A peer may read versions that a local rule replicates to it, and versions that it is
//! allowed to write. Deleted versions are normally not served. The exception is a peer that is resyncing after data loss: it
//! gets back everything it wrote, including deletes.
use bytes::BytesMut;
use futures::StreamExt;
use isthmus_backend::{Error, Store};
use isthmus_link::part::own_part;
use isthmus_link::{Settings, includes};
use isthmus_peer::frame::read::{ReadAnswer, ReadRequest};
use isthmus_rule::allow::{Facts, may, origins};
use isthmus_rule::{Grant, PeerDoc, Resources, plan};
use std::collections::BTreeSet;
use storage_model::version::{Origin, Version, VersionKind};

/// Serves a proxied read for an authenticated peer. A version that the peer may not read is reported as nonexistent.
pub async fn lend(store: &dyn Store, reader: Option<PeerReader>, peer: &str, read: ReadRequest) -> ReadAnswer {
    let reader = reader.as_ref();
    let sources = reader.filter(|_| read.names_destination()).map(|reader| reader.sources_of(&read.bucket));
    let Some(sources) = sources.filter(|sources| !sources.is_empty()) else {
        return proxy_from(store, reader, peer, read).await;
    };
    let mut answer = ReadAnswer::Nothing;
    for bucket in sources {
        match proxy_from(store, reader, peer, ReadRequest { bucket, ..read.clone() }).await {
            found @ ReadAnswer::Version { .. } => return found,
            unavailable @ ReadAnswer::Unavailable(_) => answer = unavailable,
            ReadAnswer::Nothing | ReadAnswer::Refused(_) => {}
        }
    }
    answer
}

/// Serves a read from the local bucket that the request names.
async fn proxy_from(store: &dyn Store, reader: Option<&PeerReader>, peer: &str, read: ReadRequest) -> ReadAnswer {
    let Some(reader) = reader.filter(|reader| reader.may_ask(&read.bucket, &read.key)) else {
        return ReadAnswer::Refused(format!("{peer} is not allowed to read this key of bucket {}", read.bucket));
    };
    let found = match read.returns {
        true => reader.own_version(store, &read).await,
        false => find(store, &read).await.map(|found| found.and_then(|v| reader.readable(&read.bucket, v))),
    };
    match found {
        Ok(Some(version)) => bytes(store, &read, version).await.unwrap_or_else(unavailable),
        Ok(None) => ReadAnswer::Nothing,
        Err(e) => unavailable(e),
    }
}

/// A peer's read permissions at this site. They follow from the `inbound` list of its Peer resource and from the rules that
/// replicate to it.
pub struct PeerReader {
    own_site: String,
    peer: PeerDoc,
    /// The local buckets that are replicated to the peer, each with the settings of its link.
    sent: Vec<(String, Settings)>,
    /// The local bucket and the peer's bucket of each link to the peer.
    bucket_pairs: BTreeSet<(String, String)>,
    /// Whether the peer's grant lets it list what this site wrote.
    lists_own: bool,
}

impl PeerReader {
    /// Looks up a peer's read permissions. Returns `None` if the peer is unknown or suspended.
    pub fn of(own_site: &str, rules: &Resources, peer: &str) -> Option<PeerReader> {
        let peer = rules.peers.get(peer).filter(|p| !p.suspend)?;
        let site = rules.sites.values().find(|s| s.site_id == own_site)?;
        let of_peer = plan::links(rules, &site.name).into_values().filter(|view| view.peer.name() == peer.name);
        let settings = of_peer.map(|view| (view.rule.bucket.clone(), view.settings()));
        let sent = settings.filter(|(_, settings)| !settings.suspend).collect();
        let links = rules.links_of(&site.name).filter(|(_, destination)| destination.peer == peer.name);
        let bucket_pairs = links.map(|(rule, destination)| (rule.bucket.clone(), destination.bucket.clone())).collect();
        Some(PeerReader { own_site: own_site.into(), peer: peer.clone(), sent, bucket_pairs, lists_own: false })
    }

    /// Whether the peer has any rule or grant.
    pub(crate) fn has_access(&self) -> bool {
        !self.sent.is_empty() || !self.peer.inbound.is_empty()
    }

    pub(crate) fn granting(mut self, grant: Grant, lists_own: bool) -> Self {
        self.peer.inbound.push(grant);
        PeerReader { lists_own, ..self }
    }

    /// Like [`PeerReader::readable`], for a key that the peer has not named. One that only writes cannot list this site's writes.
    pub(crate) fn listable(&self, bucket: &str, version: Version) -> Option<Version> {
        let is_own = version.birth.as_ref()?.order.origin.as_str() == self.own_site;
        let is_sent = self.sent.iter().any(|(of, settings)| of == bucket && includes(settings, &version));
        self.readable(bucket, version).filter(|_| is_sent || !is_own || self.lists_own)
    }

    /// The local buckets that rules replicate to the peer's bucket `destination`. This grants nothing by itself.
    fn sources_of(&self, destination: &str) -> Vec<String> {
        self.bucket_pairs.iter().filter(|(_, to)| to == destination).map(|(from, _)| from.clone()).collect()
    }

    /// Whether the peer may learn about any version of the key.
    pub(crate) fn may_ask(&self, bucket: &str, key: &str) -> bool {
        let is_sent = |(of, settings): &(String, Settings)| of == bucket && key.starts_with(&settings.prefix);
        self.sent.iter().any(is_sent) || self.may_write(bucket, key, &[])
    }

    /// Returns the version as the peer may read it, or `None` if it may not. The tags are removed if the rule does not
    /// replicate them.
    fn readable(&self, bucket: &str, mut version: Version) -> Option<Version> {
        let birth = version.birth.as_ref().map(|b| b.order.origin.as_str());
        let tags = version.tags.as_ref().map(|t| t.stamp.origin.as_str());
        let access = version.access.as_ref().map(|a| a.stamp.origin.as_str());
        // What this site wrote is not hidden from a peer that may write the same keys.
        let origins: Vec<&str> = birth.into_iter().chain(tags).chain(access).filter(|o| *o != self.own_site).collect();
        let sent = self.sent.iter().find(|(of, settings)| of == bucket && includes(settings, &version));
        if sent.is_none() && !self.may_write(bucket, &version.key, &origins) {
            return None;
        }
        if sent.is_some_and(|(_, settings)| !settings.object_tags) {
            version.tags = None;
        }
        Some(version)
    }

    /// Returns the parts of a version that the peer wrote or, on request, all parts that it may relay. Deleted versions
    /// are included.
    async fn own_version(&self, store: &dyn Store, read: &ReadRequest) -> Result<Option<Version>, Error> {
        let ReadRequest { bucket, key, .. } = read;
        let Some(id) = read.version_id else { return Ok(None) };
        let Some(version) = store.stat(bucket, key, id).await? else { return Ok(None) };
        if read.has_all_origins() && self.may_write(bucket, key, &origins(&version)) {
            return Ok(Some(version));
        }
        let is_sent = self.sent.iter().any(|(of, settings)| of == bucket && key.starts_with(&settings.prefix));
        let may_return = is_sent || self.may_write(bucket, key, &[&self.peer.site_id]);
        Ok(own_part(&version, &Origin::new(&self.peer.site_id)).filter(|_| may_return))
    }

    fn may_write(&self, bucket: &str, key: &str, origins: &[&str]) -> bool {
        may(&self.peer, &Facts { bucket, key, origins, is_delete_marker: false, is_purge: false, relayed: true })
            .is_ok()
    }
}

fn unavailable(e: Error) -> ReadAnswer {
    match e {
        Error::NoSuchBucket(_) | Error::NoSuchKey | Error::NoSuchVersion => ReadAnswer::Nothing,
        e => ReadAnswer::Unavailable(e.to_string()),
    }
}

/// Returns the requested version, if the local S3 API would serve it.
async fn find(store: &dyn Store, read: &ReadRequest) -> Result<Option<Version>, Error> {
    let version = match read.version_id {
        Some(id) => store.stat(&read.bucket, &read.key, id).await?,
        None => store.versions_of(&read.bucket, &read.key).await?.into_iter().next(),
    };
    let is_object = |v: &Version| v.is_live() && v.birth.as_ref().is_some_and(|b| b.kind == VersionKind::Object);
    Ok(version.filter(is_object))
}

async fn bytes(store: &dyn Store, read: &ReadRequest, mut version: Version) -> Result<ReadAnswer, Error> {
    if version.is_live()
        && let Some(prepared) = store.prepare(&read.bucket, &version).await?
    {
        let order = |version: &Version| version.birth.as_ref().map(|birth| birth.order.clone());
        if !prepared.is_live() || order(&prepared) != order(&version) {
            return Err(Error::Unavailable("the object changed while it was read".into()));
        }
        // The other parts were already reduced to what the peer may see.
        version.birth = prepared.birth;
    }
    let size = version.birth.as_ref().filter(|_| version.is_live()).map_or(0, |b| b.sent_bytes());
    let end = read.offset.saturating_add(read.bytes.into()).min(size);
    let mut bytes = BytesMut::new();
    if read.offset < end {
        let mut body = match (store.pieces(), store.external()) {
            (Some(chunks), _) => chunks.read_range(&read.bucket, &read.key, version.id, read.offset..end).await?,
            (_, Some(external)) => external.read_range(&read.bucket, &read.key, version.id, read.offset..end).await?,
            _ => return Err(Error::Unavailable("this store does not support range reads".into())),
        };
        while let Some(chunk) = body.next().await {
            bytes.extend_from_slice(&chunk.map_err(Error::Body)?);
        }
    }
    Ok(ReadAnswer::Version { version: Box::new(version), bytes: bytes.freeze() })
}
