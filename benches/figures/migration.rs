//! Compares `isthmus migrate start` with rclone and mc. Each copies one bucket of a real MinIO to an empty site, and is
//! timed from its start to its exit. Also measures the lag of a rule that follows MinIO's events.
use crate::Args;
use crate::client::{Connection, Server};
use crate::foreign::{GOAL, write_peer};
use crate::load::Content;
use crate::others::{Others, is_installed, run};
use crate::process::{self, Watch};
use crate::replication::quiet_lag;
use crate::sites::{self, ACCESS_KEY, API, BUCKET, SECRET_KEY};
use crate::store::{SMALL, fill, key};
use crate::table::Row;
use crate::tools::Tool;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use tokio::process::Command;

/// The size and number of the objects.
const BUCKETS: [(usize, u64); 2] = [(SMALL, 5_000), (1 << 20, 1_000)];
const SITE: &str = "new";

pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    if !is_installed("minio") {
        return Ok(rows);
    }
    let tools = Tool::installed();
    let site_dir = dir.join("site");
    for (bytes, count) in BUCKETS {
        let (_running, minio) = start_minio(&dir.join(bytes.to_string())).await?;
        fill(&minio, bytes, 0..count).await?;
        let name = format!("from MinIO, {} KiB", bytes >> 10);
        eprintln!("Measuring a copy {name}.");
        let copy = Copy { args, dir: &site_dir, name: &name, from: minio.s3, bytes, count };
        let ours = copy.by(None).await?;
        rows.push(ours.clone());
        for tool in &tools {
            rows.push(copy.by(Some(*tool)).await?.beside(&tool.name(), &ours));
        }
    }
    rows.push(lag(args, &dir.join("lag")).await?);
    Ok(rows)
}

async fn start_minio(dir: &Path) -> anyhow::Result<(Others, Server)> {
    let mut running = Others::default();
    fs::create_dir_all(dir)?;
    running.minio(dir).await?;
    let server = running.servers[0].clone();
    Ok((running, server))
}

struct Copy<'a> {
    args: &'a Args,
    dir: &'a Path,
    name: &'a str,
    from: SocketAddr,
    bytes: usize,
    count: u64,
}

impl Copy<'_> {
    /// Copies the bucket to a new site with a tool, or else with a migration.
    async fn by(&self, tool: Option<Tool>) -> anyhow::Result<Row> {
        let site = sites::start(self.args, self.dir, &[SITE]).await?.remove(0);
        let mut command =
            tool.map_or_else(|| self.migrate("start"), |tool| tool.copy(self.dir, self.from, site.server.s3));
        // Whoever went first would otherwise pay for the writes that filled MinIO.
        run(&mut Command::new("sync")).await?;
        let watch = Watch::start(&site.server.pids)?;
        run(&mut command).await?;
        let used = watch.stop()?;
        let row = Row::rate(self.name, GOAL, self.count as f64 / used.seconds, self.bytes);
        let row = row.used(used, self.count as usize).memory(process::memory(&site.server.pids)?);
        if tool.is_none() {
            // Until then, MinIO would answer the read below.
            run(&mut self.migrate("cutover")).await?;
        }
        let last = self.count - 1;
        let content = Content::new(self.bytes).of(last, self.bytes);
        Connection::open(&site.server).await?.get(&key(self.bytes, last), &content).await?;
        sites::kill(&site).await?;
        fs::remove_dir_all(self.dir)?;
        Ok(row)
    }

    fn migrate(&self, step: &str) -> Command {
        let mut command = Command::new(&self.args.program);
        command.args(["migrate", step, "--from", &format!("http://{}", self.from), "--bucket", BUCKET]);
        command.arg("--site").arg(self.dir.join(SITE).join("admin.sock"));
        command.envs([("AWS_ACCESS_KEY_ID", ACCESS_KEY), ("AWS_SECRET_ACCESS_KEY", SECRET_KEY)]);
        command.env("AWS_REGION", "us-east-1").env_remove("AWS_SESSION_TOKEN").env_remove("AWS_CA_BUNDLE");
        command.kill_on_drop(true);
        command
    }
}

async fn lag(args: &Args, dir: &Path) -> anyhow::Result<Row> {
    let (_running, minio) = start_minio(dir).await?;
    fill(&minio, SMALL, 0..1).await?;
    let site = sites::start(args, dir, &[SITE]).await?.remove(0);
    write_peer(&dir.join(SITE), minio.s3, "Auto")?;
    let spec = format!("{{siteRef: {{name: {SITE}}}, bucket: {BUCKET}, source: {{peer: external}}}}");
    let rule = format!("{API}\nkind: ReplicationRule\nmetadata: {{name: import}}\nspec: {spec}\n");
    fs::write(dir.join(SITE).join("rules/rule.yaml"), rule)?;
    let first = Content::new(SMALL).of(0, SMALL);
    crate::others::patiently(async || Connection::open(&site.server).await?.get(&key(SMALL, 0), &first).await).await?;
    let row = quiet_lag(&minio, &site, ("from MinIO: lag at 20 PUT/s", "p99 < 2 s"), args.span(20)).await?;
    sites::kill(&site).await?;
    Ok(row)
}
