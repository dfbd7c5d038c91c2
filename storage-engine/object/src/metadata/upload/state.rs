//! The state of a multipart upload, and its encoding as a system object. This module does no I/O.
use super::assemble::AssembledObject;
use crate::metadata::system::document::{DocumentContent, SystemDocument};
use crate::set::blob::BlobSet;
use crate::{Conditions, Error, Protection, Upload, UploadChecksum};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::BTreeMap;
use storage_model::version::guard::{Retention, RetentionMode};
use storage_model::version::{
    AccessList, Birth, Guards, Hlc, MadeBy, Order, Origin, Stamp, Tags, Version, VersionId, VersionKind,
};
use storage_model::wire::Fields;
use storage_protocol::references::References;

/// The state of a multipart upload.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum UploadState {
    /// The upload accepts parts.
    Open,
    /// The upload is being completed. Its object is fully determined and may already exist.
    Completing(Box<AssembledObject>),
    /// The upload was completed and its object was created. The object may have been deleted since.
    Completed(Box<AssembledObject>),
    /// The upload was aborted.
    Aborted,
    /// The completion failed, because a concurrent write invalidated its precondition.
    Failed,
}

/// The contents of the system object that describes a multipart upload.
#[derive(Clone, Debug)]
pub(crate) struct UploadDocument {
    pub(crate) upload: Upload,
    pub(crate) headers: BTreeMap<String, String>,
    pub(crate) metadata: BTreeMap<String, String>,
    pub(crate) tags: BTreeMap<String, String>,
    pub(crate) protection: Protection,
    pub(crate) traceparent: Option<String>,
    /// The options of the request that started the upload. `None` if an older release started it.
    pub(crate) options: Option<BTreeMap<String, String>>,
    pub(crate) state: UploadState,
}

/// The names of the fields in an upload's system object. Each header, metadata entry and tag is a field of its own,
/// with a prefix.
const STATE: &str = "state";
const ID: &str = "upload";
const KEY: &str = "key";
const INITIATED: &str = "initiated_millis";
const ALGORITHM: &str = "checksum_algorithm";
/// Present if the checksum covers the whole object. Older documents lack it, and their algorithm decides.
const OF_WHOLE: &str = "checksum_of_whole";
const TRACEPARENT: &str = "traceparent";
const RETENTION_MODE: &str = "retention_mode";
const RETAIN_UNTIL: &str = "retain_until_millis";
const LEGAL_HOLD: &str = "legal_hold";
const ACCESS: &str = "access";
const INITIATOR: &str = "initiator";
const OPTIONS: &str = "options";
const GUARDS: &str = "guards";
const VISIBILITY: &str = "visibility";
const ORDER: &str = "order";
const BASE: &str = "base";
const IF_MATCH: &str = "if_match";
const IF_NONE_MATCH: &str = "if_none_match";
const HEADER: &str = "header:";
const METADATA: &str = "meta:";
const TAG: &str = "tag:";

impl UploadDocument {
    /// Whether S3 still lists the upload as incomplete, because its object may not exist yet.
    pub(crate) fn is_in_progress(&self) -> bool {
        matches!(self.state, UploadState::Open | UploadState::Completing(_))
    }

    /// Builds the version that the completed upload creates. Every call returns the same version.
    pub(crate) fn version(&self, whole: &AssembledObject) -> Version {
        let mut version = Version::blank(&self.upload.key, whole.order.version_id);
        version.birth = Some(Birth {
            order: whole.order.clone(),
            base: whole.base.clone(),
            kind: VersionKind::Object,
            size_bytes: whole.content.size_bytes,
            etag: whole.content.etag.clone(),
            crc64nvme: whole.content.crc64nvme,
            checksums: whole.content.checksums.clone(),
            parts: whole.content.parts.clone(),
            headers: self.headers.clone(),
            metadata: self.metadata.clone(),
            guards: whole.guards.clone(),
            encryption: self.upload.encryption.clone(),
            made_by: MadeBy::UPLOAD,
            unknown: References::from_document(&whole.content.fields).to_fields(),
        });
        version.birth.iter_mut().for_each(|birth| birth.unknown.join(&whole.visibility));
        if whole.conditions.are_set() {
            version.birth.iter_mut().for_each(Birth::set_conditional);
        }
        let stamp = || Stamp::new(whole.order.hlc, whole.order.origin.clone());
        version.tags = (!self.tags.is_empty()).then(|| Tags::new(stamp(), self.tags.clone()));
        version.access = self.upload.access.clone().map(|text| AccessList::new(stamp(), text));
        version
    }

