//! Computes the status of Site, Peer and ReplicationRule resources from validation problems and the replicator's
//! report. This module is pure: the caller passes in the time.
//!
//! The `Ready` condition summarizes the other conditions and takes the reason of the first one that fails.
use super::site_health::{buckets_scanned, drives_online, healthy, redundancy};
use super::stalled::stalled;
use super::{kstatus, reason};
use isthmus_report::cause::PeerCause;
use isthmus_report::consistency::{self, Consistency, PeerWindow, ReplicaState, WindowState};
use isthmus_report::{Code, LinkReport, LinkState, PeerReport, ReasonCode, SiteReport, Validity};
use isthmus_rule::resource::peer::PeerStatus;
use isthmus_rule::resource::replication_rule::{DestinationStatus, Progress, ReplicationRuleStatus};
use isthmus_rule::resource::shared::Bytes;
use isthmus_rule::resource::site::SiteStatus;
use isthmus_rule::watch_kube::Object;
use isthmus_rule::{Problem, Resources, Rule, SiteDoc};
use isthmus_support::words::utc;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;
use serde_json::Value as Json;

/// The inputs from which resource statuses are computed.
pub struct View<'a> {
    /// Name of the Site resource this process serves.
    pub site: &'a str,
    pub rules: &'a Resources,
    pub problems: &'a [Problem],
    pub report: &'a SiteReport,
    /// The name of the leader process, which writes the status.
    pub leader: &'a str,
    /// The number of leadership changes so far.
    pub leader_epoch: i64,
    /// The current time in Unix milliseconds.
    pub now: u64,
}

/// A condition without its times and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConditionDraft {
    pub(super) kind: &'static str,
    status: &'static str,
    pub(super) reason: String,
    pub(super) message: String,
}

impl ConditionDraft {
    pub(super) fn is_true(&self) -> bool {
        self.status == "True"
    }

    pub(super) fn is_false(&self) -> bool {
        self.status == "False"
    }
}

/// Builds a condition.
pub fn verdict(kind: &'static str, status: &'static str, reason: &str, message: impl Into<String>) -> ConditionDraft {
    ConditionDraft { kind, status, reason: reason.into(), message: message.into() }
}

/// The condition Consistent, which does not affect Ready.
pub(crate) fn consistent((state, message): (ReplicaState, String)) -> ConditionDraft {
    let status = match state {
        ReplicaState::Consistent => "True",
        ReplicaState::Unknown => "Unknown",
        _ => "False",
    };
    verdict("Consistent", status, &state.word(), message)
}

/// The condition PeerRecoverable, which does not affect Ready.
fn peer_recoverable(PeerWindow { state, message, .. }: &PeerWindow) -> ConditionDraft {
    let status = match state {
        WindowState::Recoverable => "True",
        WindowState::Unknown | WindowState::OlderPeer => "Unknown",
        _ => "False",
    };
    verdict("PeerRecoverable", status, &format!("{state:?}"), message)
}

/// Converts Unix milliseconds to a Kubernetes timestamp.
pub fn time(millis: u64) -> Time {
    let at = i64::try_from(millis).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    Time(at.unwrap_or(Timestamp::UNIX_EPOCH))
}

/// Adds the observed generation and transition time to conditions. A condition whose status is unchanged keeps its
/// previous transition time. A resource that is not Ready also gets the condition Reconciling or Stalled.
pub fn conditions(verdicts: Vec<ConditionDraft>, object: &Object, now: u64) -> Vec<Condition> {
    conditions_at(kstatus::complete(verdicts), &object.status.json()["conditions"], object.generation, now)
}

fn conditions_at(verdicts: Vec<ConditionDraft>, before: &Json, generation: u64, now: u64) -> Vec<Condition> {
    let before: Vec<Condition> = serde_json::from_value(before.clone()).unwrap_or_default();
    let dated = |v: ConditionDraft| {
        let same = before.iter().find(|c| c.type_ == v.kind && c.status == v.status);
        Condition {
            type_: v.kind.into(),
            status: v.status.into(),
            observed_generation: i64::try_from(generation).ok(),
            last_transition_time: same.map_or_else(|| time(now), |c| c.last_transition_time.clone()),
            reason: v.reason,
            message: v.message,
        }
    };
    verdicts.into_iter().map(dated).collect()
}

