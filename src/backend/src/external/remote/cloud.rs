//! Reads a copy in Azure or Google Cloud Storage as if it were an unversioned S3 bucket.
use super::{Remote, parse_tags};
use crate::Error;
use crate::external::problem::failed;
use crate::external::row::NULL;
use crate::s3::cloud::Cloud;
use crate::s3::headers::{Details, Headers, METADATA};
use crate::s3::list::RemoteVersion;
use crate::s3::listing::{Entry, Marker, Page};
use crate::s3::xml::Element;
use crate::s3::{self, azure};
use hyper::{HeaderMap, Method};
use std::collections::BTreeMap;

impl Remote {
    /// Returns the headers of a response under the names that S3 has for them.
    pub(in crate::external) fn headers(&self, map: &HeaderMap) -> Headers {
        let headers = Headers::of(map);
        if self.server.cloud.is_some() { with_s3_header_names(headers.0) } else { headers }
    }

    /// Lists up to `limit` objects of a cloud after `marker`.
    pub(super) async fn cloud_page(&self, prefix: &str, marker: &Marker, limit: usize) -> Result<Page, s3::Error> {
        if self.server.cloud != Some(Cloud::Azure) {
            return self.try_page(prefix, marker, limit, "").await;
        }
        match self.blobs(prefix, marker, limit, "metadata,tags").await {
            // Tags need a permission of their own, which only matters if a blob has any.
            Err(s3::Error::Denied(_)) => self.blobs(prefix, marker, limit, "metadata").await,
            page => page,
        }
    }

    async fn blobs(&self, prefix: &str, marker: &Marker, limit: usize, include: &str) -> Result<Page, s3::Error> {
        let start = if marker.store_id.is_empty() { ("startFrom", &marker.key) } else { ("marker", &marker.store_id) };
        let request = || {
            let request = self.rest.object(Method::GET, &self.bucket, "").query("restype", "container");
            let request = request.query("comp", "list").query("include", include);
            let options = [("prefix", prefix), (start.0, start.1.as_str())].into_iter().filter(|it| !it.1.is_empty());
            options.fold(request.query("maxresults", &limit.to_string()), |request, it| request.query(it.0, it.1))
        };
        let (mut entries, next) = azure::parse_blobs(&self.fetch(request).await?.1, entry_of)?;

        // `startFrom` includes its own key, and servers that do not know it begin at the first.
        entries.retain(|entry| entry.key > marker.key);
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        let next = next.map(|next| Marker { key: marker.key.clone(), ..next });
        if next.as_ref() == Some(marker) {
            return Err(s3::Error::Unreadable("the listing does not advance".into()));
        }
        Ok(Page { entries, next })
    }

    /// Reads an object's tags, or returns `None` if it does not exist. Google has none.
    pub(super) async fn cloud_tags(&self, key: &str) -> Result<Option<BTreeMap<String, String>>, Error> {
        if self.server.cloud != Some(Cloud::Azure) {
            return Ok(Some(BTreeMap::new()));
        }
        let response = self.fetch(|| self.object(Method::GET, key).query("comp", "tags")).await;
        match response.and_then(|(_, body)| parse_tags(&body)) {
            Err(s3::Error::NotFound) => Ok(None),
            tags => tags.map(Some).map_err(|error| failed(error, &self.bucket, "reading tags (t)")),
        }
    }

    /// Returns the sizes of an object's `count` parts, which are a blob's blocks. Google does not report them.
    pub(super) async fn cloud_part_sizes(&self, key: &str, count: u64) -> Result<Vec<u64>, Error> {
        if self.server.cloud != Some(Cloud::Azure) {
            return Ok(Vec::new());
        }
        let request = || self.object(Method::GET, key).query("comp", "blocklist").query("blocklisttype", "committed");
        let list = match self.fetch(request).await.and_then(|(_, body)| Element::parse_any(&body)) {
            Ok(list) => list,
            // The download reports the cause of the failure.
            Err(s3::Error::NotFound | s3::Error::Refused(_)) => return Ok(Vec::new()),
            Err(error) => return Err(failed(error, &self.bucket, "reading blobs (r)")),
        };
        let mut sizes = Vec::from_iter(list.texts("Size").iter().filter_map(|size| size.parse::<u64>().ok()));
        // Only the last part can be empty, and Azure has no empty blocks.
        if sizes.len() as u64 + 1 == count {
            sizes.push(0);
        }
        Ok(if sizes.len() as u64 == count { sizes } else { Vec::new() })
    }
}

fn with_s3_header_names(headers: impl IntoIterator<Item = (String, String)>) -> Headers {
    let rename = |name: String| match name.strip_prefix("x-ms-meta-").or(name.strip_prefix("x-goog-meta-")) {
        Some(own) if own.starts_with("isthmus_source_") => format!("{METADATA}{}", own.replace('_', "-")),
        Some(metadata) => format!("{METADATA}{metadata}"),
        None if name == "x-ms-tag-count" => "x-amz-tagging-count".to_owned(),
        None => name.clone(),
    };
    Headers(headers.into_iter().map(|(name, value)| (rename(name), value)).collect())
}

/// Describes a listed blob. It has its details unless the listing omits its tags.
fn entry_of(listed: RemoteVersion, blob: &Element) -> Result<Entry, s3::Error> {
    let properties = blob.child("Properties").unwrap_or(blob);
    let metadata = blob.all("Metadata").flat_map(|list| &list.children);
    let metadata = metadata.map(|it| (format!("x-ms-meta-{}", it.name.to_ascii_lowercase()), it.text.clone()));
    let modified = ("last-modified".to_owned(), properties.text("Last-Modified").to_owned());
    let headers = with_s3_header_names(metadata.chain([modified]));

    let tags = blob.all("Tags").flat_map(|it| it.all("TagSet")).flat_map(|it| it.all("Tag"));
    let tags = BTreeMap::from_iter(tags.map(|tag| (tag.text("Key").to_owned(), tag.text("Value").to_owned())));
    let has_all_tags = properties.text("TagCount").parse::<usize>().unwrap_or_default() <= tags.len();
    let details = Details { etag: Some(listed.etag), ..headers.details(tags)? };
    Ok(Entry {
        key: listed.key,
        store_id: NULL.into(),
        is_latest: true,
        modified_millis: properties.need("Last-Modified", |_| headers.date("last-modified"))?,
        etag: listed.remote_id,
        size_bytes: listed.size_bytes,
        details: has_all_tags.then_some(details),
        ..Entry::default()
    })
}