    /// The object that the upload creates, once its completion has begun.
    pub(crate) fn whole(&self) -> Option<&AssembledObject> {
        match &self.state {
            UploadState::Completing(whole) | UploadState::Completed(whole) => Some(whole),
            UploadState::Open | UploadState::Aborted | UploadState::Failed => None,
        }
    }

    /// Whether a Complete request can still succeed.
    pub(crate) fn can_complete(&self) -> bool {
        !matches!(self.state, UploadState::Aborted | UploadState::Failed)
    }

    /// Whether the upload has content headers, user metadata or tags.
    pub(crate) fn has_description(&self) -> bool {
        !(self.headers.is_empty() && self.metadata.is_empty() && self.tags.is_empty())
    }

    pub(crate) fn without_description(self) -> Self {
        let (headers, metadata, tags) = Default::default();
        UploadDocument { headers, metadata, tags, options: None, ..self }
    }

    /// A version with only what replication rules select by: the upload's key, metadata and tags.
    pub(crate) fn outline(&self) -> Version {
        let order = Order { hlc: Hlc::ZERO, origin: Origin::default(), version_id: VersionId::NULL };
        Version {
            tags: Some(Tags::new(Stamp::new(Hlc::ZERO, Origin::default()), self.tags.clone())),
            birth: Some(Birth { metadata: self.metadata.clone(), ..Birth::blank(order, VersionKind::Object) }),
            ..Version::blank(&self.upload.key, VersionId::NULL)
        }
    }

    pub(crate) fn to_content(&self) -> DocumentContent {
        let (state, whole) = match &self.state {
            UploadState::Open => ("open", None),
            UploadState::Completing(whole) => ("completing", Some(whole)),
            UploadState::Completed(whole) => ("completed", Some(whole)),
            UploadState::Aborted => ("aborted", None),
            UploadState::Failed => ("failed", None),
        };
        let mut content = whole.map(|w| w.content.clone()).unwrap_or_default();
        if matches!(self.state, UploadState::Completed(_)) {
            // The blobs belong to the object now, which may be deleted.
            content.data = BlobSet::default();
        }
        content.encryption = self.upload.encryption.clone();
        let fields = &mut content.fields;
        let mut put = |name: &str, value: Option<String>| value.map(|v| fields.insert(name.to_owned(), v));
        put(STATE, Some(state.to_owned()));
        put(ID, Some(self.upload.id.clone()));
        put(KEY, Some(self.upload.key.clone()));
        put(INITIATED, Some(self.upload.initiated_millis.to_string()));
        if let Some(checksum) = &self.upload.checksum {
            put(ALGORITHM, Some(checksum.algorithm.clone()));
            put(OF_WHOLE, checksum.is_of_whole.then(String::new));
        }
        put(TRACEPARENT, self.traceparent.clone());
        put(ACCESS, self.upload.access.clone());
        put(INITIATOR, self.upload.initiator.clone());
        put(OPTIONS, self.options.as_ref().map(|options| serde_json::json!(options).to_string()));
        put(RETENTION_MODE, self.protection.retention.map(|r| r.mode.name().to_owned()));
        put(RETAIN_UNTIL, self.protection.retention.map(|r| r.until_millis.to_string()));
        put(LEGAL_HOLD, self.protection.legal_hold.then(String::new));
        if let Some(whole) = whole {
            put(ORDER, Some(order_text(&whole.order)));
            put(BASE, whole.base.as_ref().map(order_text));
            put(GUARDS, (!whole.guards.is_empty()).then(|| BASE64.encode(whole.guards.to_fields().to_bytes())));
            put(VISIBILITY, (!whole.visibility.is_empty()).then(|| BASE64.encode(whole.visibility.to_bytes())));
            put(IF_MATCH, whole.conditions.if_match.clone());
            put(IF_NONE_MATCH, whole.conditions.if_none_match.clone());
        }
        for (prefix, map) in [(HEADER, &self.headers), (METADATA, &self.metadata), (TAG, &self.tags)] {
            fields.extend(map.iter().map(|(k, v)| (format!("{prefix}{k}"), v.clone())));
        }
        content
    }