impl View<'_> {
    fn problems_of(&self, object: &Object) -> Vec<&Problem> {
        let is_of_object = |p: &&Problem| {
            let (kind, rest) = p.document.split_once('/').unwrap_or_default();
            kind == object.kind && rest.rsplit('/').next() == Some(object.name.as_str())
        };
        self.problems.iter().filter(is_of_object).collect()
    }

    /// The conditions Accepted and ResolvedRefs.
    pub(super) fn documents(&self, object: &Object) -> Vec<ConditionDraft> {
        let problems = self.problems_of(object);
        let is_ref = |p: &&&Problem| p.cause.is_of_reference();
        let of = |kind, good: &str, problem: Option<&&Problem>| match problem {
            Some(p) => verdict(kind, "False", p.cause.word(), format!("{}: {}", p.place, p.message)),
            None => verdict(kind, "True", good, ""),
        };
        vec![
            of("Accepted", "Accepted", problems.iter().find(|p| !is_ref(p))),
            of("ResolvedRefs", "ResolvedRefs", problems.iter().find(is_ref)),
        ]
    }

    /// The status of the Site this process serves.
    pub fn site(&self, object: &Object) -> SiteStatus {
        let mut all = self.documents(object);
        let doc = self.rules.sites.get(&object.name);
        if let Some(why) = doc.and_then(|site| self.certificate_of_other_site(site))
            && all[1].is_true()
        {
            all[1] = verdict("ResolvedRefs", "False", "InvalidCertificate", why);
        }
        if let (Some(site), Some(own)) = (doc, self.report.certificate)
            && own.expires_at <= self.now
            && all[1].is_true()
        {
            let (secret, end) = (&site.tls_secret, utc(own.expires_at));
            let why = format!("spec.listener.tlsSecretRef: tls.crt of Secret {secret} expired at {end}; renew it");
            all[1] = verdict("ResolvedRefs", "False", "CertificateExpired", why);
        }
        all.push(match &self.report.store_error {
            None => verdict("StoreReachable", "True", "Reachable", ""),
            Some(why) => verdict("StoreReachable", "False", reason::of_store(self.report.has_store_tls_failed), why),
        });
        all.push(match &self.report.journal_failure {
            None => verdict("JournalReady", "True", "Ready", ""),
            Some(failure) => verdict("JournalReady", "False", failure.cause.word(), &failure.message),
        });
        let suspended = doc.is_some_and(|s| s.suspend);
        all.push(ready(&all, suspended, "Ready"));
        all.push(self.certificates());
        let (redundant, tolerated_drive_failures) = redundancy(self.report.safety());
        let findings = self.report.findings();
        all.extend([redundant, drives_online(self.report, &findings), healthy(&findings)]);
        all.extend(buckets_scanned(self.report));
        let features: &[&str] = match self.report.external_store {
            Some(_) => &["External"],
            None => &["Changefeed", "Versioning", "ObjectLock"],
        };
        SiteStatus {
            observed_generation: i64::try_from(object.generation).ok(),
            conditions: conditions(all, object, self.now),
            leader: Some(self.leader.into()),
            leader_epoch: Some(self.leader_epoch),
            software_version: Some(storage_core::release::name().into()),
            identity: doc.map(|s| isthmus_support::certificate::spiffe_id(&s.trust_domain, &s.site_id)),
            certificate_not_after: self.report.certificate.map(|c| time(c.expires_at)),
            store_features: features.iter().map(|feature| (*feature).into()).collect(),
            tolerated_drive_failures,
        }
    }

    /// The message if the peer listener's certificate belongs to another site, since peers refuse it then.
    fn certificate_of_other_site(&self, site: &SiteDoc) -> Option<String> {
        let own = isthmus_support::certificate::spiffe_id(&site.trust_domain, &site.site_id);
        let uri = self.report.certificate_uri.as_ref().filter(|uri| **uri != own)?;
        let secret = &site.tls_secret;
        Some(format!(
            "spec.listener.tlsSecretRef: tls.crt of Secret {secret} was issued for {uri}, but this site is {own}; \
             reissue it with this site's URI"
        ))
    }

    /// The condition CertificateValid, for all certificates this process shows. It names every certificate that is
    /// about to expire, the first to expire first.
    fn certificates(&self) -> ConditionDraft {
        let kind = "CertificateValid";
        let own = self.report.certificate.map(|holds| ("the peer listener's", holds));
        let others = self.report.other_certificates.iter().map(|other| (&*other.whose, other.holds));
        let mut late: Vec<_> = own.into_iter().chain(others).filter(|(_, c)| c.is_late(self.now)).collect();
        late.sort_by_key(|(_, c)| c.expires_at);
        let Some((_, first)) = late.first() else {
            return match own {
                Some(_) => verdict(kind, "True", "Valid", ""),
                None => verdict(kind, "Unknown", "NotRead", "the peer listener's tls.crt contains no site identity"),
            };
        };
        let reason = if first.expires_at <= self.now { "Expired" } else { "Expiring" };
        let message = |(whose, c): &(&str, Validity)| {
            let holds = if c.expires_at <= self.now { "expired" } else { "expires" };
            let end = utc(c.expires_at);
            format!("{whose} certificate {holds} at {end} and has less than a quarter of its lifetime left; renew it")
        };
        verdict(kind, "False", reason, late.iter().map(message).collect::<Vec<_>>().join("; "))
    }

    /// The status of a Peer.
    pub fn peer(&self, object: &Object) -> PeerStatus {
        let mut all = self.documents(object);
        let shown = self.report.peers.iter().find(|p| p.peer == object.name);
        let suspended = object.spec["suspend"] == true;
        let cause = shown.map(|peer| peer.cause).unwrap_or_default();
        if let Some(why) = shown.filter(|p| !p.is_up).and_then(|p| p.last_error.as_ref())
            && let Some(word) = reason::of_files(cause)
            && all[1].is_true()
        {
            all[1] = verdict("ResolvedRefs", "False", word, why);
        }
        all.push(connected_condition(shown, cause, suspended, object.spec["type"] == "S3"));
        all.push(match (shown.and_then(|p| reason::of_incompatibility(p, cause)), shown) {
            (Some((word, why)), _) => verdict("Compatible", "False", word, why),
            (None, Some(p)) if p.is_up => verdict("Compatible", "True", "Compatible", ""),
            _ => {
                verdict("Compatible", "Unknown", "NotConnected", "compatibility is checked once the peer is connected")
            }
        });
        all.push(ready(&all, suspended, "Ready"));
        let up = shown.filter(|p| p.is_up);
        let attached = self.rules.links_of(self.site).filter(|(_, d)| d.peer == object.name).count();
        PeerStatus {
            observed_generation: i64::try_from(object.generation).ok(),
            conditions: conditions(all, object, self.now),
            last_seen_time: up.map(|_| time(self.now)).or_else(|| last_seen(object)),
            // Rounded to whole milliseconds: otherwise the last digit would change with every write.
            round_trip: up.and_then(|p| p.rtt_ms).map(|ms| format!("{}ms", ms.round())),
            dialect: up.and_then(|p| p.dialect.clone()),
            attached_rules: i32::try_from(attached).ok(),
            ..PeerStatus::default()
        }
    }

    /// Whether this process is responsible for a rule's status. It is if it serves the rule's Site, or if that Site
    /// does not exist.
    pub fn is_ours(&self, rule: &Object) -> bool {
        let site = rule.site_ref();
        site == self.site || !self.rules.sites.contains_key(site)
    }

    /// The status of a rule. The reconciler groups the links of all rules first, and calls `status_with_links`.
    pub fn rule(&self, object: &Object) -> ReplicationRuleStatus {
        let links = self.report.links.iter().filter(|l| l.rule == object.name).collect();
        let replicas = Vec::from_iter(self.report.consistency.iter().filter(|replica| replica.rule == object.name));
        self.status_with_links(object, links, &replicas)
    }

    /// The status of a rule with these links. `reconciler/rule/unsettled.rs` must hash everything that it depends on.
    pub(crate) fn status_with_links(
        &self,
        object: &Object,
        mut links: Vec<&LinkReport>,
        replicas: &[&Consistency],
    ) -> ReplicationRuleStatus {
        let rule = self.rules.rules.get(&object.name);
        links.sort_by(|a, b| a.peer.cmp(&b.peer));
        let mut all = self.documents(object);
        if let Some((link, reason)) = links.iter().find_map(|l| Some((l, l.blocked_reason.as_ref()?)))
            && all[0].is_true()
        {
            let why = link.last_error.clone().unwrap_or_default();
            // A missing bucket here is a fault of the rule, one at the peer a fault of what the rule refers to.
            if *reason == ReasonCode::BucketNotFound && link.is_bucket_missing_at_peer {
                all[1] = verdict("ResolvedRefs", "False", reason.word(), why);
            } else {
                all[0] = verdict("Accepted", "False", reason.word(), why);
            }
        }
        let refused = links.iter().find_map(|l| Some((&l.peer, ReasonCode::RefusedByPeer.find(&l.conditions)?)));
        if let Some((peer, c)) = refused
            && all[1].is_true()
        {
            all[1] = verdict("ResolvedRefs", "False", c.reason.word(), format!("{peer}: {}", c.message));
        }
        let suspended =
            rule.is_some_and(|r| r.suspend) || !links.is_empty() && links.iter().all(|l| Code::Suspended.affects(l));
        all.push(existing_objects_condition(rule, &links));
        all.push(lag_condition(rule, &links));
        all.push(stalled(&links, self.report));
        for (kind, state) in
            self.report.guarantees.iter().filter(|it| it.rule == object.name).flat_map(|it| it.options())
        {
            let status = state.works.map_or("Unknown", |works| if works { "True" } else { "False" });
            all.push(verdict(kind, status, &state.reason, &state.message));
        }
        all.push(match rule {
            Some(_) if links.is_empty() || links.iter().any(|l| l.state() == LinkState::Starting) => {
                first_failing(&all)
                    .unwrap_or_else(|| verdict("Ready", "Unknown", "Starting", "the rule's links are starting"))
            }
            _ => replicating(&all, suspended, &links),
        });
        all.extend(consistency::summary(replicas.iter().copied()).map(consistent));
        all.extend(consistency::worst_window(replicas.iter().copied()).map(peer_recoverable));
        let measured = links.iter().filter(|l| l.backlog_versions.is_some());
        let progresses = |link: &LinkReport| stalled(&[link], self.report).is_false();
        let in_order = links.iter().filter(|l| is_in_order(l) && progresses(l)).count();
        let sum = |of: fn(&LinkReport) -> Option<u64>| -> Option<i64> {
            let each: Option<Vec<u64>> = links.iter().map(|l| of(l)).collect();
            each.filter(|e| !e.is_empty()).and_then(|e| i64::try_from(e.iter().sum::<u64>()).ok())
        };
        ReplicationRuleStatus {
            observed_generation: i64::try_from(object.generation).ok(),
            conditions: conditions(all, object, self.now),
            peers_ready: rule.map(|r| format!("{in_order}/{}", r.destinations.len())),
            oldest_pending_time: links.iter().filter_map(|l| l.oldest_pending).min().map(time),
            backlog_versions: sum(|l| l.backlog_versions),
            backlog_bytes: sum(|l| l.backlog_bytes).map(quantity),
            parked_versions: sum(parked),
            brake_released: rule.and_then(|r| i64::try_from(r.brake_release).ok()),
            measured_time: Some(time(measured.map(|l| l.measured_at).fold(self.now, u64::min))),
            destinations: links.iter().map(|l| self.destination(l, object)).collect(),
        }
    }

    fn destination(&self, link: &LinkReport, object: &Object) -> DestinationStatus {
        let status = object.status.json();
        let before = status["destinations"].as_array().into_iter().flatten();
        let before = before.filter(|d| d["peer"] == link.peer.as_str()).map(|d| d["conditions"].clone()).next();
        let one = [link];
        let mut all = vec![stalled(&one, self.report)];
        all.push(replicating(&all, link.suspended.is_some(), &one));
        DestinationStatus {
            peer: link.peer.clone(),
            conditions: conditions_at(all, &before.unwrap_or_default(), object.generation, self.now),
            oldest_pending_time: link.oldest_pending.map(time),
            backlog_versions: link.backlog_versions.and_then(|n| i64::try_from(n).ok()),
            backlog_bytes: link.backlog_bytes.and_then(|n| i64::try_from(n).ok()).map(quantity),
            parked_versions: parked(link).and_then(|n| i64::try_from(n).ok()),
            last_replicated_time: None,
            existing_objects: link.existing_versions.filter(|n| *n > 0).map(|n| Progress {
                listed: i64::try_from(n - link.existing_unread.unwrap_or(0).min(n)).unwrap_or(i64::MAX),
                ..Progress::default()
            }),
        }
    }
}

