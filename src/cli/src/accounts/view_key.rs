//! `isthmus key add --at`: creates a key that reads a bucket as it was.
use crate::RequestArgs;
use crate::shared::client::{api, call};
use crate::shared::output;
use crate::shared::remote::Remote;
use crate::shared::socket::Error;
use isthmus_report::history::exact_time;
use isthmus_support::exit;
use serde_json::json;
use storage_core::access::view::View;

/// What the command line says about the key.
pub(super) struct Wanted<'a> {
    /// The bucket, and perhaps a prefix.
    pub path: &'a str,
    pub at: &'a str,
    pub user: Option<&'a str>,
    pub access_key: Option<&'a str>,
}

/// Creates and prints the key.
pub(super) async fn add(request: &RequestArgs, wanted: Wanted<'_>, settings: &api::KeySettings) -> Result<u8, Error> {
    let (bucket, prefix) = wanted.path.split_once('/').unwrap_or((wanted.path, ""));
    let mut query = vec![("bucket", bucket), ("prefix", prefix), ("at", wanted.at)];
    query.extend(wanted.user.map(|user| ("user", user)));
    query.extend(wanted.access_key.map(|key| ("access_key", key)));

    let remote = Remote::of_site(&request.socket)?;
    let add = call(&request.socket, api::ADD_VIEW_KEY).through(&remote).query(&query).json(settings);
    let api::ViewKey { key, at, is_new_user } = add.send().await?;

    let view = View { bucket: bucket.into(), prefix: prefix.into(), at_millis: at };
    if !prefix.is_empty() && !prefix.ends_with('/') {
        eprintln!("NOTE  the key reads every name that begins with {prefix:?}, and not only a folder of that name");
    }

    let data =
        json!({"user": key.user, "access_key": key.access_key, "secret_key": key.secret_key, "at": exact_time(at)});
    output::data_or(request.output, &data, || {
        let new = if is_new_user { "the new user " } else { "" };
        say!("DONE  created a read-only key of {new}{} for {view}\n", key.user);
        say!("access key  {}\nsecret key  {}\n", key.access_key, key.secret_key.0);
        say!("The secret is not shown again.");
    });
    Ok(exit::OK)
}