    pub(crate) fn from_document(document: &SystemDocument) -> Result<Self, Error> {
        let SystemDocument { content, key, .. } = document;
        let broken =
            |what: &str| Error::Corrupt(format!("cannot decode system object {} ({what})", key.escape_debug()));
        let fields = &content.fields;
        let field = |name: &'static str| fields.get(name).ok_or_else(|| broken(name));
        let order =
            |name: &'static str| fields.get(name).map(|text| order_of(text).ok_or_else(|| broken(name))).transpose();
        let under = |prefix: &str| -> BTreeMap<String, String> {
            fields.iter().filter_map(|(k, v)| Some((k.strip_prefix(prefix)?.to_owned(), v.clone()))).collect()
        };
        let whole = || -> Result<Box<AssembledObject>, Error> {
            let copied = References::from_document(fields).to_document().into_iter().collect();
            Ok(Box::new(AssembledObject {
                order: order(ORDER)?.ok_or_else(|| broken(ORDER))?,
                base: order(BASE)?,
                guards: match fields.get(GUARDS) {
                    Some(text) => guards_of(text).ok_or_else(|| broken(GUARDS))?,
                    None => Guards::default(),
                },
                visibility: match fields.get(VISIBILITY) {
                    Some(text) => {
                        let bytes = BASE64.decode(text).map_err(|_| broken(VISIBILITY))?;
                        Fields::parse(&bytes).map_err(|_| broken(VISIBILITY))?
                    }
                    None => Fields::default(),
                },
                conditions: Conditions {
                    if_match: fields.get(IF_MATCH).cloned(),
                    // Earlier releases wrote `*` as an empty text.
                    if_none_match: fields
                        .get(IF_NONE_MATCH)
                        .map(|etag| if etag.is_empty() { "*" } else { etag }.into()),
                    ..Conditions::default()
                },
                content: DocumentContent { fields: copied, encryption: None, ..content.clone() },
            }))
        };
        let retention = |mode: &str| -> Result<Retention, Error> {
            let mode = RetentionMode::named(mode).ok_or_else(|| broken(RETENTION_MODE))?;
            let until_millis = field(RETAIN_UNTIL)?.parse().map_err(|_| broken(RETAIN_UNTIL))?;
            Ok(Retention { mode, until_millis })
        };
        let state = match field(STATE)?.as_str() {
            "open" => UploadState::Open,
            "completing" => UploadState::Completing(whole()?),
            "completed" => UploadState::Completed(whole()?),
            "aborted" => UploadState::Aborted,
            "failed" => UploadState::Failed,
            _ => return Err(broken(STATE)),
        };
        let options = fields.get(OPTIONS).map(|json| serde_json::from_str(json).map_err(|_| broken(OPTIONS)));
        Ok(UploadDocument {
            upload: Upload {
                id: field(ID)?.clone(),
                key: field(KEY)?.clone(),
                initiated_millis: field(INITIATED)?.parse().map_err(|_| broken(INITIATED))?,
                initiator: fields.get(INITIATOR).cloned(),
                access: fields.get(ACCESS).cloned(),
                checksum: fields.get(ALGORITHM).map(|algorithm| UploadChecksum {
                    algorithm: algorithm.clone(),
                    is_of_whole: fields.contains_key(OF_WHOLE) || algorithm == "crc64nvme",
                }),
                encryption: content.encryption.clone(),
            },
            options: options.transpose()?,
            headers: under(HEADER),
            metadata: under(METADATA),
            tags: under(TAG),
            protection: Protection {
                retention: fields.get(RETENTION_MODE).map(|mode| retention(mode)).transpose()?,
                legal_hold: fields.contains_key(LEGAL_HOLD),
            },
            traceparent: fields.get(TRACEPARENT).cloned(),
            state,
        })
    }
}

fn order_text(order: &Order) -> String {
    BASE64.encode(order.to_fields().to_bytes())
}

fn guards_of(text: &str) -> Option<Guards> {
    Guards::from_fields(Fields::parse(&BASE64.decode(text).ok()?).ok()?).ok()
}

fn order_of(text: &str) -> Option<Order> {
    Order::from_fields(Fields::parse(&BASE64.decode(text).ok()?).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_golden_visibility_of_an_upload_reaches_its_version() {
        let golden = [
            ("state", "completing"),
            ("upload", "id"),
            ("key", "cat"),
            ("initiated_millis", "1"),
            ("order", "owEaAAoAAAJjZnJhA1ABAQEBAQEBAQEBAQEBAQEB"),
            ("visibility", "oRUZE4g="),
        ];
        let fields = BTreeMap::from(golden.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let order = Order { hlc: Hlc::ZERO, origin: Origin::new("fra"), version_id: VersionId::NULL };
        let content = DocumentContent { fields, ..DocumentContent::default() };
        let document = SystemDocument { key: String::new(), order, content };

        let upload = UploadDocument::from_document(&document).unwrap();
        assert_eq!(upload.version(upload.whole().unwrap()).birth.unwrap().visible_at(), Some(5_000));
        assert_eq!(upload.to_content().fields["visibility"], document.content.fields["visibility"]);
    }
}
