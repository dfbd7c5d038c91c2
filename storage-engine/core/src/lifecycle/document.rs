//! Parses lifecycle rules from the S3 XML in which they are set and stored.
use super::{Covered, Expires, Lifecycle, LifecycleRule, Noncurrent, TransitionMinimum};
use crate::xml;
use anyhow::{anyhow, bail};
use s3s::dto::{self, BucketLifecycleConfiguration, ExpirationStatus, TimestampFormat};
use s3s::xml::{Deserialize, Deserializer};
use std::collections::{BTreeMap, BTreeSet};

impl Lifecycle {
    /// Parses a stored lifecycle configuration and returns its enabled rules.
    ///
    /// # Errors
    /// The configuration is invalid. None of its rules may be applied then.
    pub fn parse(text: &str) -> Result<Lifecycle, String> {
        let mut lifecycle = Lifecycle::of(deserialize(text).map_err(|why| why.to_string())?)?;
        let minimum = TransitionMinimum::read(text)?;
        lifecycle.rules.iter_mut().for_each(|rule| rule.transition_minimum = minimum);
        Ok(lifecycle)
    }

    /// Parses a lifecycle configuration that a client is setting, and returns its enabled rules.
    ///
    /// # Errors
    /// A message if the configuration is invalid, or if a filter names a tag key twice.
    pub fn parse_new(text: &str) -> Result<Lifecycle, String> {
        deserialize(text).and_then(|document| check_unique_tags(&document)).map_err(|why| why.to_string())?;
        Lifecycle::parse(text)
    }

    /// Converts a parsed S3 lifecycle configuration and returns its enabled rules.
    ///
    /// # Errors
    /// A message that names the invalid rule and value.
    pub fn of(document: BucketLifecycleConfiguration) -> Result<Lifecycle, String> {
        let enabled = document.rules.into_iter().filter(|rule| rule.status.as_str() == ExpirationStatus::ENABLED);
        Ok(Lifecycle { rules: enabled.map(rule).collect::<Result<_, _>>().map_err(|why| why.to_string())? })
    }
}

fn deserialize(text: &str) -> anyhow::Result<BucketLifecycleConfiguration> {
    xml::check_text(text.as_bytes()).map_err(anyhow::Error::msg)?;
    let text = xml::without_cdata(text);
    let mut deserializer = Deserializer::new(text.as_bytes());
    let document = BucketLifecycleConfiguration::deserialize(&mut deserializer);
    let document = document.and_then(|document| deserializer.expect_eof().map(|()| document));
    document.map_err(|error| anyhow!("invalid lifecycle configuration: {error}"))
}

/// Checks that no filter names a tag key twice. Stored and replicated configurations skip this check, because earlier
/// releases accepted such filters. In those configurations the key's last value applies.
pub fn check_unique_tags(document: &BucketLifecycleConfiguration) -> anyhow::Result<()> {
    for and in document.rules.iter().filter_map(|rule| rule.filter.as_ref()?.and.as_ref()) {
        let mut seen = BTreeSet::new();
        let mut keys = and.tags.iter().flatten().map(|tag| tag.key.as_deref().unwrap_or_default());
        if let Some(key) = keys.find(|key| !seen.insert(*key)) {
            bail!("Duplicate tag key {key:?} in a lifecycle filter. Use one rule for each value.");
        }
    }
    Ok(())
}

fn rule(rule: dto::LifecycleRule) -> anyhow::Result<LifecycleRule> {
    let id = rule.id.unwrap_or_default();
    let fault = |what: &str| anyhow!("lifecycle rule {id:?} has {what}");
    let days = |days: Option<i32>| days.map(u32::try_from).transpose().map_err(|_| fault("a negative number of days"));
    let bytes = |bytes: Option<i64>| bytes.map(u64::try_from).transpose().map_err(|_| fault("a negative size"));
    let when = |after: Option<i32>, date: Option<dto::Timestamp>| {
        let date = date.map(|date| millis(&date).ok_or_else(|| fault("a date before 1970"))).transpose()?;
        anyhow::Ok(days(after)?.map(Expires::AfterDays).or(date.map(Expires::At)))
    };
    let older = |after: Option<i32>, kept: Option<i32>| {
        anyhow::Ok(Noncurrent { days: days(after)?.unwrap_or(0), kept: days(kept)?.unwrap_or(0) })
    };
    let class = |class: Option<dto::TransitionStorageClass>| class.map(|class| class.as_str().to_owned());
    let expiration = rule.expiration.unwrap_or_default();
    let expires = when(expiration.days, expiration.date)?;
    let noncurrent =
        rule.noncurrent_version_expiration.map(|of| older(of.noncurrent_days, of.newer_noncurrent_versions));
    let first = rule.transitions.into_iter().flatten().next().unwrap_or_default();
    let transition = when(first.days, first.date)?.zip(class(first.storage_class));
    let first = rule.noncurrent_version_transitions.into_iter().flatten().next().unwrap_or_default();
    let noncurrent_transition =
        Some(older(first.noncurrent_days, first.newer_noncurrent_versions)?).zip(class(first.storage_class));
    let filter = rule.filter.unwrap_or_default();
    let and = filter.and.unwrap_or_default();
    let all_tags = filter.tag.into_iter().chain(and.tags.unwrap_or_default());
    let covers = Covered {
        prefix: rule.prefix.or(filter.prefix).or(and.prefix).unwrap_or_default(),
        tags: all_tags
            .map(|tag| (tag.key.unwrap_or_default(), tag.value.unwrap_or_default()))
            .collect::<BTreeMap<_, _>>(),
        larger_than: bytes(filter.object_size_greater_than.or(and.object_size_greater_than))?,
        smaller_than: bytes(filter.object_size_less_than.or(and.object_size_less_than))?,
    };
    let aborts = rule.abort_incomplete_multipart_upload.and_then(|abort| abort.days_after_initiation);
    let aborts_after_days = days(aborts)?;
    let noncurrent = noncurrent.transpose()?;
    let removes_markers = expiration.expired_object_delete_marker == Some(true);
    Ok(LifecycleRule {
        id,
        covers,
        expires,
        removes_markers,
        noncurrent,
        aborts_after_days,
        transition,
        noncurrent_transition,
        transition_minimum: None,
        is_from_peer: false,
    })
}

/// Unix milliseconds of a date; `None`: it is before 1970.
fn millis(date: &dto::Timestamp) -> Option<u64> {
    let mut text = Vec::new();
    date.format(TimestampFormat::EpochSeconds, &mut text).ok()?;
    let text = std::str::from_utf8(&text).ok()?;
    let seconds: u64 = text.split('.').next()?.parse().ok()?;
    seconds.checked_mul(1_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_rule_keeps_its_prefix_or_is_refused() {
        let prefix_of = |filter: &str| {
            let rule =
                format!("<Filter>{filter}</Filter><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>");
            let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
            Lifecycle::parse_new(&rules).map(|lifecycle| lifecycle.rules[0].covers.prefix.clone())
        };
        assert_eq!(prefix_of("<Prefix><![CDATA[logs/]]></Prefix>").as_deref(), Ok("logs/"));
        assert!(prefix_of("logs/").unwrap_err().contains("cannot contain text"));
    }

    #[test]
    fn misplaced_days_do_not_count_as_zero() {
        let rule = "<Filter/><Status>Enabled</Status><NoncurrentVersionExpiration>30</NoncurrentVersionExpiration>";
        let rules = format!("<LifecycleConfiguration><Rule>{rule}</Rule></LifecycleConfiguration>");
        assert!(Lifecycle::parse(&rules).unwrap_err().contains("such as NoncurrentDays"));
    }
}
