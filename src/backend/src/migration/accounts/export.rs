//! Parses the zip archive of `mc admin cluster iam export`. Pure.
//!
//! MinIO ends the archive properly even after a failure, so a missing file is an error and never an empty list.
use anyhow::{Context, anyhow, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::io::{Cursor, Read};
use storage_core::text_file;
use storage_services::account::Secret;

/// The largest archive, and the largest file in it. That is ten times what a store can hold.
pub const EXPORT_BYTES_MAX: usize = 4 << 20;

/// The accounts of a MinIO deployment.
#[derive(Default)]
pub struct Export {
    pub policies: BTreeMap<String, Value>,
    /// Users by name, which is also their access key.
    pub users: BTreeMap<String, User>,
    pub groups: BTreeMap<String, Group>,
    /// Service accounts by access key.
    pub service_accounts: BTreeMap<String, ServiceAccount>,
    pub user_policies: BTreeMap<String, Mapping>,
    pub group_policies: BTreeMap<String, Mapping>,
    /// The policies of LDAP and OpenID identities.
    pub external_policies: BTreeMap<String, Mapping>,
    /// The root user, if known. The archive does not name it.
    pub root: Option<Root>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    #[serde(alias = "on", alias = "")]
    Enabled,
    #[serde(alias = "off")]
    Disabled,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct User {
    pub secret_key: Secret,
    pub status: Status,
}

#[derive(Deserialize)]
pub struct Group {
    pub status: Status,
    pub members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccount {
    pub parent: String,
    pub secret_key: Secret,
    pub status: Status,
    pub name: Option<String>,
    pub description: Option<String>,
    claims: Option<Map<String, Value>>,
    session_policy: Value,
    expiration: Option<Expiry>,
}

/// Unix milliseconds. MinIO writes the year 1970 or 1 for "never".
#[derive(Clone, Copy, Deserialize)]
#[serde(try_from = "String")]
struct Expiry(Option<u64>);

impl TryFrom<String> for Expiry {
    type Error = jiff::Error;

    fn try_from(text: String) -> Result<Expiry, jiff::Error> {
        // The last day of that year is beyond the range of a timestamp.
        if text.starts_with("9999-") {
            return Ok(Expiry(None));
        }
        let millis = text.parse::<jiff::Timestamp>()?.as_millisecond();
        Ok(Expiry(u64::try_from(millis).ok().filter(|millis| *millis > 0)))
    }
}

/// The policies of a user or group.
#[derive(Deserialize)]
pub struct Mapping {
    policy: String,
}

/// MinIO's root user.
pub struct Root {
    pub access_key: String,
    pub secret_key: Option<Secret>,
}

impl Root {
    /// Finds the root user from the long-term key that has just fetched `export`. Every other such key is in the export.
    pub fn of_exporter(export: &Export, access_key: &str, secret_key: &str) -> Option<Root> {
        let root = match export.service_accounts.get(access_key) {
            Some(account) if account.is_external() => return None,
            Some(account) => Root { access_key: account.parent.clone(), secret_key: None },
            None => Root { access_key: access_key.into(), secret_key: Some(Secret(secret_key.into())) },
        };
        let name = &root.access_key;
        (!export.users.contains_key(name) && !export.external_policies.contains_key(name)).then_some(root)
    }
}

impl Mapping {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.policy.split(',').map(str::trim).filter(|name| !name.is_empty())
    }
}

impl ServiceAccount {
    /// Whether the parent is an LDAP or OpenID identity.
    pub fn is_external(&self) -> bool {
        self.claims.iter().flat_map(Map::keys).any(|claim| matches!(claim.as_str(), "ldapUser" | "roleArn" | "sub"))
    }

    /// Returns the policy that restricts the account. For MinIO, a document without any content is no restriction.
    pub fn policy(&self) -> Option<&Value> {
        let policy = &self.session_policy;
        let is_blank =
            policy.as_object().is_some_and(|fields| fields.values().all(|value| value.is_null() || value == ""));
        (!policy.is_null() && !is_blank).then_some(policy)
    }

    /// Whether MinIO denies everything to the account. It treats one that expires like an STS session, whose policy must
    /// have a version even if it is blank.
    pub fn is_locked_out(&self) -> bool {
        let lacks_version = self.session_policy["Version"].as_str().is_none_or(str::is_empty);
        self.ends_millis().is_some() && !self.session_policy.is_null() && lacks_version
    }

    /// Whether the export says if the account expires. Older releases leave that out.
    pub fn is_expiry_known(&self) -> bool {
        self.expiration.is_some()
    }

    pub fn ends_millis(&self) -> Option<u64> {
        self.expiration?.0
    }
}

impl Export {
    /// Parses an archive. Errors never quote its contents, which include secret keys.
    pub fn parse(bytes: &[u8]) -> anyhow::Result<Export> {
        ensure!(bytes.len() <= EXPORT_BYTES_MAX, "it is larger than {} MiB", EXPORT_BYTES_MAX >> 20);
        let mut archive =
            Archive(zip::ZipArchive::new(Cursor::new(bytes)).context("it is not a complete zip archive")?);
        let mut external_policies = archive.optional("stsuser_mappings.json")?.unwrap_or_default();
        external_policies.extend(archive.optional::<Mapping>("stsgroup_mappings.json")?.unwrap_or_default());
        Ok(Export {
            policies: archive.required("policies.json")?,
            users: archive.required("users.json")?,
            groups: archive.required("groups.json")?,
            service_accounts: archive.required("svcaccts.json")?,
            user_policies: archive.required("user_mappings.json")?,
            group_policies: archive.required("group_mappings.json")?,
            external_policies,
            root: None,
        })
    }
}

struct Archive<'a>(zip::ZipArchive<Cursor<&'a [u8]>>);

impl Archive<'_> {
    fn required<T: DeserializeOwned>(&mut self, name: &str) -> anyhow::Result<BTreeMap<String, T>> {
        self.optional(name)?.with_context(|| format!("it has no iam-assets/{name}"))
    }

    /// Reads a file from any directory, because an archive that was edited and packed again may have another layout.
    fn optional<T: DeserializeOwned>(&mut self, name: &str) -> anyhow::Result<Option<BTreeMap<String, T>>> {
        let paths = self.0.file_names().flatten().filter(|path| path.rsplit(['/', '\\']).next() == Some(name));
        let paths: Vec<String> = paths.map(String::from).collect();
        ensure!(paths.len() < 2, "it has more than one {name}");
        let Some(path) = paths.first() else { return Ok(None) };
        let mut bytes = Vec::new();
        let file = self.0.by_name(path).with_context(|| format!("cannot open {name}"))?;
        file.take(EXPORT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut bytes)
            .with_context(|| format!("cannot read {name}"))?;
        ensure!(bytes.len() <= EXPORT_BYTES_MAX, "{name} is larger than {} MiB", EXPORT_BYTES_MAX >> 20);
        let text = text_file::decode(&bytes).map_err(|error| anyhow!("cannot read {name}: {error}"))?;
        serde_json::from_str(&text).map(Some).map_err(|error| {
            let problem = if error.is_data() { "has a missing or unexpected value" } else { "is not valid JSON" };
            anyhow!("{name} {problem} at line {}, column {}", error.line(), error.column())
        })
    }
}
