//! Converts one resource into the plain value that the replicator uses: parses quantities and applies defaults.
//!
//! `rule/kinds.rs` selects the function for a kind. The parsers for sizes, rates and durations are also used by jobs,
//! drills and the CLI.
mod changes;
pub(super) mod migration;

use super::resource::peer::{Inbound, PeerSpec, ReplicatorPeer, S3Peer};
use super::resource::replication_rule::{Exclusive, Forward, Mode, Ordering, ReplicationRuleSpec, TransferClass};
use super::resource::shared::{Bytes, CaKind, Duration, Switch};
use super::resource::site::{SiteSpec, StoreS3};
use super::resource::store_user::StoreUserSpec;
use super::resource::{Peer, ReplicationRule, Site, StoreUser};
use super::{
    Destination, Direction, FarDoc, FileRef, Filter, ForeignDoc, Grant, PeerDoc, Replicate, Rule, SiteDoc, StoreUserDoc,
};
use std::net::IpAddr;
use storage_core::access::{Owner, Policy};

/// An invalid field, with a message that says how to fix it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct UnusableField {
    pub field: &'static str,
    pub message: String,
}

pub(super) fn accept_user(user: &StoreUser) -> Result<StoreUserDoc, UnusableField> {
    let StoreUserSpec { keys, policies, groups, policy, disabled } = &user.spec;
    let read = |text: &String| {
        let unusable = |message| UnusableField { field: "spec.policy", message };
        let policy = serde_json::from_str(text).map_err(|error| unusable(format!("invalid JSON: {error}")))?;
        Policy::parse(&policy, Owner::Users).map_err(unusable).map(|_| policy)
    };
    let name = user.metadata.name.clone().unwrap_or_default();
    let keys = keys.iter().map(|key| (key.secret_ref.name.clone(), key.ends_millis())).collect();
    let policy = policy.as_ref().map(read).transpose()?;
    Ok(StoreUserDoc { name, keys, policies: policies.clone(), groups: groups.clone(), policy, disabled: *disabled })
}

pub(super) fn accept_site(site: &Site) -> Result<SiteDoc, UnusableField> {
    let SiteSpec { site_id, store, listener, trust_domain, bandwidth_limit, max_concurrent_transfers, suspend } =
        &site.spec;
    let api = store.api_endpoint.as_ref().map(|url| parse_authority("spec.store.apiEndpoint", url)).transpose()?;
    // Earlier releases ignored `s3` beside `apiEndpoint`, and such a Site must keep its store.
    let external = store.s3.as_ref().filter(|_| api.is_none()).map(accept_external_store).transpose()?;
    let (api_endpoint, api_server_name) = api.unwrap_or_default();
    Ok(SiteDoc {
        api_endpoint,
        api_server_name,
        api_secret: store.api_tls_secret_ref.as_ref().map(|secret| secret.name.clone()).unwrap_or_default(),
        external,
        name: site.metadata.name.clone().unwrap_or_default(),
        site_id: site_id.clone(),
        trust_domain: trust_domain.clone(),
        advertised_endpoint: parse_authority("spec.listener.advertisedEndpoint", &listener.advertised_endpoint)?.0,
        tls_secret: listener.tls_secret_ref.name.clone(),
        suspend: *suspend,
        bandwidth: parse_rate("spec.bandwidthLimit", bandwidth_limit)?,
        transfers_max: max_concurrent_transfers.and_then(|max| usize::try_from(max).ok()),
    })
}

/// An external store is reached like a Peer of type S3.
fn accept_external_store(store: &StoreS3) -> Result<ForeignDoc, UnusableField> {
    let StoreS3 { endpoint, region, path_style, credentials_secret_ref, ca_ref, dialect, changes } = store.clone();
    let dialect = dialect.unwrap_or_default();
    let probe = Default::default();
    let s3 = S3Peer { endpoint, region, path_style, credentials_secret_ref, ca_ref, dialect, changes, probe };
    accept_s3_target(String::new(), &s3, None, false).map_err(|error| UnusableField { field: "spec.store.s3", ..error })
}

