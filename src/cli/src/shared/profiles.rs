//! Reads and writes the profile file, and takes keys from the environment. No message quotes a value, which may be a secret.
use anyhow::{anyhow, bail};
use isthmus_config::address;
use isthmus_support::document::{self, Node};
use isthmus_support::https::signing::Keys;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use storage_core::durable;
use storage_core::text_file;

const FIELDS: [&str; 5] = ["endpoint", "access_key", "secret_key", "session_token", "ca_file"];

/// The profiles by name.
pub type Profiles = BTreeMap<String, Profile>;

/// How to reach one site.
#[derive(Clone, Serialize)]
pub struct Profile {
    pub endpoint: String,
    #[serde(flatten)]
    pub keys: Keys,
    pub ca_file: Option<PathBuf>,
}

impl Profile {
    /// Creates a profile from options. The path of the CA file is made absolute.
    pub fn new(url: &str, keys: Keys, ca_file: Option<&Path>) -> anyhow::Result<Profile> {
        let endpoint = parse_endpoint(url)?;
        let bundle = variable("AWS_CA_BUNDLE").filter(|_| endpoint.starts_with("https"));
        let ca_file = ca_file.or(bundle.as_deref().map(Path::new)).map(std::path::absolute).transpose();
        Profile { endpoint, keys, ca_file: ca_file.map_err(|error| anyhow!("invalid CA file: {error}"))? }.checked()
    }

    fn checked(self) -> anyhow::Result<Profile> {
        if self.ca_file.is_some() && !self.endpoint.starts_with("https") {
            bail!("a CA file needs an https:// endpoint");
        }
        if self.keys.access_key.is_empty() || !self.keys.access_key.bytes().all(|byte| byte.is_ascii_graphic()) {
            bail!("the access key must consist of ASCII characters without spaces");
        }
        Ok(self)
    }
}

/// Returns an environment variable, unless it is unset or empty.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// Returns the keys in isthmus's variables, or else in those of AWS. The two sets are never mixed.
pub fn keys_of_environment() -> anyhow::Result<Keys> {
    for names in [
        ["ISTHMUS_ACCESS_KEY", "ISTHMUS_SECRET_KEY", "ISTHMUS_SESSION_TOKEN"],
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"],
    ] {
        match names.map(variable) {
            [Some(access_key), Some(secret_key), session_token] => {
                return Ok(Keys { access_key, secret_key, session_token });
            }
            [None, None, _] => {}
            _ => bail!("set both {} and {}", names[0], names[1]),
        }
    }
    Err(anyhow!("the endpoint needs keys: set ISTHMUS_ACCESS_KEY and ISTHMUS_SECRET_KEY"))
}

/// Checks the URL of an endpoint, and returns it in lower case without a trailing slash.
pub fn parse_endpoint(typed: &str) -> anyhow::Result<String> {
    address::origin(typed)
        .ok_or_else(|| anyhow!("invalid endpoint: use http://host:port or https://host:port, without keys or a path"))
}

fn path() -> anyhow::Result<PathBuf> {
    let directory =
        variable("XDG_CONFIG_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".config")));
    let path =
        variable("ISTHMUS_PROFILES_FILE").map(PathBuf::from).or(directory.map(|it| it.join("isthmus/profiles.yaml")));
    let path = path.ok_or_else(|| anyhow!("there is no home directory for the profiles; set ISTHMUS_PROFILES_FILE"))?;
    // A symbolic link must survive when the file is replaced.
    path.canonicalize().or_else(|_| std::path::absolute(&path)).map_err(|error| anyhow!("{}: {error}", path.display()))
}

/// Reads all profiles. A missing file has none.
pub fn load() -> anyhow::Result<Profiles> {
    let path = path()?;
    match path.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Profiles::new()),
        Ok(metadata) if metadata.is_file() && metadata.mode() & 0o004 != 0 => {
            eprintln!("WARNING  every user can read the secret keys in {}; restrict it with chmod 600", path.display());
        }
        _ => {}
    }
    let at = |line: u64, why: &str| anyhow!("{}:{line}: {why}", path.display());
    let documents = document::parse(&text_file::load(&path)?);
    let mut profiles = Profiles::new();
    for document in
        documents.map_err(|error| at(error.line, "invalid YAML; check the indentation, quotes and repeated names"))?
    {
        let Value::Object(entries) = document.to_json() else {
            return Err(at(document.line, "expected the names of profiles, each with its fields below it"));
        };
        for (name, node) in entries.keys().filter_map(|name| Some((name, document.get(name)?))) {
            let profile = parse_profile(node, &path).map_err(|why| at(node.line, &format!("profile {name}: {why}")))?;
            if profiles.insert(name.clone(), profile).is_some() {
                return Err(at(node.line, &format!("profile {name} appears twice")));
            }
        }
    }
    Ok(profiles)
}

