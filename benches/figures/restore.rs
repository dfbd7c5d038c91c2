//! Measures `isthmus bucket restore` after every object was overwritten, beside `mc cp --rewind` on MinIO.
use crate::Args;
use crate::client::{Connection, Server};
use crate::load::{self, Content, Work};
use crate::others::{self, Others, is_installed};
use crate::process::{self, Watch};
use crate::sites::{self, ACCESS_KEY, BUCKET, SECRET_KEY};
use crate::store::{SMALL, fill, key};
use crate::table::Row;
use anyhow::Context;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::process::Command;

struct Overwrite;

impl Work for Overwrite {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        connection.put(&key(SMALL, number), "damaged".into()).await
    }
}

pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let sites = sites::start(args, dir, &["solo"]).await?;
    let isthmus = |words: &[&str]| {
        let mut command = Command::new(&args.program);
        command.arg("--site").arg(dir.join("solo/admin.sock")).args(words);
        command
    };
    others::run(&mut isthmus(&["replicate", "--all", "--recovery-window", "30d"])).await?;
    let ours = rate(&sites[0].server, args.objects, isthmus(&["bucket", "restore", BUCKET, "--yes", "--to"])).await?;
    sites::stop(sites).await?;
    let mut rows = vec![ours.clone()];
    if is_installed("minio") && is_installed("mc") {
        let (mut others, mut mc) = (Others::default(), Command::new("mc"));
        others.minio(dir).await?;
        let (minio, bucket) = (&others.servers[0], format!("minio/{BUCKET}/"));
        mc.env("MC_HOST_minio", format!("http://{ACCESS_KEY}:{SECRET_KEY}@{}", minio.s3));
        mc.arg("--config-dir").arg(dir.join("mc")).args(["--quiet", "cp", "--recursive", &bucket, &bucket, "--rewind"]);
        rows.push(rate(minio, args.objects, mc).await?.beside("mc cp --rewind on MinIO, 4+4", &ours));
    }
    Ok(rows)
}

/// Writes and overwrites the objects, and runs `command` with the time in between as its last argument.
async fn rate(server: &Server, objects: u64, mut command: Command) -> anyhow::Result<Row> {
    eprintln!("Measuring a restore at {}: writing and overwriting {objects} objects.", server.name);
    fill(server, SMALL, 0..objects).await?;
    // The time is cut to whole seconds for mc.
    tokio::time::sleep(Duration::from_secs(1)).await;
    command.arg(format!("{:.0}", jiff::Timestamp::now()));
    load::counted(server, 32, objects, Rc::new(Overwrite)).await?;
    let (watch, began) = (Watch::start(&server.pids)?, Instant::now());
    others::run(&mut command).await?;
    let per_second = objects as f64 / began.elapsed().as_secs_f64();
    let row = Row::rate(&format!("restore {objects} objects of 4 KiB"), "10 times mc", per_second, SMALL);
    let row = row.used(watch.stop()?, objects as usize).memory(process::memory(&server.pids)?);
    let (mut connection, content) = (Connection::open(server).await?, Content::new(SMALL));
    for number in (0..objects).step_by(97) {
        connection.get(&key(SMALL, number), &content.of(number, SMALL)).await.context("an object did not come back")?;
    }
    Ok(row)
}