pub(super) fn accept_peer(peer: &Peer) -> Result<FarDoc, UnusableField> {
    let PeerSpec { type_: _, replicator, s3, bandwidth_limit, suspend, max_connections } = &peer.spec;
    let name = peer.metadata.name.clone().unwrap_or_default();
    let bandwidth = parse_rate("spec.bandwidthLimit", bandwidth_limit)?;
    let Some(ReplicatorPeer { site_id, endpoint, tls, inbound, drills, offers, give_users, take_users }) = replicator
    else {
        if max_connections.is_some() {
            let message = "it applies only to a Peer of type Replicator; remove it".into();
            return Err(UnusableField { field: "spec.maxConnections", message });
        }
        let missing = || UnusableField { field: "spec.s3", message: "a Peer of type S3 requires spec.s3".into() };
        let s3 = s3.as_ref().ok_or_else(missing)?;
        return accept_s3_target(name, s3, bandwidth, *suspend).map(FarDoc::S3);
    };
    let (endpoint, host) = parse_authority("spec.replicator.endpoint", endpoint)?;
    let value = PeerDoc {
        name,
        site_id: site_id.clone(),
        endpoint,
        server_name: tls.server_name.clone().unwrap_or(host),
        ca: file(&tls.ca_ref.kind, &tls.ca_ref.name, &tls.ca_ref.key),
        crl: tls.crl_ref.as_ref().map(|r| file(&r.kind, &r.name, &r.key)),
        client_secret: tls.client_secret_ref.as_ref().map(|r| r.name.clone()),
        identities: tls.identities.clone(),
        inbound: inbound.iter().map(grant).collect(),
        drills: is_on(drills),
        offers: is_on(offers),
        give_users: is_on(give_users),
        take_users: is_on(take_users),
        suspend: *suspend,
        bandwidth,
        connections_max: max_connections.and_then(|max| usize::try_from(max).ok()),
    };
    Ok(FarDoc::Site(value))
}

fn file(kind: &CaKind, name: &str, key: &str) -> FileRef {
    FileRef { is_secret: *kind == CaKind::Secret, name: name.into(), key: key.into() }
}

/// Checks the URL of an external store. Only that of an Azure emulator can have a path, which is the account's name.
fn s3_endpoint(url: &str, region: &str) -> Result<String, UnusableField> {
    let url = url.strip_suffix('/').unwrap_or(url);
    let (_, rest) = url.split_once("://").unwrap_or_default();
    let (host, path) = rest.split_once('/').map_or((rest, None), |(host, path)| (host, Some(path)));

    let is_account = |path: &str| !path.is_empty() && path.chars().all(|c| c.is_ascii_alphanumeric());
    let may_name_account = path.is_some_and(is_account) && !host.contains(".blob.");
    let has_valid_path = path.is_none() || may_name_account && region == "azure-blob";
    if has_valid_path && !host.is_empty() && !host.contains(['?', '#', '@', ' ']) {
        return Ok(url.into());
    }

    let url = storage_core::redact::redact_url(url);
    let hint = if has_valid_path || !may_name_account { "" } else { "; for Azurite, set region: azure-blob" };
    let message = format!("invalid endpoint `{url}`: use http://host:port or https://host:port, without a path{hint}");
    Err(UnusableField { field: "spec.s3.endpoint", message })
}

fn accept_s3_target(
    name: String,
    s3: &S3Peer,
    bandwidth: Option<u64>,
    suspend: bool,
) -> Result<ForeignDoc, UnusableField> {
    Ok(ForeignDoc {
        name,
        endpoint: s3_endpoint(&s3.endpoint, &s3.region)?,
        region: s3.region.clone(),
        path_style: s3.path_style,
        credentials_secret: s3.credentials_secret_ref.as_ref().map(|r| r.name.clone()),
        ca: s3.ca_ref.as_ref().map(|r| file(&r.kind, &r.name, &r.key)),
        dialect: s3.dialect.clone(),
        probe_interval_millis: parse_millis("spec.s3.probe.interval", &s3.probe.interval)?,
        probe_timeout_millis: parse_millis("spec.s3.probe.timeout", &s3.probe.timeout)?,
        probe_failures: u32::try_from(s3.probe.failure_threshold).unwrap_or(1).max(1),
        changes: changes::accept("spec.s3.changes", s3.changes.as_ref())?,
        suspend,
        bandwidth,
    })
}

