//! `isthmus object upload` and `download`. No object or file is ever left in part. `folder` transfers many at once.
use super::past::AtArg;
use super::{bucket_and_key, connect, failed, folder};
use crate::RequestArgs;
use crate::shared::output;
use crate::shared::socket::Error;
use anyhow::anyhow;
use aws_sdk_s3::Client;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::primitives::ByteStream;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use std::cell::Cell;
use std::fs::{File, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use storage_core::durable;
use tokio::io::AsyncReadExt;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

const PART_BYTES_MIN: u64 = 8 << 20;
const PARTS_MAX: u64 = 10_000;
/// The most memory for the parts of all uploads, unless a single part is larger.
const MEMORY_MIB: u32 = 64;

#[derive(clap::Args, Debug)]
pub(crate) struct UploadArgs {
    /// File or folder to upload. Symbolic links inside a folder are skipped.
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    /// Bucket and key of the object. A bucket alone, or a key that ends in a slash, gets the file's name. A folder's contents
    /// go directly below this bucket or prefix.
    #[arg(value_name = "BUCKET[/KEY]")]
    path: String,
    /// Store this media type with each object.
    #[arg(long, value_name = "TYPE", default_value = "application/octet-stream")]
    content_type: String,
    /// Require a folder, for those who know the option from other clients.
    #[arg(short, long, hide = true)]
    recursive: bool,
    #[command(flatten)]
    request: RequestArgs,
}

#[derive(clap::Args, Debug)]
pub(crate) struct DownloadArgs {
    /// Object to download, or a bucket or a folder such as photos/2027/ for all objects in it.
    #[arg(value_name = "BUCKET[/KEY]")]
    path: String,
    /// File to create, or the directory that gets the object or the folder's contents.
    #[arg(value_name = "FILE|DIR")]
    file: PathBuf,
    /// Use this version instead of the current one.
    #[arg(long, value_name = "ID", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    version_id: Option<String>,
    #[command(flatten)]
    at: AtArg,
    /// Replace existing files.
    #[arg(long)]
    overwrite: bool,
    /// Take the key as a folder, even if an object has it.
    #[arg(short, long, hide = true, conflicts_with = "version_id")]
    recursive: bool,
    #[command(flatten)]
    request: RequestArgs,
}

/// Why one file was not transferred.
pub(super) enum Fault {
    /// The cause is this file or its name, so others can still succeed.
    Local(String),
    Site(Error),
    /// The whole transfer was stopped.
    Stopped,
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Fault {
        Fault::Local(error.to_string())
    }
}

/// What a download does with a file that already exists.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Keep,
    Overwrite,
}

/// How a download has ended.
pub(super) enum Saved {
    Written(u64),
    /// The file had this content already.
    Unchanged,
}

pub(super) const DIFFERS: &str = "a different file has this name; --overwrite replaces it";

/// What the transfers of one command share.
pub(super) struct Transfers {
    pub s3: Client,
    pub bucket: String,
    /// The bytes transferred so far, including those of unfinished files.
    pub moved_bytes: Cell<u64>,
    pub stop: CancellationToken,
    memory_mib: Semaphore,
}

/// Splits `BUCKET[/KEY]`.
pub(crate) fn split(path: &str) -> Result<(&str, &str), Error> {
    let plain = path.trim_start_matches("s3://");
    let (bucket, key) = plain.split_once('/').unwrap_or((plain, ""));
    if bucket.is_empty() {
        return Err(Error::Refused(format!("invalid path {path:?}: expected a form such as photos or photos/2027/")));
    }
    Ok((bucket, key))
}

pub(super) async fn upload(args: UploadArgs) -> Result<u8, Error> {
    let UploadArgs { file, mut path, content_type, recursive, request } = args;
    if file.is_dir() {
        let (bucket, prefix) = split(&path)?;
        let transfers = folder::transfers(&connect(&request).await?, bucket);
        return folder::upload(&transfers, &file, prefix, &content_type, request.output).await;
    }
    if recursive {
        return Err(Error::Refused(format!("{} is not a directory", file.display())));
    }

    if path.ends_with('/') || !path.trim_start_matches("s3://").contains('/') {
        path = format!("{}/{}", path.trim_end_matches('/'), file.file_name().unwrap_or_default().display());
    }
    let (bucket, key) = bucket_and_key(&path).map_err(Error::refused)?;
    let unreadable = |why: String| Error::Refused(format!("cannot read {}: {why}", file.display()));
    let source = File::open(&file).map_err(|error| unreadable(error.to_string()))?;
    let transfers = Transfers::new(connect(&request).await?, &bucket);
    transfers.put(source, &key, &content_type).await.map_err(|fault| fault.into_error(unreadable))?;
    Ok(output::done(request.output, &format!("{path} uploaded")))
}