fn parse_profile(node: &Node, file: &Path) -> anyhow::Result<Profile> {
    let fields = node.to_json();
    if !fields.as_object().is_some_and(|fields| fields.keys().all(|name| FIELDS.contains(&name.as_str()))) {
        bail!("expected only the fields {}", FIELDS.join(", "));
    }
    let optional = |name: &str| match &fields[name] {
        Value::Null => Ok(None),
        Value::String(text) => Ok(Some(text.clone()).filter(|text| !text.is_empty())),
        _ => Err(anyhow!("{name} must be text; put it in quotes")),
    };
    let required = |name: &str| optional(name)?.ok_or_else(|| anyhow!("{name} is missing"));
    let keys = Keys {
        access_key: required("access_key")?,
        secret_key: required("secret_key")?,
        session_token: optional("session_token")?,
    };
    let ca_file = optional("ca_file")?.map(|ca| file.with_file_name(ca));
    Profile { endpoint: parse_endpoint(&required("endpoint")?)?, keys, ca_file }.checked()
}

/// Returns the file with the default profile's name. It is separate, because earlier releases refuse other keys among the
/// profiles.
fn default_path() -> anyhow::Result<PathBuf> {
    Ok(path()?.with_added_extension("default"))
}

/// Returns the name of the default profile.
pub fn default() -> Option<String> {
    let text = text_file::read(default_path().ok()?).ok()?;
    Some(text.trim().to_owned()).filter(|name| !name.is_empty())
}

/// Sets or clears the default profile.
pub fn set_default(name: Option<&str>) -> anyhow::Result<()> {
    name.map(find).transpose()?;
    if default().as_deref() == name {
        return Ok(());
    }
    let path = default_path()?;
    durable::write(&path, name.unwrap_or_default(), durable::SECRET)
        .map_err(|error| anyhow!("cannot write {}: {error}", path.display()))
}

/// Reads one profile.
pub fn find(name: &str) -> anyhow::Result<Profile> {
    take(&mut load()?, name)
}

/// Removes a profile from the map, and returns it.
pub fn take(profiles: &mut Profiles, name: &str) -> anyhow::Result<Profile> {
    profiles.remove(name).ok_or_else(|| anyhow!("profile {name:?} not found; see `isthmus profile list`"))
}

/// Replaces the file atomically with an edited one that only its owner can read. Returns its path.
pub fn change(edit: impl FnOnce(&mut Profiles) -> anyhow::Result<()>) -> anyhow::Result<PathBuf> {
    let path = path()?;
    let failed = |error: io::Error| anyhow!("cannot write {}: {error}", path.display());
    if path.exists() && !path.is_file() {
        bail!("{} is not a regular file", path.display());
    }
    let directory = path.parent().unwrap_or(&path);
    durable::create_private_dir_all(directory).map_err(failed)?;
    // The lock keeps concurrent commands from losing each other's profiles. Some network file systems have none.
    let lock = File::open(directory).map_err(failed)?;
    _ = lock.lock();
    let mut profiles = load()?;
    edit(&mut profiles)?;
    let text = serde_saphyr::to_string(&profiles).map_err(|error| failed(io::Error::other(error.to_string())))?;
    durable::write(&path, text, durable::SECRET).map_err(failed)?;
    Ok(path)
}
