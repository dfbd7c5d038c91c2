//! Reads and writes the settings of an external bucket, in the form in which the bundled store shares them.
use super::super::buckets::{self, setting as document};
use super::entry::{At, may_lag};
use super::transitions;
use crate::Error;
use crate::external::{ExternalStore, lifecycle};
use crate::s3::xml::Element;
use quick_xml::escape::escape;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use storage_core::percent::{decode_query, encode_component};
use storage_core::shared_buckets::entry::Register;
use storage_core::shared_buckets::entry::Setting::{self, Cors, Encryption, Expiry, Lock, Retention, Tags};
use storage_object::DocumentKind::Lifecycle;
use storage_s3::provision::settings::{BucketSettings, RetentionSetting};
use storage_s3::shared_settings;

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
/// How many reads must agree on the unshared part of a setting. Two alternating values pass this test once in 2,048 times.
const AGREEING_READS: usize = 12;
/// The settings that do not have their default.
pub(super) type Values = BTreeMap<Setting, String>;

/// The settings that S3 can express without naming users.
pub(super) const SHARED: [Setting; 6] = [Lock, Retention, Encryption, Expiry, Tags, Cors];

pub(super) fn is_shared(setting: Setting) -> bool {
    SHARED.contains(&setting)
}

/// Whether the value that a store has `shown` is the shared one, perhaps in another form.
pub(super) fn has_effect_of(setting: Setting, shown: Option<&str>, shared: Option<&Register>) -> bool {
    if shared_settings::digest_of(setting, shown).as_ref() == shared.and_then(|it| it.digest.as_ref()) {
        return true;
    }
    let Some((shown, shared)) = shown.zip(shared.and_then(|it| it.text.as_deref())) else { return false };
    match setting {
        // Each store encrypts with its own key.
        Encryption => true,
        Cors => cors_rules(shown) == cors_rules(shared),
        _ => false,
    }
}

/// Lists the elements of each CORS rule, whose order does not matter.
fn cors_rules(text: &str) -> Vec<BTreeSet<String>> {
    let document = Element::parse_any(text.as_bytes()).unwrap_or_default();
    document.all("CORSRule").map(|rule| rule.children.iter().map(Element::to_string).collect()).collect()
}

pub(super) fn invalid(why: impl ToString) -> Error {
    Error::Invalid(why.to_string())
}

fn xml_unless_empty(document: &Element) -> Option<String> {
    (!document.children.is_empty()).then(|| document.to_string())
}

/// Reads a bucket's shared settings, which takes seven requests. Returns `None` if the bucket does not exist.
pub(super) async fn read(store: &ExternalStore, bucket: &str) -> Result<Option<Values>, Error> {
    store.forget_settings(bucket);
    let Some(found) = Box::pin(buckets::describe(store, bucket)).await? else { return Ok(None) };
    let text =
        xml_unless_empty(&lifecycle::convert(&transitions::remove(&document(store, bucket, "lifecycle").await?)).0);
    let (cors, tags) = (document(store, bucket, "cors").await?, document(store, bucket, "tagging").await?);
    let tags = tags_of(&tags).filter(|(key, _)| !is_aws_tag(key));
    let tags = BTreeSet::from_iter(tags.map(|(k, v)| encode_component(&k) + "=" + &encode_component(&v)));
    let retention = |it: RetentionSetting| json!([it.mode, it.period, if it.is_in_years { "years" } else { "days" }]);
    let expiry = shared_settings::document(bucket, Lifecycle, &Register { text, ..Register::default() }, None);
    let values = [
        (Lock, found.object_lock.then(|| "true".to_owned())),
        (Retention, found.default_retention.map(|it| retention(it).to_string())),
        (Encryption, found.default_encryption.map(|it| json!([it.key, it.uses_bucket_key]).to_string())),
        (Expiry, expiry.map_err(invalid)?),
        (Tags, tags.into_iter().reduce(|all, tag| format!("{all}&{tag}"))),
        (Cors, xml_unless_empty(&cors)),
    ];
    Ok(Some(values.into_iter().filter_map(|(setting, text)| Some((setting, text?))).collect()))
}