/// Number of parked versions. For a link that another process pushes it is known once the journal was read.
fn parked(link: &LinkReport) -> Option<u64> {
    (!link.is_standby() || link.backlog_versions.is_some()).then_some(link.parked_versions)
}

/// Bytes with a unit, rounded up, so that a small change of a large backlog does not change the status.
fn quantity(bytes: i64) -> Bytes {
    let units = [("Gi", 1_i64 << 30), ("Mi", 1 << 20), ("Ki", 1 << 10)];
    let unit = units.iter().find(|(_, size)| bytes >= 10 * size);
    Bytes(unit.map_or_else(|| bytes.to_string(), |(name, size)| format!("{}{name}", (bytes + size - 1) / size)))
}

fn last_seen(object: &Object) -> Option<Time> {
    serde_json::from_value(object.status.json()["lastSeenTime"].take()).ok()
}

fn connected_condition(shown: Option<&PeerReport>, cause: PeerCause, suspended: bool, is_s3: bool) -> ConditionDraft {
    let kind = "Connected";
    match shown {
        _ if suspended => verdict(kind, "False", "Suspended", "spec.suspend is true"),
        Some(p) if p.is_up => verdict(kind, "True", "Connected", ""),
        Some(PeerReport { last_error: Some(why), .. }) => match reason::of_connection(cause, is_s3) {
            Some(word) => verdict(kind, "False", word, why),
            None => {
                verdict(kind, "True", "Connected", "the peer responds; see the Compatible condition for the problem")
            }
        },
        Some(_) => verdict(kind, "Unknown", "Dialling", "connecting to the peer"),
        None => verdict(kind, "Unknown", "NotDialled", "no active rule uses this Peer, or the Peer was not accepted"),
    }
}