fn grant(inbound: &Inbound) -> Grant {
    Grant {
        bucket: inbound.bucket.clone(),
        prefix: inbound.prefix.clone().unwrap_or_default(),
        origins: inbound.origins.clone(),
        deletes: is_on(&inbound.deletes),
        version_deletes: is_on(&inbound.version_deletes),
        documents: is_on(&inbound.documents),
    }
}

pub(super) fn accept_rule(rule: &ReplicationRule, generation: u64) -> Result<Rule, UnusableField> {
    let spec = &rule.spec;
    let r = &spec.replicate;
    let rpo = spec.recovery_point_objective.as_ref();
    let (commit_order, is_per_key) = chosen_order(spec);
    let (deciding_site, decides_locally) = chosen_decider(spec)?;
    Ok(Rule {
        uid: rule.metadata.uid.clone().unwrap_or_default(),
        name: rule.metadata.name.clone().unwrap_or_default(),
        site: spec.site_ref.name.clone(),
        bucket: spec.bucket.clone(),
        active_active: spec.mode == Mode::ActiveActive,
        priority: u32::try_from(spec.priority).unwrap_or(0),
        filter: spec.filter.as_ref().map_or_else(Filter::default, |f| Filter {
            prefix: f.prefix.clone().unwrap_or_default(),
            tags: f.tags.clone(),
        }),
        direction: if spec.source.is_some() { Direction::Import } else { Direction::Send },
        destinations: destinations(spec)?,
        replicate: Replicate {
            delete_markers: is_on(&r.delete_markers),
            version_deletes: is_on(&r.version_deletes),
            tags: is_on(&r.tags),
            object_lock: is_on(&r.object_lock),
            existing_objects: is_on(&r.existing_objects),
            bucket_documents: is_on(&r.bucket_documents),
        },
        forward_all: spec.forward == Forward::All,
        read_from_peers: is_on(&spec.read_from_peers),
        is_bulk: spec.transfer_class == TransferClass::Bulk,
        commit_order,
        is_per_key,
        deletes_since: 0,
        brake_release: u64::try_from(spec.brake_release).unwrap_or(0),
        bandwidth: parse_rate("spec.bandwidthLimit", &spec.bandwidth_limit)?,
        rpo_millis: rpo.map(|rpo| parse_millis("spec.recoveryPointObjective", rpo)).transpose()?,
        deciding_site,
        decides_locally,
        synchronous: spec.synchronous.as_ref().map(synchronous).transpose()?,
        suspend: spec.suspend,
        kms_key: spec.kms_key.clone(),
        recovery_window: spec.recovery_window.clone(),
        awaits_default_forward: false,
        generation,
    })
}

/// Returns the deciding site that a rule names, and whether it lets each site decide for itself.
fn chosen_decider(spec: &ReplicationRuleSpec) -> Result<(Option<String>, bool), UnusableField> {
    let Some(chosen) = &spec.conditional_writes else { return Ok((None, false)) };
    let decides_locally = chosen.exclusive == Some(Exclusive::WithinSite);
    if decides_locally && chosen.deciding_site.is_some() {
        let message = "with WithinSite each site decides for itself; remove it or decidingSite".into();
        return Err(UnusableField { field: "spec.conditionalWrites.exclusive", message });
    }
    Ok((chosen.deciding_site.clone(), decides_locally))
}

/// Returns whether a rule asks for commit order, and whether it gives it up. `ordering: None` does neither, because the CRD
/// of release 0.4.0 filled it in.
fn chosen_order(spec: &ReplicationRuleSpec) -> (bool, bool) {
    let orders_with_window = spec.order_with_window == Some(true) && spec.recovery_window.is_some();
    match spec.ordering {
        Ordering::CommitOrder => (true, false),
        Ordering::PerKey => (false, true),
        Ordering::None => (orders_with_window && spec.source.is_none(), spec.order_with_window == Some(false)),
    }
}

