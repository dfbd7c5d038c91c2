//! The rate limits in `store.limits`. They reach the store through a reader of their own, beside its other settings.
use super::LimitsFile;
use crate::{Problems, listed, read};
use isthmus_rule::accept::parse_bytes;
use isthmus_rule::resource::shared::Bytes;
use isthmus_support::document;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io;
use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use storage_object::bucket;
use storage_services::config::{RateLimit, RateLimits, ReadRateLimits};

/// The lowest bandwidth limit. Data is paced in blocks of this size, so a lower limit could not be kept within a second.
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;

/// The rate limits of a user or bucket.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RateLimitFile {
    /// Name of the user or bucket. `*` applies separately to each one that has no entry of its own.
    #[schemars(length(min = 1))]
    name: String,
    /// Maximum number of S3 requests per second. Further ones get 503 `SlowDown`. Default: no limit.
    #[schemars(range(min = 1))]
    requests_per_second: Option<u64>,
    /// Maximum bandwidth of uploads and downloads together, such as `50Mi`; at least `64Ki`. Default: no limit.
    bytes_per_second: Option<Bytes>,
}

pub(super) fn resolve(file: &LimitsFile, problems: &mut Problems<'_>) -> RateLimits {
    let users = by_name("users", &file.users, problems);
    let buckets = by_name("buckets", &file.buckets, problems);
    let refuse = |why: String| problems.add("store.limits.rebuild_bytes_per_second", why);
    let rebuild_bytes_per_second = bandwidth(file.rebuild_bytes_per_second.as_ref(), refuse);
    RateLimits { users, buckets, rebuild_bytes_per_second }
}

fn bandwidth(stated: Option<&Bytes>, refuse: impl FnOnce(String)) -> Option<NonZeroU64> {
    match parse_bytes(stated?) {
        Ok(bytes) if bytes >= BYTES_PER_SECOND_MIN => return NonZeroU64::new(bytes),
        Ok(bytes) => refuse(format!("{bytes} is too small; set at least 64Ki")),
        Err(message) => refuse(message),
    }
    None
}

fn by_name(list: &str, entries: &[RateLimitFile], problems: &mut Problems<'_>) -> BTreeMap<String, RateLimit> {
    let mut limits = BTreeMap::new();
    for (index, RateLimitFile { name, requests_per_second, bytes_per_second }) in entries.iter().enumerate() {
        let mut refuse =
            |key: &str, message: String| problems.add(&format!("store.limits.{list}[{index}].{key}"), message);
        if *requests_per_second == Some(0) {
            refuse("requests_per_second", "must be at least 1".into());
        }
        let limit = RateLimit {
            requests_per_second: requests_per_second.and_then(NonZeroU64::new),
            bytes_per_second: bandwidth(bytes_per_second.as_ref(), |why| refuse("bytes_per_second", why)),
        };
        if name != "*" && name.contains('*') {
            refuse("name", format!("`{name}` is a pattern; use a whole name, or `*` for all others"));
        } else if list == "buckets"
            && name != "*"
            && let Err(error) = bucket::name::check(name)
        {
            refuse("name", error.to_string());
        }
        if limits.insert(name.clone(), limit).is_some() {
            refuse("name", format!("`{name}` is listed twice"));
        }
    }
    limits
}

/// Returns a function that reads the rate limits in the configuration file of a site or store. An unchanged file is not
/// parsed again.
pub fn rate_limits_in(path: &Path) -> ReadRateLimits {
    let path = path.to_owned();
    let known = Mutex::new(None::<(String, RateLimits)>);
    Arc::new(move || -> io::Result<RateLimits> {
        let text = read(&path).map_err(|problems| io::Error::other(listed(&problems)))?;
        let mut known = known.lock();
        if let Some((_, limits)) = known.as_ref().filter(|(parsed, _)| *parsed == text) {
            return Ok(limits.clone());
        }
        let limits = parse(&text)?;
        *known = Some((text, limits.clone()));
        Ok(limits)
    })
}

fn parse(text: &str) -> io::Result<RateLimits> {
    let nodes = document::parse(text).map_err(io::Error::other)?;
    let store = nodes.first().and_then(|root| root.get("store"));
    let store = store.ok_or_else(|| io::Error::other("the configuration has no store section"))?;
    let file: Option<LimitsFile> =
        serde_json::from_value(store.get("limits").map(|node| node.to_json()).unwrap_or_default())?;
    let mut problems = Problems { root: &nodes[0], list: Vec::new() };
    let limits = resolve(&file.unwrap_or_default(), &mut problems);
    problems.list.pop().map_or(Ok(limits), |(_, key, message)| Err(io::Error::other(format!("{key}: {message}"))))
}