fn existing_objects_condition(rule: Option<&Rule>, links: &[&LinkReport]) -> ConditionDraft {
    let kind = "ExistingObjectsCopied";
    match rule {
        None => verdict(kind, "Unknown", "NotInForce", "the rule is not active"),
        Some(r) if !r.replicate.existing_objects => {
            verdict(kind, "False", "Disabled", "replicate.existingObjects is Disabled")
        }
        Some(_) if links.iter().any(|l| l.is_of_remade_bucket()) => {
            let uncopied: Vec<_> = links.iter().filter(|l| l.is_of_remade_bucket()).collect();
            let peers: Vec<&str> = uncopied.iter().map(|l| l.peer.as_str()).collect();
            let why = uncopied.iter().find_map(|l| ReasonCode::BucketRecreated.find(&l.conditions));
            let why = why.map(|c| c.message.clone()).unwrap_or_default();
            verdict(kind, "False", ReasonCode::BucketRecreated.word(), format!("to {}: {why}", peers.join(", ")))
        }
        Some(_) if links.iter().any(|l| l.existing_versions.is_none()) || links.is_empty() => {
            verdict(kind, "Unknown", "Counting", "existing versions have not been counted yet")
        }
        Some(_) if links.iter().all(|l| l.existing_versions == Some(0)) => verdict(kind, "True", "Complete", ""),
        Some(_) => verdict(kind, "False", "InProgress", "versions older than the rule are being replicated"),
    }
}

