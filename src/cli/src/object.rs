//! `isthmus object`: does with objects and folders what the console does.
pub(super) mod deletes;
mod erase;
mod folder;
mod inspect;
pub mod locate;
mod past;
mod transfer;

pub(super) use transfer::split;

use super::RequestArgs;
use crate::shared::output;
use crate::shared::remote::{NOT_HTTP, Remote, is_not_http};
use crate::shared::resource::Switch;
use crate::shared::socket::Error;
use crate::shared::values::tag_pairs;
use anyhow::{Context, anyhow};
use aws_sdk_s3::Client;
use aws_sdk_s3::error::{ProvideErrorMetadata, SdkError};
use aws_sdk_s3::primitives::{DateTime, DateTimeFormat};
use aws_sdk_s3::types::{ObjectLockLegalHold, ObjectLockRetention, Tag, Tagging};
use isthmus_support::exit;
use isthmus_support::words::shell_word;
use std::time::Duration;
use storage_core::percent::{encode_component, encode_path};

/// The longest lifetime that S3 allows for a presigned URL.
const LINK_LIFETIME_MAX: Duration = Duration::from_hours(168);

#[derive(clap::Subcommand, Debug)]
pub(super) enum ObjectCommand {
    /// List the objects and folders below a prefix.
    List(inspect::ListArgs),
    /// Show an object's size, metadata, tags and lock.
    Show {
        #[command(flatten)]
        object: OneVersion,
        #[command(flatten)]
        at: past::AtArg,
    },
    /// Show which sites have an object, and why the others do not.
    #[command(alias = "explain")]
    Locate(locate::OneObject),
    /// Upload a file, or a folder with everything in it.
    Upload(transfer::UploadArgs),
    /// Download an object, or a folder with everything in it.
    Download(transfer::DownloadArgs),
    /// Print a link with which anyone can download an object.
    Share {
        #[command(flatten)]
        object: OneVersion,
        /// Let the link work for this long, up to 168h.
        #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = lifetime)]
        expires: Duration,
    },
    /// Change an object's tags, legal hold or retention.
    Set {
        #[command(flatten)]
        object: OneVersion,
        #[command(flatten)]
        settings: Settings,
    },
    /// Make a copy of an older version the current one.
    #[command(mut_arg("version_id", |id| id.required(true)))]
    Restore(OneVersion),
    /// Delete an object, a folder, or one version permanently.
    Remove {
        #[command(flatten)]
        object: OneVersion,
        /// Delete every object in the folder, whose name must end in a slash.
        #[arg(long, conflicts_with = "version_id")]
        yes: bool,
    },
    /// Show who deleted an object, a version or the objects in a folder, when, and from where.
    WhoDeleted(deletes::Args),
    /// Remove every version of a key or prefix from the drives of all sites, beyond recovery.
    Erase(erase::Args),
}

#[derive(clap::Args, Debug)]
pub(super) struct OneVersion {
    /// Bucket and key of the object.
    #[arg(value_name = "BUCKET/KEY", value_parser = bucket_and_key)]
    path: (String, String),
    /// Use this version instead of the current one.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    version_id: Option<String>,
    #[command(flatten)]
    request: RequestArgs,
}

/// Each is a request of its own, so only one is allowed, and no change is made in part.
#[derive(clap::Args, Debug)]
#[group(required = true, multiple = false)]
pub(super) struct Settings {
    /// Replace the tags.
    #[arg(long, value_name = "KEY=VALUE,...|none", value_parser = tags)]
    tags: Option<Tagging>,
    /// Place or lift a legal hold.
    #[arg(long, value_enum, value_name = "STATE")]
    legal_hold: Option<Switch>,
    /// Lock the version until a day begins in UTC, such as governance:2030-01-31. Nobody can shorten a compliance lock.
    #[arg(long, value_name = "MODE:DATE", value_parser = retention)]
    retention: Option<ObjectLockRetention>,
}

fn bucket_and_key(text: &str) -> anyhow::Result<(String, String)> {
    let parts =
        text.trim_start_matches("s3://").split_once('/').filter(|(bucket, key)| !bucket.is_empty() && !key.is_empty());
    parts.map(|(bucket, key)| (bucket.into(), key.into())).context("expected a form such as photos/cat.jpg")
}