pub(super) async fn download(args: DownloadArgs) -> Result<u8, Error> {
    let DownloadArgs { path, file, version_id, at, overwrite, recursive, request } = args;
    let (bucket, key) = split(&path)?;
    let existing = if overwrite { Existing::Overwrite } else { Existing::Keep };
    let not_new = |file: &Path| Error::Refused(format!("{} is not the name of a new file", file.display()));
    if file == Path::new("-") {
        return Err(not_new(&file));
    }
    if key.is_empty() && version_id.is_some() {
        return Err(Error::refused("--version-id needs the key of one object; for the past of a folder, use --at"));
    }

    let s3 = at.connect(&request).await?;
    let as_folder =
        async || folder::download(&folder::transfers(&s3, bucket), key, &file, existing, request.output).await;
    if version_id.is_none() && (recursive || key.is_empty() || key.ends_with('/')) {
        return as_folder().await;
    }

    let found = s3.get_object().bucket(bucket).key(key).set_version_id(version_id).send().await;
    match found.as_ref().err().and_then(|error| error.code()) {
        Some("NoSuchKey") if folder::exists(&s3, bucket, key).await => return as_folder().await,
        Some("NoSuchVersion") => {
            let site = crate::shared::target::option_for(&request.socket);
            eprintln!(
                "NOTE  to see whether the recovery window keeps it, run: isthmus object list {bucket} --kept{site}"
            );
        }
        _ => {}
    }
    let body = found.map_err(failed)?.body;

    let target = if file.is_dir() { file.join(folder::file_name(key).map_err(Error::Refused)?) } else { file.clone() };
    if target.symlink_metadata().is_ok_and(|it| existing == Existing::Keep || !it.is_file()) {
        return Err(not_new(&target));
    }
    let unwritable = |why: String| Error::Unknown(anyhow!("cannot download to {}: {why}", target.display()));
    let transfers = Transfers::new(s3.clone(), bucket);
    transfers.save(body, &target, None, existing).await.map_err(|fault| fault.into_error(unwritable))?;
    Ok(output::done(request.output, &format!("{bucket}/{key} downloaded to {}", target.display())))
}

impl Fault {
    fn into_error(self, local: impl FnOnce(String) -> Error) -> Error {
        match self {
            Fault::Local(why) => local(why),
            Fault::Site(error) => error,
            Fault::Stopped => Error::Unknown(anyhow!("the transfer was interrupted")),
        }
    }
}

/// Reads a file in parts, and notices if it changes meanwhile.
struct Parts {
    file: tokio::fs::File,
    part_bytes: u64,
    /// The size and time of a regular file when it was opened. A pipe has none.
    opened_as: Option<(u64, Option<SystemTime>)>,
}

fn state_of(metadata: &std::fs::Metadata) -> Option<(u64, Option<SystemTime>)> {
    metadata.is_file().then(|| (metadata.len(), metadata.modified().ok()))
}

impl Parts {
    fn of(file: File) -> io::Result<Parts> {
        let metadata = file.metadata()?;
        let part_bytes = metadata.len().div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
        Ok(Parts { file: file.into(), part_bytes, opened_as: state_of(&metadata) })
    }

    fn largest_bytes(&self) -> u64 {
        self.opened_as.map_or(self.part_bytes, |(bytes, _)| bytes.min(self.part_bytes))
    }

    async fn next(&mut self) -> Result<Vec<u8>, Fault> {
        let mut data = Vec::with_capacity(self.largest_bytes() as usize + 1);
        (&mut self.file).take(self.part_bytes).read_to_end(&mut data).await?;
        if state_of(&self.file.metadata().await?) != self.opened_as {
            return Err(Fault::Local("the file changed while it was being read".into()));
        }
        Ok(data)
    }
}

impl Transfers {
    pub fn new(s3: Client, bucket: &str) -> Transfers {
        let (stop, memory_mib) = (CancellationToken::new(), Semaphore::new(MEMORY_MIB as usize));
        Transfers { s3, bucket: bucket.into(), moved_bytes: Cell::new(0), stop, memory_mib }
    }

    pub async fn unless_stopped<F: Future>(&self, work: F) -> Result<F::Output, Fault> {
        self.stop.run_until_cancelled(work).await.ok_or(Fault::Stopped)
    }

    fn count(&self, bytes: u64) {
        self.moved_bytes.set(self.moved_bytes.get() + bytes);
    }

