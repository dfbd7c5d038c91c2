//! The default minimum object size for transitions, which clients set with the header
//! `x-amz-transition-default-minimum-object-size`.
//!
//! The value is stored as one more element of the configuration's XML, so it is written and replicated atomically with the
//! rules. Earlier releases skip that element.
//!
//! Source: Amazon S3 API Reference, PutBucketLifecycleConfiguration.
use s3s::xml::{DeError, DeResult, Deserializer};

const ROOT: &str = "LifecycleConfiguration";
const MINIMUM_BYTES: u64 = 128 << 10;
/// The maximum nesting of XML elements, which bounds the recursion. A rule nests four levels.
const DEPTH_MAX: usize = 16;

/// Which transitions skip objects smaller than 128 KiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransitionMinimum {
    /// Objects smaller than 128 KiB do not transition to any storage class.
    AllStorageClasses,
    /// Objects smaller than 128 KiB transition only to `GLACIER` and `DEEP_ARCHIVE`.
    VariesByStorageClass,
}

impl TransitionMinimum {
    /// The name of the XML element, and of the field in the AWS CLI's JSON.
    pub const ELEMENT: &str = "TransitionDefaultMinimumObjectSize";

    /// Returns the value's name in the S3 API.
    pub fn name(self) -> &'static str {
        match self {
            Self::AllStorageClasses => "all_storage_classes_128K",
            Self::VariesByStorageClass => "varies_by_storage_class",
        }
    }

    /// Parses the value's name in the S3 API.
    ///
    /// # Errors
    /// The value is unknown.
    pub fn parse(name: &str) -> Result<Self, String> {
        let known = [Self::AllStorageClasses, Self::VariesByStorageClass];
        known.into_iter().find(|minimum| minimum.name() == name).ok_or_else(|| {
            format!("invalid {} {name:?}: expected {}", Self::ELEMENT, known.map(Self::name).join(" or "))
        })
    }

    /// Reads the value from a stored configuration; `None` if it has none.
    ///
    /// # Errors
    /// The XML or the value is invalid.
    pub fn read(xml: &str) -> Result<Option<Self>, String> {
        if !xml.contains(Self::ELEMENT) {
            return Ok(None);
        }
        let xml = crate::xml::without_cdata(xml);
        let mut name: Option<String> = None;
        let read = Deserializer::new(xml.as_bytes()).named_element(ROOT, |root| {
            root.for_each_element(|element, tag| {
                if tag == Self::ELEMENT.as_bytes() {
                    name = Some(element.content()?);
                    Ok(())
                } else {
                    skip(element, DEPTH_MAX)
                }
            })
        });
        read.map_err(|error| format!("invalid lifecycle configuration: {error}"))?;
        name.as_deref().map(Self::parse).transpose()
    }

    /// Adds the value to a serialized configuration.
    pub fn add_to(self, xml: &str) -> String {
        let end = format!("</{ROOT}>");
        xml.replacen(&end, &format!("<{0}>{1}</{0}>{end}", Self::ELEMENT, self.name()), 1)
    }

    /// The size of the smallest object that moves to `class`.
    pub(super) fn bytes(self, class: &str) -> u64 {
        match (self, class) {
            (Self::VariesByStorageClass, "GLACIER" | "DEEP_ARCHIVE") => 0,
            _ => MINIMUM_BYTES,
        }
    }
}

/// Skips the content of an element that nests at most `depth` levels.
fn skip(element: &mut Deserializer, depth: usize) -> DeResult {
    element.for_each_element(|child, _| skip(child, depth.checked_sub(1).ok_or(DeError::InvalidContent)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_value_may_be_a_cdata_section() {
        let element = TransitionMinimum::ELEMENT;
        let xml = format!("<{ROOT}><{element}><![CDATA[varies_by_storage_class]]></{element}></{ROOT}>");
        assert_eq!(TransitionMinimum::read(&xml), Ok(Some(TransitionMinimum::VariesByStorageClass)));
    }
}
