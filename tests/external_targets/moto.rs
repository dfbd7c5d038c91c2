//! Tests replication to moto, an independent S3 implementation from PyPI.
//!
//! It needs a Python with `moto[server]`: `ISTHMUS_PYTHON`, or the one that `.ci/run` installs in `target/clients`.
//! Behaviour in which moto differs from S3 is not tested.
use crate::external_targets::hiding::read_without_hidden;
use crate::external_targets::site::{Rule, TIMEOUT};
use crate::harness::Site;
use crate::harness::endpoint::{Endpoint, delete, purge, put, put_parts, read, tag};
use aws_sdk_s3::types::{BucketVersioningStatus, VersioningConfiguration};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// The directory of the Python package `aws_stand_in`.
const PACKAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/recovery");

pub fn python() -> PathBuf {
    let made_by_ci = Path::new(env!("CARGO_MANIFEST_DIR")).join("target/clients/bin/python");
    std::env::var_os("ISTHMUS_PYTHON").map_or(made_by_ci, PathBuf::from)
}

pub async fn server(python: &Path) -> (Child, Endpoint) {
    let mut command = Command::new(python);
    command.env("PYTHONPATH", PACKAGES).args(["-B", "-m", "aws_stand_in"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
    let mut child = command.spawn().expect("start the server");
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines();
    let port = async {
        while let Some(line) = lines.next_line().await.expect("its words") {
            if let Some(port) = line.strip_prefix("PORT ") {
                return port.parse::<u16>().expect("a port");
            }
        }
        panic!("the server ended before it was there");
    };
    let port = tokio::time::timeout(TIMEOUT, port).await.expect("it says its port in time");
    let (access_key, secret_key) = ("testing".into(), "testing-secret".into());
    (child, Endpoint { url: format!("http://127.0.0.1:{port}"), access_key, secret_key, ca: None })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "release: a slow server, and needs moto"]
async fn an_independent_server_holds_what_was_written_here() {
    let python = python();
    let (_moto, endpoint) = server(&python).await;
    let there = endpoint.client().await;
    there.create_bucket().bucket("archive").send().await.expect("make the bucket");
    let enabled = VersioningConfiguration::builder().status(BucketVersioningStatus::Enabled).build();
    there.put_bucket_versioning().bucket("archive").versioning_configuration(enabled).send().await.expect("enable");

    let dir = tempfile::tempdir().expect("make a directory");
    let fra = Site::with_buckets(dir.path(), "fra", "{name: orders, versioning: true}");
    fra.peer("moto", &endpoint, "Auto");
    fra.rule(Rule { name: "to-moto", bucket: "orders", peer: "moto", target: "archive", more: "" });
    fra.start().await;
    let here = fra.access().client().await;
    let first = put(&here, "orders", "a", "first").await;
    let second = put(&here, "orders", "a", "second").await;
    // moto's times are whole seconds, and its lists go by them.
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    delete(&here, "orders", "a").await;
    put(&here, "orders", "b/ü+ %", "a name to be encoded").await;
    put_parts(&here, "orders", "large", &[5 << 20, 6 << 20, 100]).await;
    tag(&here, "orders", "a", &second, "done").await;
    fra.drained("to-moto").await;
    let (ours, theirs) = (read(&here, "orders").await, read(&there, "archive").await);
    assert_eq!(ours, theirs);
    assert!(theirs["large"].objects[0].etag.ends_with("-3\""), "{theirs:?}");
    purge(&here, "orders", "a", &first).await;
    fra.drained("to-moto").await;
    assert_eq!(read(&there, "archive").await, theirs, "the delete of a noncurrent version changes nothing");

    // A lost journal: everything is found again, nothing sent twice.
    fra.lose_journal().await;
    fra.start().await;
    fra.drained("to-moto").await;
    assert_eq!(read(&there, "archive").await, theirs);
    let ours = read(&here, "orders").await;
    assert_eq!(read_without_hidden(&there, "archive", &ours).await, ours);
}