fn synchronous(spec: &super::resource::replication_rule::Synchronous) -> Result<super::Synchronous, UnusableField> {
    use super::resource::replication_rule::{OnTimeout, SynchronousPeers};
    Ok(super::Synchronous {
        needs_all: spec.peers == SynchronousPeers::All,
        timeout_millis: parse_millis("spec.synchronous.timeout", &spec.timeout)?,
        continues: spec.on_timeout == OnTimeout::Continue,
    })
}

fn destinations(spec: &ReplicationRuleSpec) -> Result<Vec<Destination>, UnusableField> {
    if let Some(source) = &spec.source {
        let bucket = source.bucket.clone().unwrap_or_else(|| spec.bucket.clone());
        return Ok(vec![Destination::new(&source.peer, &bucket)]);
    }
    let one = |d: &super::resource::replication_rule::Destination| {
        let bucket = d.bucket.clone().unwrap_or_else(|| spec.bucket.clone());
        let bandwidth = parse_rate("spec.destinations", &d.bandwidth_limit)?;
        Ok(Destination { bandwidth, suspend: d.suspend, ..Destination::new(&d.peer, &bucket) })
    };
    spec.destinations.iter().map(one).collect()
}

/// Converts a duration to milliseconds, or returns `None` if it is invalid.
pub fn parse_duration(duration: &Duration) -> Option<u64> {
    parse_millis("", duration).ok()
}

pub(super) fn is_on(switch: &Switch) -> bool {
    *switch == Switch::Enabled
}

/// Splits an https URL into `host:port` and host. The default port is 443.
fn parse_authority(field: &'static str, url: &str) -> Result<(String, String), UnusableField> {
    let shown = storage_core::redact::redact_url(url);
    let wrong =
        || UnusableField { field, message: format!("invalid URL `{shown}`: use https://host:port, without a path") };
    let rest = url.strip_prefix("https://").ok_or_else(wrong)?;
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    if rest.is_empty() || rest.contains(['/', '?', '#', '@', ' ']) {
        return Err(wrong());
    }
    // An IPv6 address has colons of its own, inside brackets: only a colon after them begins a port.
    let (host, port) = match rest.rfind(':').filter(|at| rest.rfind(']').is_none_or(|bracket| bracket < *at)) {
        Some(at) => (&rest[..at], rest[at + 1..].parse::<u16>().map_err(|_| wrong())?),
        None => (rest, 443),
    };
    if host.is_empty() {
        return Err(wrong());
    }
    Ok((format!("{host}:{port}"), host.trim_matches(['[', ']']).to_string()))
}

/// Whether the host of a URL is an IP address. Requests to such an S3 endpoint always name the bucket in the path.
pub fn has_ip_host(url: &str) -> bool {
    let uri = url.parse::<hyper::Uri>().ok();
    uri.is_some_and(|uri| uri.host().is_some_and(|host| host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()))
}

/// Converts a bandwidth limit to bytes per second. A limit of 0 is rejected; suspend the link instead.
///
/// # Errors
/// [`UnusableField`] for `field`.
pub fn parse_rate(field: &'static str, limit: &Option<Bytes>) -> Result<Option<u64>, UnusableField> {
    let Some(limit) = limit else { return Ok(None) };
    let remedy = "to pause replication, set suspend: true";
    let message = match parse_bytes(limit) {
        Ok(0) => format!("a bandwidth limit of `{}` would block all traffic; {remedy}", limit.0),
        Ok(bytes) => return Ok(Some(bytes)),
        Err(message) => message,
    };
    Err(UnusableField { field, message })
}