/// Writes a peer's value. [`Error::Invalid`] means that the store cannot have it.
///
/// If the setting `was_just_removed`, the store may still show it.
pub(super) async fn write(at: At<'_>, kind: Setting, value: &Register, was_just_removed: bool) -> Result<(), Error> {
    let (store, bucket) = at;
    let mut wanted = BucketSettings::default();
    match (kind, value.text.as_deref()) {
        (Retention, Some(text)) => {
            let (mode, period, unit): (String, u32, String) = serde_json::from_str(text).map_err(invalid)?;
            wanted.default_retention = Some(RetentionSetting { mode, period, is_in_years: unit == "years" });
            buckets::set_retention_and_encryption(store, bucket, &wanted).await
        }
        (Lock | Retention, _) => buckets::replace(store, bucket, "object-lock", Some(LOCK.into())).await,
        (Encryption, Some(_)) => {
            // Each store has its own keys, so a key that the bucket already uses stays.
            let held = buckets::describe(store, bucket).await?.and_then(|it| it.default_encryption);
            wanted.default_encryption = (held.is_none() || was_just_removed).then(Default::default);
            buckets::set_retention_and_encryption(store, bucket, &wanted).await
        }
        (Encryption, None) => buckets::replace(store, bucket, "encryption", None).await,
        (Expiry, _) => write_expiry(at, value).await,
        (Tags, text) => {
            let own_tags = |held: &Element| tagging("", held);
            let held = read_settled(store, "aws: tags", || document(store, bucket, "tagging"), own_tags).await?;
            buckets::replace(store, bucket, "tagging", tagging(text.unwrap_or_default(), &held)).await
        }
        _ => buckets::replace(store, bucket, "cors", value.text.clone()).await,
    }
}

/// Replaces the expiry rules. The transitions stay, and so does the minimum size of the objects that they move.
async fn write_expiry((store, bucket): At<'_>, value: &Register) -> Result<(), Error> {
    let own_part = |(held, minimum): &(Element, Option<String>)| {
        let effects = transitions::effects(held);
        (!effects.is_empty()).then(|| (effects, minimum.clone()))
    };
    let (held, minimum) = read_settled(store, "transitions", || buckets::lifecycle(store, bucket), own_part).await?;
    if let Some(loss) = lifecycle::convert(&transitions::remove(&held)).1.first() {
        return Err(invalid(loss));
    }

    let joined =
        shared_settings::external_lifecycle(bucket, value, xml_unless_empty(&transitions::only(&held)).as_deref());
    let mut joined = Element::parse_any(joined.map_err(invalid)?.as_bytes()).map_err(invalid)?;
    transitions::unify_filters(&mut joined);
    buckets::replace_lifecycle(store, bucket, xml_unless_empty(&joined), minimum).await
}

/// Reads a setting that is about to be replaced, and fails while the store's own part of it alternates between values.
/// Writing an outdated one back would undo a client's change.
async fn read_settled<T, Part: PartialEq, F: Future<Output = Result<T, Error>>>(
    store: &ExternalStore,
    part_name: &str,
    read: impl Fn() -> F,
    own_part: impl Fn(&T) -> Part,
) -> Result<T, Error> {
    let first = read().await?;
    if !may_lag(store) {
        return Ok(first);
    }
    for _ in 1..AGREEING_READS {
        let next = read().await?;
        if own_part(&next) != own_part(&first) {
            return Err(Error::unavailable(format!("the store has not settled on a recent change of its {part_name}")));
        }
    }
    Ok(first)
}

fn tags_of(document: &Element) -> impl Iterator<Item = (String, String)> {
    document.texts("Key").into_iter().zip(document.texts("Value"))
}

/// Whether AWS has added a tag. Clients can neither set nor remove such a tag.
fn is_aws_tag(key: &str) -> bool {
    key.starts_with("aws:")
}

/// Returns the document with the shared tags in `query` and the store's own ones in `held`, or `None` if there are none.
fn tagging(query: &str, held: &Element) -> Option<String> {
    let text = |part: &str| decode_query(part).unwrap_or_default();
    let shared = query.split('&').filter_map(|pair| pair.split_once('=')).map(|(key, value)| (text(key), text(value)));
    let all = shared.filter(|(key, _)| !is_aws_tag(key)).chain(tags_of(held).filter(|(key, _)| is_aws_tag(key)));

    let tags = all.map(|(key, value)| format!("<Tag><Key>{}</Key><Value>{}</Value></Tag>", escape(key), escape(value)));
    let tags = String::from_iter(tags);
    (!tags.is_empty()).then(|| format!("<Tagging><TagSet>{tags}</TagSet></Tagging>"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_tags_replace_all_but_those_of_aws() {
        let parse = |text: Option<String>| Element::parse_any(text.unwrap_or_default().as_bytes()).unwrap();
        let held = "<Tagging><TagSet><Tag><Key>old</Key><Value>1</Value></Tag>\
            <Tag><Key>aws:cloudformation:stack-name</Key><Value>logs</Value></Tag></TagSet></Tagging>";
        let held = parse(Some(held.into()));

        assert_eq!(parse(tagging("a%26b=c", &held)).texts("Key"), ["a&b", "aws:cloudformation:stack-name"]);
        assert_eq!(parse(tagging("", &held)).texts("Value"), ["logs"]);
        assert_eq!(tagging("", &Element::default()), None);
    }
}
