//! `mc replicate ls` and `mc replicate status`. Each link of a bucket appears as one target.
use super::error::MinioError;
use super::request::{Answer, Request, plain, timestamp};
use isthmus_report::site_replication::MemberReport;
use isthmus_report::traffic::{Level, Traffic};
use isthmus_report::{LinkReport, SiteReport};
use serde_json::{Value, json};
use storage_object::Destination;
use storage_s3::admin::minio_arn;

/// Lists the targets of a bucket. The store knows them without its replicator, but then none is online.
pub async fn targets(request: &Request) -> Answer {
    let bucket = request.target("bucket")?;
    let destinations = destinations(request, bucket).await?;
    let site: SiteReport = request.ask_replicator("/status").await.unwrap_or_default();
    let target = |destination: &Destination| {
        let name = destination.name.rsplit('/').next().unwrap_or_default();
        let peer = site.peers.iter().find(|peer| peer.peer == name);
        let is_running = link(&site, destination).is_some_and(LinkReport::is_running);
        json!({
            "arn": minio_arn(destination),
            "type": "replication",
            "sourcebucket": bucket,
            "targetbucket": destination.bucket,
            "endpoint": name,
            "isOnline": is_running && peer.is_some_and(|peer| peer.is_up),
            "lastOnline": peer.and_then(|peer| peer.last_seen).map(timestamp),
            "latency": {"curr": peer.and_then(|peer| peer.rtt_ms).map(|millis| (millis * 1e6) as u64)},
        })
    };
    plain(destinations.iter().map(target).collect())
}

/// Reports what each link of a bucket has sent, and what is waiting.
pub async fn metrics(request: &Request) -> Answer {
    let bucket = request.call.uri.path().trim_matches('/');
    request.name_target(bucket);
    let destinations = destinations(request, bucket).await?;
    if destinations.is_empty() {
        return plain(json!({}));
    }
    let site: SiteReport = request.ask_replicator("/status?fresh=true&measure=true").await?;
    let links = destinations.iter().map(|to| Figures::of(link(&site, to), &to.name)).collect::<Result<Vec<_>, _>>()?;
    let by_target = |show: fn(&[Figures]) -> Value| -> Value {
        destinations.iter().map(minio_arn).zip(links.chunks(1).map(show)).collect()
    };
    let mut current = counters(&links);
    current["Stats"] = by_target(counters);
    current["queued"] = queue(&links);
    if request.parameter("replication-metrics") != Some("2") {
        return plain(current);
    }
    let uptime = uptime(request, &links);
    let node = json!({
        "nodeName": site.site,
        "uptime": uptime,
        "activeWorkers": workers(&links),
        "transferSummary": rates(&links),
        "tgtTransferStats": by_target(rates),
        "queueStats": current["queued"],
    });
    plain(json!({"uptime": uptime, "currStats": current, "queueStats": {"nodes": [node]}}))
}

/// The figures of a link whose backlog is known.
struct Figures {
    backlog_versions: u64,
    backlog_bytes: u64,
    failed_versions: u64,
    traffic: Traffic,
}

impl Figures {
    fn of(link: Option<&LinkReport>, name: &str) -> Result<Figures, MinioError> {
        let known = |link: &LinkReport| {
            Some(Figures {
                backlog_versions: link.backlog_versions?,
                backlog_bytes: link.backlog_bytes?,
                failed_versions: link.retry_versions + link.parked_versions,
                traffic: link.traffic.unwrap_or_default(),
            })
        };
        link.and_then(known)
            .ok_or_else(|| MinioError::unknown(format!("the backlog of {name} is unknown; `isthmus status` says why")))
    }
}