    /// Uploads a file, and returns its size.
    pub async fn put(&self, source: File, key: &str, content_type: &str) -> Result<u64, Fault> {
        let mut parts = Parts::of(source)?;
        let needed_mib = parts.largest_bytes().div_ceil(1 << 20).min(MEMORY_MIB.into()) as u32;
        let _memory = self.unless_stopped(self.memory_mib.acquire_many(needed_mib)).await?;
        let data = parts.next().await?;
        if (data.len() as u64) < parts.part_bytes {
            return self.put_data(data, key, content_type).await;
        }

        let begin = self.s3.create_multipart_upload().bucket(&self.bucket).key(key).content_type(content_type);
        let id = begin.send().await.map_err(|error| Fault::Site(failed(error)))?.upload_id.unwrap_or_default();
        let sent = self.unless_stopped(self.put_parts(parts, data, key, &id)).await.flatten();
        if sent.is_err() {
            _ = self.s3.abort_multipart_upload().bucket(&self.bucket).key(key).upload_id(&id).send().await;
        }
        sent
    }

    /// Uploads an object with one request, and returns its size.
    pub async fn put_data(&self, data: Vec<u8>, key: &str, content_type: &str) -> Result<u64, Fault> {
        let bytes = data.len() as u64;
        let put = self.s3.put_object().bucket(&self.bucket).key(key).content_type(content_type).body(data.into());
        self.unless_stopped(put.send()).await?.map_err(|error| Fault::Site(failed(error)))?;
        self.count(bytes);
        Ok(bytes)
    }

    async fn put_parts(&self, mut parts: Parts, mut data: Vec<u8>, key: &str, id: &str) -> Result<u64, Fault> {
        let mut completed = CompletedMultipartUpload::builder();
        let (mut number, mut total_bytes) = (0, 0);
        while !data.is_empty() {
            number += 1;
            let bytes = data.len() as u64;
            let part = self.s3.upload_part().bucket(&self.bucket).key(key).upload_id(id).part_number(number);
            let etag = part.body(data.into()).send().await.map_err(|error| Fault::Site(failed(error)))?.e_tag;
            completed = completed.parts(CompletedPart::builder().part_number(number).set_e_tag(etag).build());
            self.count(bytes);
            total_bytes += bytes;
            data = parts.next().await?;
        }

        let complete = self.s3.complete_multipart_upload().bucket(&self.bucket).key(key).upload_id(id);
        complete.multipart_upload(completed.build()).send().await.map_err(|error| Fault::Site(failed(error)))?;
        Ok(total_bytes)
    }

    /// Writes a body to a file, which gets its name only once it is complete and synced.
    pub async fn save(
        &self,
        mut body: ByteStream,
        path: &Path,
        modified: Option<SystemTime>,
        existing: Existing,
    ) -> Result<Saved, Fault> {
        let path = std::path::absolute(path)?;
        let mut builder = tempfile::Builder::new();
        builder.prefix(durable::TEMPORARY_PREFIX).permissions(Permissions::from_mode(durable::ORDINARY));
        let mut partial = builder.tempfile_in(path.parent().unwrap_or(&path))?;

        let mut bytes = 0;
        while let Some(chunk) = self.unless_stopped(body.next()).await? {
            let broken =
                |error| Fault::Site(Error::Unknown(anyhow::Error::new(error).context("the download broke off")));
            let chunk = chunk.map_err(broken)?;
            partial.write_all(&chunk)?;
            bytes += chunk.len() as u64;
            self.count(chunk.len() as u64);
        }

        let finish = move || {
            if existing == Existing::Keep && path.symlink_metadata().is_ok() {
                let is_same = has_same_content(partial.path(), &path)?;
                return if is_same { Ok(Saved::Unchanged) } else { Err(Fault::Local(DIFFERS.into())) };
            }
            if let Some(time) = modified {
                // The time only lets a later download skip the file.
                _ = partial.as_file().set_modified(time);
            }
            partial.as_file().sync_all()?;
            durable::rename(partial.path(), &path)?;
            Ok(Saved::Written(bytes))
        };
        tokio::task::spawn_blocking(finish).await.map_err(io::Error::other)?
    }
}

fn has_same_content(one: &Path, other: &Path) -> io::Result<bool> {
    let (mut one, mut other) = (BufReader::with_capacity(1 << 16, File::open(one)?), File::open(other)?);
    if one.get_ref().metadata()?.len() != other.metadata()?.len() {
        return Ok(false);
    }
    let mut theirs = Vec::new();
    loop {
        let ours = one.fill_buf()?;
        theirs.resize(ours.len(), 0);
        other.read_exact(&mut theirs)?;
        if ours != theirs.as_slice() || ours.is_empty() {
            return Ok(ours.is_empty());
        }
        one.consume(theirs.len());
    }
}