fn lifetime(text: &str) -> anyhow::Result<Duration> {
    let lifetime = super::accounts::duration_millis(text).map(Duration::from_millis);
    lifetime.filter(|it| it.as_secs() > 0 && *it <= LINK_LIFETIME_MAX).context("expected a duration from 1s to 168h")
}

fn tags(text: &str) -> anyhow::Result<Tagging> {
    let set = tag_pairs(text)?.into_iter().map(|(key, value)| Tag::builder().key(key).value(value).build());
    Ok(Tagging::builder().set_tag_set(Some(set.collect::<Result<_, _>>()?)).build()?)
}

fn retention(text: &str) -> anyhow::Result<ObjectLockRetention> {
    let parse = || {
        let (mode @ ("governance" | "compliance"), day) = text.split_once(':')? else { return None };
        let until = DateTime::from_str(&format!("{day}T00:00:00Z"), DateTimeFormat::DateTime).ok()?;
        Some(ObjectLockRetention::builder().mode(mode.to_uppercase().as_str().into()).retain_until_date(until).build())
    };
    parse().context("expected a form such as governance:2030-01-31 or compliance:2030-01-31")
}

fn status_of<E>(error: &SdkError<E>) -> Option<u16> {
    error.raw_response().map(|response| response.status().as_u16())
}

pub(super) fn failed<E: ProvideErrorMetadata + std::error::Error + Send + Sync + 'static>(error: SdkError<E>) -> Error {
    // A response to HEAD has no message.
    match (status_of(&error), error.message().or(error.code())) {
        (Some(404), None | Some("NotFound")) => Error::refused("the object was not found"),
        (Some(403), None) => Error::refused("access is denied"),
        (Some(405), _) => Error::refused("that version is a delete marker"),
        (Some(400..500), Some(why)) => Error::refused(why),
        (Some(500..), Some(why)) => Error::Unknown(anyhow!("{}: {why}", error.code().unwrap_or("server error"))),
        _ => match anyhow!(error) {
            error if is_not_http(&error) => Error::Unknown(anyhow!("the site {NOT_HTTP}")),
            error => Error::Unknown(error),
        },
    }
}

pub(super) async fn connect(request: &RequestArgs) -> Result<Client, Error> {
    let endpoint = Remote::of_site(&request.socket)?.endpoint().map_err(Error::refused)?;
    isthmus_backend::s3::connect::client(&endpoint).await.map_err(Error::Refused)
}

/// Addresses a request of the SDK to a [`OneVersion`].
macro_rules! about {
    ($object:expr, $request:expr) => {
        $request.bucket(&$object.path.0).key(&$object.path.1).set_version_id($object.version_id.clone())
    };
}
use about;

impl ObjectCommand {
    pub async fn run(self) -> Result<u8, Error> {
        let command: futures::future::LocalBoxFuture<'_, _> = match self {
            Self::Erase(args) => Box::pin(erase::run(args)),
            Self::List(args) => Box::pin(inspect::list(args)),
            Self::Show { object, at } => Box::pin(inspect::show(object, at)),
            Self::Locate(it) => Box::pin(async move { Ok(locate::object(&it.request, &it.object).await) }),
            Self::Upload(args) => Box::pin(transfer::upload(args)),
            Self::Download(args) => Box::pin(transfer::download(args)),
            Self::Share { object, expires } => Box::pin(object.share(expires)),
            Self::Set { object, settings } => Box::pin(object.set(settings)),
            Self::Restore(object) => Box::pin(object.restore()),
            Self::Remove { object, yes: true } if object.path.1.ends_with('/') => Box::pin(object.remove_folder()),
            Self::Remove { object, .. } => Box::pin(object.remove()),
            Self::WhoDeleted(args) => Box::pin(deletes::of_objects(args)),
        };
        command.await
    }
}

impl OneVersion {
    fn done(&self, what: &str) -> u8 {
        output::done(self.request.output, &format!("{}/{} {what}", self.path.0, self.path.1))
    }