fn lag_condition(rule: Option<&Rule>, links: &[&LinkReport]) -> ConditionDraft {
    let kind = "LagWithinObjective";
    let Some(objective) = rule.and_then(|r| r.rpo_millis) else {
        return verdict(kind, "Unknown", "NoObjective", "spec.recoveryPointObjective is not set");
    };
    let objective = objective as f64 / 1000.0;
    let lags: Option<Vec<f64>> = links.iter().map(|l| l.lag_seconds).collect();
    match lags.filter(|lags| !lags.is_empty()) {
        Some(lags) if lags.iter().all(|lag| *lag <= objective) => verdict(kind, "True", "WithinObjective", ""),
        Some(_) => {
            let late: Vec<&str> =
                links.iter().filter(|l| l.lag_seconds > Some(objective)).map(|l| l.peer.as_str()).collect();
            let message = format!("replication lag exceeds the objective of {objective}s for: {}", late.join(", "));
            verdict(kind, "False", "LagObjectiveExceeded", message)
        }
        _ => verdict(kind, "Unknown", "LagUnknown", "the lag of at least one link is currently unknown"),
    }
}

/// The condition Ready of a rule or of one destination. It is True only while no link leaves anything out and every backlog is
/// known, so that the times and numbers in the same status say which versions are at the peers.
pub(super) fn replicating(all: &[ConditionDraft], suspended: bool, links: &[&LinkReport]) -> ConditionDraft {
    let ready = ready(all, suspended, "Replicating");
    if !ready.is_true() {
        return ready;
    }
    if let Some((link, condition)) = links.iter().find_map(|l| Some((l, l.conditions.first()?))) {
        return verdict("Ready", "False", condition.reason.word(), format!("to {}: {}", link.peer, condition.message));
    }
    if let Some(link) = links.iter().find(|l| Code::VersionsParked.affects(l)) {
        let message =
            format!("versions for {} are parked and are not retried: isthmus rule backlog --parked", link.peer);
        return verdict("Ready", "False", Code::VersionsParked.word(), message);
    }
    if let Some(link) = links.iter().find(|l| Code::Suspended.affects(l)) {
        return verdict("Ready", "False", "Suspended", format!("replication to {} is suspended", link.peer));
    }
    match links.iter().find(|l| l.backlog_versions.is_none()) {
        Some(link) => {
            let why = link.last_error.as_deref().unwrap_or("the link has not been measured yet");
            verdict("Ready", "Unknown", "LagUnknown", format!("the backlog for {} is unknown: {why}", link.peer))
        }
        None => ready,
    }
}

