//! S3 Inventory: daily or weekly listings of a bucket, written to another bucket. This file handles the configurations,
//! `author` authorizes each run, `row` formats the CSV rows, and `writer` writes the files.
//!
//! Source: Amazon S3 API Reference, `PutBucketInventoryConfiguration`; User Guide, "Locating your inventory list".
mod author;
mod row;
mod writer;

pub use writer::InventoryWriter;

use super::named;
use crate::handler::S3Handler;
use crate::security::access::sender;
use crate::text::printable_document;
use author::Author;
use s3s::{S3Request, S3Result, dto, s3_error};
use serde::{Deserialize, Serialize};
use storage_object::{DocumentKind, Error};
use uuid::Uuid;

const KIND: DocumentKind = DocumentKind::Inventories;
const ARN: &str = "arn:aws:s3:::";
/// The maximum length of an inventory's destination prefix. It leaves enough space for the rest of each file's key.
const PREFIX_BYTES_MAX: usize = 512;

/// One inventory configuration in its stored form.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Inventory {
    is_enabled: bool,
    is_weekly: bool,
    has_all_versions: bool,
    /// The prefix of the keys that the inventory lists.
    prefix: Option<String>,
    /// The optional columns that the inventory includes.
    fields: Vec<String>,
    destination: String,
    /// The ID of the destination bucket. A bucket that is recreated under the same name may belong to another user.
    destination_id: Uuid,
    destination_prefix: Option<String>,
    destination_owner: Option<String>,
    is_encrypted: bool,
    /// The master key that encrypts the inventory's files, or `None` for the newest one.
    master_key: Option<String>,
    /// When the last completed inventory report was started, in Unix milliseconds.
    written_millis: Option<u64>,
    /// The user who configured the inventory, or `None` if an earlier release stored it without one.
    author: Option<Author>,
}

impl Inventory {
    /// Returns the key prefix of the inventory's files in the destination bucket.
    fn folder(&self, bucket: &str, id: &str) -> String {
        match self.destination_prefix.as_deref().unwrap_or_default().trim_end_matches('/') {
            "" => format!("{bucket}/{id}/"),
            prefix => format!("{prefix}/{bucket}/{id}/"),
        }
    }
}

/// Returns the destination buckets of the inventories in a bucket's stored configuration.
pub(super) fn destinations(text: Option<&str>) -> Vec<String> {
    named::read::<Inventory>(text).into_values().map(|inventory| inventory.destination).collect()
}

pub async fn get(
    handler: &S3Handler,
    input: dto::GetBucketInventoryConfigurationInput,
) -> S3Result<dto::GetBucketInventoryConfigurationOutput> {
    let held = named::one(handler, &input.bucket, KIND, &input.id).await?;
    Ok(dto::GetBucketInventoryConfigurationOutput {
        inventory_configuration: Some(printable_document(to_s3_configuration(input.id, held))?),
    })
}

pub async fn list(
    handler: &S3Handler,
    input: dto::ListBucketInventoryConfigurationsInput,
) -> S3Result<dto::ListBucketInventoryConfigurationsOutput> {
    let all = named::all(handler, &input.bucket, KIND).await?;
    printable_document(dto::ListBucketInventoryConfigurationsOutput {
        inventory_configuration_list: Some(all.into_iter().map(|(id, held)| to_s3_configuration(id, held)).collect()),
        is_truncated: Some(false),
        ..Default::default()
    })
}

