//! Lists the buckets of an external store.
use super::remote::Remote;
use crate::s3::Error;
use crate::s3::headers::millis;
use crate::s3::xml::Element;
use hyper::Method;
use std::collections::BTreeMap;

/// The largest page that AWS allows. It refuses a request without pages if the account may have more buckets than this.
const PAGE_BUCKETS: &str = "10000";
/// Ends a listing that does not advance. It is ten times the pages of the largest account that AWS allows.
const PAGES_MAX: usize = 1_000;

/// Each bucket's name, with its creation time in Unix milliseconds if the store reports one.
pub(super) type Buckets = BTreeMap<String, Option<u64>>;

/// Lists the buckets that the store's endpoint serves.
pub(super) async fn read(remote: &Remote) -> Result<Buckets, Error> {
    let mut buckets = Buckets::new();
    let mut token = String::new();
    for _ in 0..PAGES_MAX {
        let request = || {
            let request = remote.rest.path(Method::GET, "/").query("max-buckets", PAGE_BUCKETS);
            if token.is_empty() { request } else { request.query("continuation-token", &token) }
        };
        let (headers, body) = remote.fetch(request).await?;
        headers.refuse_html()?;
        let page = Element::parse(&body, &["ListAllMyBucketsResult"])?;

        // AWS lists the buckets of all regions. Other stores serve every bucket, whichever region they name.
        let is_aws = headers.get("server") == Some("AmazonS3");
        buckets.extend(buckets_in(&page, is_aws.then_some(remote.rest.endpoint().region.as_str())));

        token = page.text("ContinuationToken").to_owned();
        if token.is_empty() {
            return Ok(buckets);
        }
    }
    Err(Error::Unreadable(format!("the list of buckets has more than {PAGES_MAX} pages")))
}

/// Returns the buckets in a page, except those that are known to be outside a region. Pure.
fn buckets_in(page: &Element, region: Option<&str>) -> Buckets {
    let is_elsewhere =
        |bucket: &Element| region.zip(bucket.get("BucketRegion")).is_some_and(|(wanted, found)| wanted != found);
    let describe = |it: &Element| Some((it.get("Name")?.trim().to_owned(), it.get("CreationDate").and_then(millis)));
    let buckets = page.all("Buckets").flat_map(|list| &list.children);
    buckets.filter(|bucket| !is_elsewhere(bucket)).filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_buckets_that_are_known_to_be_in_another_region_are_left_out() {
        let page = b"<ListAllMyBucketsResult><Owner><Name>me</Name></Owner><Buckets>\
            <Bucket><Name>here</Name><BucketRegion>us-east-1</BucketRegion></Bucket>\
            <Bucket><Name>there</Name><BucketRegion>eu-west-1</BucketRegion></Bucket>\
            <Bucket><Name>unknown</Name></Bucket></Buckets></ListAllMyBucketsResult>";
        let page = Element::parse_any(page).unwrap();
        assert_eq!(Vec::from_iter(buckets_in(&page, Some("us-east-1")).into_keys()), ["here", "unknown"]);
        assert_eq!(Vec::from_iter(buckets_in(&page, None).into_keys()), ["here", "there", "unknown"]);
    }
}
