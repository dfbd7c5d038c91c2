//! `isthmus object upload` and `download`. Neither leaves a partial result.
use super::past::AtArg;
use super::{OneVersion, about, bucket_and_key, connect, failed};
use crate::socket::Error;
use crate::{RequestArgs, output};
use anyhow::Context;
use aws_sdk_s3::error::ProvideErrorMetadata;
use aws_sdk_s3::types::{CompletedMultipartUpload, CompletedPart};
use std::fs::{File, Permissions};
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use storage_core::durable;

const PART_BYTES_MIN: u64 = 8 << 20;
const PARTS_MAX: u64 = 10_000;

#[derive(clap::Args, Debug)]
pub(crate) struct UploadArgs {
    /// File to upload.
    file: PathBuf,
    /// Bucket and key of the object. A bucket alone, or a key that ends in a slash, gets the file's name.
    #[arg(value_name = "BUCKET[/KEY]")]
    path: String,
    /// Store this media type with the object.
    #[arg(long, value_name = "TYPE", default_value = "application/octet-stream")]
    content_type: String,
    #[command(flatten)]
    request: RequestArgs,
}

pub(super) async fn upload(UploadArgs { file, mut path, content_type, request }: UploadArgs) -> Result<u8, Error> {
    if path.ends_with('/') || !path.trim_start_matches("s3://").contains('/') {
        path = format!("{}/{}", path.trim_end_matches('/'), file.file_name().unwrap_or_default().display());
    }
    let (bucket, key) = &bucket_and_key(&path).map_err(Error::refused)?;
    let unreadable = |error: std::io::Error| Error::Refused(format!("cannot read {}: {error}", file.display()));
    let source = File::open(&file).map_err(unreadable)?;
    let part_bytes = source.metadata().map_err(unreadable)?.len().div_ceil(PARTS_MAX).max(PART_BYTES_MIN);
    let next_part = || {
        let mut data = Vec::new();
        (&source).take(part_bytes).read_to_end(&mut data).map(|_| data).map_err(unreadable)
    };
    let done = || output::done(request.output, &format!("{path} uploaded"));
    let s3 = connect(&request).await?;
    let mut data = next_part()?;
    if (data.len() as u64) < part_bytes {
        let put = s3.put_object().bucket(bucket).key(key).content_type(content_type).body(data.into());
        return put.send().await.map(|_| done()).map_err(failed);
    }
    let begun = s3.create_multipart_upload().bucket(bucket).key(key).content_type(content_type).send().await;
    let id = &begun.map_err(failed)?.upload_id.unwrap_or_default();
    let send_parts = async {
        let mut parts = CompletedMultipartUpload::builder();
        let mut number = 0;
        while !data.is_empty() {
            number += 1;
            let part = s3.upload_part().bucket(bucket).key(key).upload_id(id).part_number(number).body(data.into());
            let etag = part.send().await.map_err(failed)?.e_tag;
            parts = parts.parts(CompletedPart::builder().part_number(number).set_e_tag(etag).build());
            data = next_part()?;
        }
        let complete = s3.complete_multipart_upload().bucket(bucket).key(key).upload_id(id);
        complete.multipart_upload(parts.build()).send().await.map_err(failed)
    };
    let sent = send_parts.await;
    if sent.is_err() {
        _ = s3.abort_multipart_upload().bucket(bucket).key(key).upload_id(id).send().await;
    }
    sent.map(|_| done())
}

pub(super) async fn download(object: OneVersion, file: PathBuf, at: AtArg) -> Result<u8, Error> {
    if file.symlink_metadata().is_ok() || file == Path::new("-") {
        return Err(Error::Refused(format!("{} is not the name of a new file", file.display())));
    }
    let found = about!(object, at.connect(&object.request).await?.get_object()).send().await;
    if found.as_ref().is_err_and(|error| error.code() == Some("NoSuchVersion")) {
        let (bucket, site) = (&object.path.0, crate::target::option_for(&object.request.socket));
        eprintln!("NOTE  to see whether the recovery window keeps it, run: isthmus object list {bucket} --kept{site}");
    }

    let mut body = found.map_err(failed)?.body;
    let save = async {
        let file = std::path::absolute(&file)?;
        let directory = file.parent().context("it has no directory")?;
        let mut partial = tempfile::Builder::new().permissions(Permissions::from_mode(0o666)).tempfile_in(directory)?;
        while let Some(chunk) = body.try_next().await? {
            partial.write_all(&chunk)?;
        }
        partial.as_file().sync_all()?;
        anyhow::Ok(durable::rename(partial.path(), &file)?)
    };
    save.await.with_context(|| format!("cannot download to {}", file.display())).map_err(Error::Unknown)?;
    Ok(object.done(&format!("downloaded to {}", file.display())))
}