    /// Returns the path and query of the version's URL.
    fn encoded(&self) -> String {
        let query = self.version_id.as_ref().map(|id| format!("?versionId={}", encode_component(id)));
        format!("/{}/{}{}", encode_component(&self.path.0), encode_path(&self.path.1), query.unwrap_or_default())
    }

    async fn share(self, lifetime: Duration) -> Result<u8, Error> {
        about!(self, connect(&self.request).await?.head_object()).send().await.map_err(failed)?;
        let site = &self.request.socket;
        let login = Remote::of_site(site)?.profile;
        // The commands reach a local site over loopback, which is of no use to anyone else.
        let public = if crate::shared::target::is_remote(site) {
            None
        } else {
            crate::shared::client::own_endpoint(site).await.url
        };
        let url = public.unwrap_or(login.endpoint) + &self.encoded();
        let url = login.keys.presign(&url, lifetime).map_err(Error::refused)?;
        output::data_or(self.request.output, &serde_json::json!({ "url": url }), || say!("{url}"));
        Ok(exit::OK)
    }

    async fn set(self, Settings { tags, legal_hold, retention }: Settings) -> Result<u8, Error> {
        let s3 = connect(&self.request).await?;
        if let Some(tags) = tags {
            about!(self, s3.put_object_tagging()).tagging(tags).send().await.map_err(failed)?;
        }
        if let Some(hold) = legal_hold {
            let hold = ObjectLockLegalHold::builder().status(if hold == Switch::On { "ON" } else { "OFF" }.into());
            about!(self, s3.put_object_legal_hold()).legal_hold(hold.build()).send().await.map_err(failed)?;
        }
        if let Some(retention) = retention {
            about!(self, s3.put_object_retention()).retention(retention).send().await.map_err(failed)?;
        }
        Ok(self.done("changed"))
    }

    async fn restore(self) -> Result<u8, Error> {
        let s3 = connect(&self.request).await?;
        // A copy does not inherit the encryption of its source.
        let old = about!(self, s3.head_object()).send().await.map_err(failed)?;
        let copy = s3.copy_object().bucket(&self.path.0).key(&self.path.1).copy_source(self.encoded());
        let copy = copy.set_server_side_encryption(old.server_side_encryption).set_ssekms_key_id(old.ssekms_key_id);
        copy.send().await.map_err(failed)?;
        Ok(self.done("restored"))
    }

    async fn remove_folder(self) -> Result<u8, Error> {
        let (s3, (bucket, prefix)) = (connect(&self.request).await?, &self.path);
        if !folder::exists(&s3, bucket, prefix).await {
            return Err(Error::Refused(format!("no objects were found in {bucket}/{prefix}")));
        }
        Ok(folder::remove(&folder::transfers(&s3, bucket), prefix, self.request.output).await)
    }

    /// Returns the error for a key that names a folder instead of an object.
    async fn folder_advice(&self, s3: &Client) -> Option<Error> {
        let (bucket, key) = &self.path;
        if self.version_id.is_some() || !folder::exists(s3, bucket, key).await {
            return None;
        }
        let folder = format!("{bucket}/{}/", key.strip_suffix('/').unwrap_or(key));
        let command = format!("isthmus object remove {} --yes", shell_word(&folder));
        Some(Error::Refused(format!("that is a folder; to delete every object in it, run: {command}")))
    }

    async fn remove(self) -> Result<u8, Error> {
        let s3 = connect(&self.request).await?;
        // S3 also confirms the deletion of a mistyped key.
        let has_existed = match about!(self, s3.head_object()).send().await {
            Ok(_) => true,
            Err(error) if status_of(&error) == Some(404) => {
                return Err(self.folder_advice(&s3).await.unwrap_or(failed(error)));
            }
            Err(error) => status_of(&error) == Some(405),
        };
        let deleted = about!(self, s3.delete_object()).send().await.map_err(failed)?;
        if !has_existed {
            eprintln!("WARNING  the object could not be read, so it may never have existed");
        }
        Ok(match (&self.version_id, deleted.delete_marker) {
            (Some(id), _) => self.done(&format!("no longer has version {id}")),
            (None, Some(true)) => self.done("has a delete marker now"),
            (None, _) => self.done("removed permanently"),
        })
    }
}