/// Converts a quantity such as `100Mi` to bytes.
///
/// # Errors
/// Returns a message with an example of a valid quantity.
pub fn parse_bytes(Bytes(text): &Bytes) -> Result<u64, String> {
    let wrong = |why: &str| format!("`{text}` {why}");
    let digits = text.trim_end_matches(|c: char| !c.is_ascii_digit());
    let factor: u64 = match &text[digits.len()..] {
        "" => 1,
        "k" => 1_000,
        "M" => 1_000_000,
        "G" => 1_000_000_000,
        "T" => 1_000_000_000_000,
        "P" => 1_000_000_000_000_000,
        "Ki" => 1 << 10,
        "Mi" => 1 << 20,
        "Gi" => 1 << 30,
        "Ti" => 1 << 40,
        "Pi" => 1 << 50,
        _ => return Err(wrong("has an unknown unit; use a size such as 100Mi")),
    };
    let number: u64 = digits.parse().map_err(|_| wrong("is not a valid size; use a value such as 100Mi"))?;
    number.checked_mul(factor).ok_or_else(|| wrong("exceeds 2^64 bytes; use a size such as 100Mi"))
}

/// Converts a duration of the form `1h15m` (GEP-2257) to milliseconds. Empty text gives 0; the schema refuses it in
/// documents.
fn parse_millis(field: &'static str, Duration(text): &Duration) -> Result<u64, UnusableField> {
    let wrong = || UnusableField {
        field,
        message: format!("`{text}` is not a valid duration; use a value such as 1h15m or 30s"),
    };
    let (mut total, mut rest) = (0u64, text.as_str());
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let number: u64 = rest[..digits].parse().map_err(|_| wrong())?;
        rest = &rest[digits..];
        let end = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        let unit: u64 = match &rest[..end] {
            "h" => 3_600_000,
            "m" => 60_000,
            "s" => 1_000,
            "ms" => 1,
            _ => return Err(wrong()),
        };
        rest = &rest[end..];
        total = number.checked_mul(unit).and_then(|part| total.checked_add(part)).ok_or_else(wrong)?;
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_become_host_and_port() {
        for (url, expected) in [
            ("https://a.example.org:8443", Some(("a.example.org:8443", "a.example.org"))),
            ("https://127.0.0.1:1/", Some(("127.0.0.1:1", "127.0.0.1"))),
            ("https://a.example.org", Some(("a.example.org:443", "a.example.org"))),
            ("https://[::1]:8443", Some(("[::1]:8443", "::1"))),
            ("https://[::1]", Some(("[::1]:443", "::1"))),
            ("http://a:1", None),
            ("https://a:70000", None),
            ("https://a:1/path", None),
            ("https://user@a:1", None),
            ("https://:1", None),
        ] {
            let expected = expected.map(|(a, h)| (a.to_string(), h.to_string()));
            assert_eq!(parse_authority("f", url).ok(), expected, "{url}");
        }
    }

    #[test]
    fn only_the_endpoint_of_an_azure_emulator_has_a_path() {
        let azurite = "http://127.0.0.1:10000/devstoreaccount1";
        assert_eq!(s3_endpoint(&format!("{azurite}/"), "azure-blob").unwrap(), azurite);
        assert_eq!(s3_endpoint("https://s3.example.org/", "us-east-1").unwrap(), "https://s3.example.org");
        assert!(s3_endpoint(azurite, "us-east-1").unwrap_err().message.ends_with("set region: azure-blob"));

        let with_container = format!("{azurite}/photos");
        let with_token = format!("{azurite}?sig=x");
        for url in [&with_container, &with_token, "https://me.blob.core.windows.net/photos", "http://a//", "http:///a"]
        {
            assert!(s3_endpoint(url, "azure-blob").is_err(), "{url}");
        }
    }

    #[test]
    fn rates_and_durations_become_numbers() {
        let rate_of = |t: &str| parse_rate("f", &Some(Bytes(t.into())));
        assert_eq!(rate_of("100Mi").unwrap(), Some(104_857_600));
        assert_eq!(rate_of("3k").unwrap(), Some(3000));
        assert_eq!(rate_of("7").unwrap(), Some(7));
        assert!(rate_of("0").unwrap_err().message.contains("suspend"));
        assert!(rate_of("99999999Pi").is_err());
        let millis_of = |t: &str| parse_millis("f", &Duration(t.into())).ok();
        assert_eq!(millis_of("1h15m"), Some(4_500_000));
        assert_eq!(millis_of("1s500ms"), Some(1500));
        assert_eq!(millis_of("10"), None);
    }
}