/// Returns the object metrics of `mc admin replicate status`: the sums over all links to each member.
pub fn of_members(request: &Request, site: &SiteReport, members: &[MemberReport]) -> Result<Value, MinioError> {
    let mut all = Vec::new();
    let mut by_site = json!({});
    for member in members {
        let links = site.links.iter().filter(|link| link.peer == member.peer);
        let links = links.map(|link| Figures::of(Some(link), &link.rule)).collect::<Result<Vec<_>, _>>()?;
        let peer = site.peers.iter().find(|peer| peer.peer == member.peer);
        by_site[&member.site] = json!({
            "deploymentID": member.site,
            "endpoint": member.site,
            "isOnline": peer.is_some_and(|peer| peer.is_up),
            "lastOnline": peer.and_then(|peer| peer.last_seen).map(timestamp),
            "latency": {"curr": peer.and_then(|peer| peer.rtt_ms).map(|millis| (millis * 1e6) as u64)},
            "replicatedCount": sum(&links, |link| link.traffic.versions),
            "replicatedSize": sum(&links, |link| link.traffic.bytes),
            "failed": counters(&links)["failed"],
            "transferSummary": rates(&links),
        });
        all.extend(links);
    }
    let mut queued = queue(&all);
    queued["max"] = queued["peak"].take();
    Ok(
        json!({"replMetrics": by_site, "queued": queued, "activeWorkers": workers(&all), "uptime": uptime(request, &all)}),
    )
}

fn uptime(request: &Request, links: &[Figures]) -> Option<u64> {
    let since = links.iter().map(|link| link.traffic.since).filter(|since| *since > 0).min();
    since.map(|since| request.call.objects.now_millis().saturating_sub(since) / 1000)
}

fn workers(links: &[Figures]) -> Value {
    let in_flight = level(links, |traffic| traffic.in_flight);
    json!({"curr": in_flight.current, "avg": in_flight.average, "max": in_flight.peak})
}

fn counters(links: &[Figures]) -> Value {
    json!({
        "replicationCount": sum(links, |link| link.traffic.versions),
        "completedReplicationSize": sum(links, |link| link.traffic.bytes),
        "pendingReplicationCount": sum(links, |link| link.backlog_versions),
        "pendingReplicationSize": sum(links, |link| link.backlog_bytes),
        "failedReplicationCount": sum(links, |link| link.failed_versions),
        "failed": {
            "lastMinute": {"count": sum(links, |link| link.traffic.failures_last_minute)},
            "lastHour": {"count": sum(links, |link| link.traffic.failures_last_hour)},
            // Versions that were parked before a restart must not look like an absence of errors.
            "totals": {"count": sum(links, |link| link.traffic.failures.max(link.failed_versions))},
        },
    })
}

fn queue(links: &[Figures]) -> Value {
    let versions = level(links, |traffic| traffic.backlog_versions);
    let bytes = level(links, |traffic| traffic.backlog_bytes);
    let waiting_versions = sum(links, |link| link.backlog_versions);
    let waiting_bytes = sum(links, |link| link.backlog_bytes);
    json!({
        "curr": {"count": waiting_versions, "bytes": waiting_bytes},
        "avg": {"count": versions.average, "bytes": bytes.average},
        "peak": {"count": versions.peak.max(waiting_versions), "bytes": bytes.peak.max(waiting_bytes)},
    })
}

fn rates(links: &[Figures]) -> Value {
    let rate = level(links, |traffic| traffic.bytes_per_second);
    json!({"Total": {"currRate": rate.current, "avgRate": rate.average, "peakRate": rate.peak}})
}

fn sum(links: &[Figures], figure: impl Fn(&Figures) -> u64) -> u64 {
    links.iter().map(figure).sum()
}

/// Adds up a level of several links. Their peaks need not coincide, so that sum is an upper bound.
fn level(links: &[Figures], of: fn(&Traffic) -> Level) -> Level {
    Level {
        current: sum(links, |link| of(&link.traffic).current),
        average: sum(links, |link| of(&link.traffic).average),
        peak: sum(links, |link| of(&link.traffic).peak),
    }
}

fn link<'a>(site: &'a SiteReport, destination: &Destination) -> Option<&'a LinkReport> {
    site.links.iter().find(|link| destination.name == format!("{}/{}", link.rule, link.peer))
}

async fn destinations(request: &Request, bucket: &str) -> Result<Vec<Destination>, MinioError> {
    request.call.objects.buckets.bucket_to_read(bucket).await?;
    Ok(request.call.objects.feed.destinations(bucket).await?.map(|all| all.to_vec()).unwrap_or_default())
}