pub async fn set(handler: &S3Handler, request: S3Request<dto::PutBucketInventoryConfigurationInput>) -> S3Result<()> {
    let author = Some(Author::of(handler, &request)?);
    let dto::PutBucketInventoryConfigurationInput { bucket, id, inventory_configuration: asked, .. } = request.input;
    named::check_id(&id, &asked.id)?;
    let mut inventory = Inventory { author, ..read(asked)? };
    let to = &inventory.destination;
    inventory.destination_id = match handler.objects.buckets.bucket_to_read(to).await {
        Err(Error::NoSuchBucket(_)) => {
            return Err(s3_error!(InvalidArgument, "The destination bucket {to} does not exist; create it first."));
        }
        found => found.map_err(|e| handler.unread(e))?.id.0,
    };
    // The store writes the files itself, so check that the sender would be allowed to write them.
    let rules = handler.rules(to).await?;
    sender(&request.extensions)?.may_under(Some(&rules), "s3:PutObject", to, &inventory.folder(&bucket, &id))?;
    if inventory.destination_owner.as_ref().is_some_and(|owner| owner != handler.owner_of(&rules)) {
        let why = format!("AccountId does not match the owner of bucket {to}; correct or omit it.");
        return Err(s3_error!(InvalidArgument, "{why}"));
    }
    if inventory.is_encrypted {
        handler.objects.keys().check().map_err(|e| handler.fail(e.into()))?;
    }
    named::set(handler, &bucket, KIND, &id, inventory).await
}

pub async fn clear(handler: &S3Handler, input: dto::DeleteBucketInventoryConfigurationInput) -> S3Result<()> {
    named::remove(handler, &input.bucket, KIND, &input.id).await
}

fn read(asked: dto::InventoryConfiguration) -> S3Result<Inventory> {
    let to = asked.destination.s3_bucket_destination;
    if to.format.as_str() != dto::InventoryFormat::CSV {
        return Err(s3_error!(NotImplemented, "Only the inventory format CSV is supported."));
    }
    if to.prefix.as_ref().is_some_and(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(s3_error!(InvalidArgument, "The destination prefix must not exceed {PREFIX_BYTES_MAX} bytes."));
    }
    let fields: Vec<String> = asked.optional_fields.iter().flatten().map(|field| field.as_str().to_owned()).collect();
    let known = row::OPTIONAL.map(|(name, _)| name);
    if let Some(field) = fields.iter().find(|field| !known.contains(&field.as_str())) {
        return Err(s3_error!(
            NotImplemented,
            "The inventory field {field} is not supported. Supported fields: {}.",
            known.join(", ")
        ));
    }
    let is = |said: &str, this: &str, other: &str| match said == this || said == other {
        true => Ok(said == this),
        false => Err(s3_error!(MalformedXML, "Invalid value {said:?}: expected {this} or {other}.")),
    };
    Ok(Inventory {
        is_enabled: asked.is_enabled,
        is_weekly: is(asked.schedule.frequency.as_str(), "Weekly", "Daily")?,
        has_all_versions: is(asked.included_object_versions.as_str(), "All", "Current")?,
        prefix: asked.filter.map(|filter| filter.prefix),
        fields,
        destination: to.bucket.trim_start_matches(ARN).to_owned(),
        destination_prefix: to.prefix,
        destination_owner: to.account_id,
        is_encrypted: to.encryption.is_some(),
        master_key: to.encryption.and_then(|how| how.ssekms).map(|kms| kms.key_id),
        ..Inventory::default()
    })
}

fn to_s3_configuration(id: String, held: Inventory) -> dto::InventoryConfiguration {
    let encryption = dto::InventoryEncryption {
        sses3: held.master_key.is_none().then(dto::SSES3::default),
        ssekms: held.master_key.map(|key_id| dto::SSEKMS { key_id }),
    };
    let s3_bucket_destination = dto::InventoryS3BucketDestination {
        account_id: held.destination_owner,
        bucket: format!("{ARN}{}", held.destination),
        encryption: held.is_encrypted.then_some(encryption),
        format: dto::InventoryFormat::from_static(dto::InventoryFormat::CSV),
        prefix: held.destination_prefix,
    };
    let versions = if held.has_all_versions { "All" } else { "Current" };
    let frequency = dto::InventoryFrequency::from_static(if held.is_weekly { "Weekly" } else { "Daily" });
    dto::InventoryConfiguration {
        id,
        is_enabled: held.is_enabled,
        destination: dto::InventoryDestination { s3_bucket_destination },
        filter: held.prefix.map(|prefix| dto::InventoryFilter { prefix }),
        included_object_versions: dto::InventoryIncludedObjectVersions::from_static(versions),
        optional_fields: (!held.fields.is_empty()).then(|| held.fields.into_iter().map(Into::into).collect()),
        schedule: dto::InventorySchedule { frequency },
    }
}
