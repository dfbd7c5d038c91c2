//! `isthmus bucket expire`: sets the lifecycle rules that delete by age, and keeps the bucket's other rules.
use super::settings::{warn_of_restrictions, wrap};
use super::{Bucket, NONE, OneBucket};
use crate::bucket::lifecycle;
use crate::object;
use crate::shared::socket::Error;
use hyper::Method;
use isthmus_rule::days::parse_days;
use quick_xml::escape::escape;
use storage_core::lifecycle::TransitionMinimum;
use storage_core::percent::encode_path;
use storage_core::restrictions::Kind;

/// An age in days, or `None` to remove the rule.
type Days = Option<u32>;

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    bucket: OneBucket,
    /// Delete objects at this age, such as 30d. With versioning, their data stays as a noncurrent version.
    #[arg(long, alias = "days", value_name = "DAYS|none", value_parser = days, required_unless_present_any = ["noncurrent", "uploads"])]
    after: Option<Days>,
    /// Remove versions this long after they were overwritten or deleted, such as 7d.
    #[arg(long, value_name = "DAYS|none", value_parser = days)]
    noncurrent: Option<Days>,
    /// Abort multipart uploads that are still open this long after they began, such as 7d.
    #[arg(long, value_name = "DAYS|none", value_parser = days)]
    uploads: Option<Days>,
    /// Include only the keys with this prefix. Each prefix has its own rules.
    #[arg(long)]
    prefix: Option<String>,
    /// Go ahead even if every object would expire at once.
    #[arg(long)]
    empty_bucket: bool,
}

fn days(text: &str) -> Result<Days, &'static str> {
    (text != NONE).then(|| parse_days(text).or_else(|_| parse_days(&format!("{text}d")))).transpose()
}

/// Returns the `Rule` elements of a document that the store has written, with the changes applied.
fn edit(document: &str, prefix: &str, [after, noncurrent, uploads]: [Option<Days>; 3]) -> String {
    let rules = document.split_inclusive("</Rule>").filter_map(|text| Some(text[text.find("<Rule>")?..].to_owned()));
    let mut rules = Vec::from_iter(rules);
    let scope = wrap("Filter/Prefix", &escape(prefix)) + &wrap("Status", "Enabled");
    let suffix = if prefix.is_empty() { String::new() } else { format!(":{}", encode_path(prefix)) };
    for (name, action, days) in [
        ("expire", "Expiration/Days", after),
        ("expire-noncurrent", "NoncurrentVersionExpiration/NoncurrentDays", noncurrent),
        ("expire-uploads", "AbortIncompleteMultipartUpload/DaysAfterInitiation", uploads),
    ] {
        let Some(days) = days else { continue };
        let id = wrap("ID", &format!("isthmus-{name}{suffix}"));
        rules.retain(|rule| !rule.contains(&id));
        rules.extend(days.map(|days| wrap("Rule", &format!("{id}{scope}{}", wrap(action, &days.to_string())))));
    }
    rules.concat()
}

impl Args {
    pub(super) async fn run(self) -> Result<u8, Error> {
        let bucket = Bucket::at(self.bucket)?;
        let held = bucket.send(Method::GET, "?lifecycle", &[], "").await?.unwrap_or_default();
        let rules = edit(&held, &self.prefix.unwrap_or_default(), [self.after, self.noncurrent, self.uploads]);
        warn_of_restrictions(&bucket, Kind::Expiry).await;
        if rules.is_empty() {
            bucket.write("?lifecycle", None).await?;
            return Ok(bucket.done("has no lifecycle rules"));
        }
        let mut document = wrap("LifecycleConfiguration", &rules);
        if rules.contains("Transition>") {
            // S3 returns the minimum size for transitions in a header.
            let read =
                object::connect(&bucket.request).await?.get_bucket_lifecycle_configuration().bucket(&bucket.name);
            if let Some(name) = read.send().await.map_err(object::failed)?.transition_default_minimum_object_size {
                document = TransitionMinimum::parse(name.as_str()).map_err(Error::refused)?.add_to(&document);
            }
        }
        let empty_bucket = self.empty_bucket || self.after.flatten().is_none();
        let Bucket { name: bucket, request, .. } = bucket;
        let args = lifecycle::Args { request, bucket, rules: None, apply: true, empty_bucket };
        Ok(lifecycle::preview(&args, Some(document)).await)
    }
}
