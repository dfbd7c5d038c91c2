//! The tags in the body of CreateBucket, which Terraform's AWS provider sends instead of calling PutBucketTagging.
//!
//! `s3s` does not know that element and skips it, so this module parses the body again.
//!
//! Source: Amazon S3 API Reference, CreateBucket.
use crate::object::tag;
use crate::request::document::xml_body;
use hyper::http::Extensions;
use s3s::dto::Tagging;
use s3s::xml::Deserializer;
use s3s::{S3Result, s3_error};
use std::collections::BTreeMap;

/// The validated tags of a CreateBucket request.
pub fn of(extensions: &Extensions) -> S3Result<BTreeMap<String, String>> {
    let xml = xml_body(extensions);
    if !xml.windows(b"<Tags".len()).any(|start| start == b"<Tags") {
        return Ok(BTreeMap::new());
    }
    let mut tag_set = Vec::new();
    let read = Deserializer::new(&xml).named_element("CreateBucketConfiguration", |root| {
        root.for_each_element(|element, name| {
            if name == b"Tags" {
                tag_set.extend(element.list_content::<s3s::dto::Tag>("Tag")?);
                return Ok(());
            }
            // The other elements contain text, or child elements with text.
            element.for_each_element(|field, _| field.text(|_| Ok(())))
        })
    });
    read.map_err(|_| s3_error!(MalformedXML, "Tags must be a list of Tag elements, each with a Key and a Value."))?;
    tag::from_document(Tagging { tag_set }, tag::BUCKET_TAGS_MAX)
}