fn is_in_order(link: &LinkReport) -> bool {
    let within = link.rpo_seconds.is_none() || !Code::Late.affects(link);
    matches!(link.state(), LinkState::Live | LinkState::CatchingUp | LinkState::Standby)
        && link.lag_seconds.is_some()
        && within
        && !link.is_held()
}

/// The condition Ready if another one fails, else `None`. Stalled fails when it is True.
pub(super) fn first_failing(all: &[ConditionDraft]) -> Option<ConditionDraft> {
    let fails = |v: &&ConditionDraft| match v.kind {
        "Stalled" => v.is_true(),
        "ExistingObjectsCopied" | "LagWithinObjective" => false,
        _ => !v.is_true(),
    };
    all.iter().find(fails).map(|v| {
        let status = if v.status == "Unknown" { "Unknown" } else { "False" };
        verdict("Ready", status, &v.reason, v.message.clone())
    })
}

fn ready(all: &[ConditionDraft], suspended: bool, good: &str) -> ConditionDraft {
    let failing = first_failing(all).filter(|v| !suspended || v.is_false());
    match failing {
        Some(failing) => failing,
        None if suspended => {
            verdict("Ready", "False", "Suspended", "replication is suspended; nothing is sent until it is resumed")
        }
        None => verdict("Ready", "True", good, ""),
    }
}
