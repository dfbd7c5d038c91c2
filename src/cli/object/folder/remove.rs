//! Deletes all objects below a prefix. In a versioned bucket, each gets a delete marker.
use super::{Finished, Outcome, run};
use crate::object::failed;
use crate::object::transfer::{Fault, Transfers};
use crate::output::Format;
use crate::socket::Error;
use anyhow::anyhow;
use aws_sdk_s3::types::EncodingType;
use futures::{StreamExt, TryStreamExt, stream};
use storage_core::percent::decode_query;

/// A key with the size of its object.
type Listed = (String, u64);

pub(in crate::object) async fn remove(transfers: &Transfers, prefix: &str, format: Format) -> u8 {
    // The state is the token of the next page, until there is no further page.
    let pages = stream::try_unfold(Some(None), |next| async move {
        let Some(token) = next else { return Ok::<_, Error>(None) };
        let (objects, token) = page(transfers, prefix, token).await?;
        Ok(Some((stream::iter(objects).map(Ok::<_, Error>), token.map(Some))))
    });

    let summary = run(transfers, pages.try_flatten().map(|listed| delete(transfers, listed))).await;
    summary.report(format, &format!("removed from {}/{prefix}", transfers.bucket))
}

async fn page(
    transfers: &Transfers,
    prefix: &str,
    token: Option<String>,
) -> Result<(Vec<Listed>, Option<String>), Error> {
    let list = transfers.s3.list_objects_v2().bucket(&transfers.bucket).prefix(prefix);
    let page = list.encoding_type(EncodingType::Url).set_continuation_token(token).send().await.map_err(failed)?;

    let mut objects = Vec::new();
    for object in page.contents() {
        let key = object.key().and_then(decode_query).filter(|key| key.starts_with(prefix));
        let key = key.ok_or_else(|| Error::Unknown(anyhow!("the site listed an invalid key")))?;
        objects.push((key, object.size.unwrap_or(0).unsigned_abs()));
    }
    Ok((objects, page.next_continuation_token))
}

async fn delete(transfers: &Transfers, listed: Result<Listed, Error>) -> Result<Finished, Error> {
    let (key, bytes) = listed?;
    let outcome = match transfers.s3.delete_object().bucket(&transfers.bucket).key(&key).send().await {
        Ok(_) if key.ends_with('/') && bytes == 0 => Ok(Outcome::Folder),
        Ok(_) => Ok(Outcome::File { bytes }),
        Err(error) => Err(Fault::Site(failed(error))),
    };
    Ok((format!("{}/{key}", transfers.bucket), outcome))
}
