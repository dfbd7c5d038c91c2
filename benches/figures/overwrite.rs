//! Compares sustained random overwrites on a store that is 80 % full with writes to an empty store.
use crate::Args;
use crate::client::{Connection, Server};
use crate::load::{self, Content, Work};
use crate::process::Watch;
use crate::sites;
use crate::store::{CONNECTIONS, SMALL, key};
use crate::table::Row;
use std::cell::Cell;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;
use storage_drive::disk::space;

const BUCKET: &str = "unversioned";
/// How long an empty store is measured.
const SHORT: Duration = Duration::from_secs(15);
/// The overwrites are reported in parts, because the first ones still find free space.
const PARTS: u32 = 4;

struct Writes {
    server: Server,
    content: Content,
    sent: Cell<u64>,
    /// Objects in the bucket.
    objects: Cell<u64>,
    /// The store is filled, and objects are chosen at random.
    overwrites: Cell<bool>,
    /// Writes that found the drives full.
    refused: Cell<u64>,
}

impl Work for Writes {
    async fn work(&self, connection: &mut Connection, _: u64) -> anyhow::Result<()> {
        let number = self.sent.replace(self.sent.get() + 1);
        let object = match self.overwrites.get() {
            true => BuildHasherDefault::<DefaultHasher>::default().hash_one(number) % self.objects.get(),
            false => self.objects.replace(self.objects.get() + 1),
        };
        connection.bucket = BUCKET.into();
        match connection.put(&key(SMALL, object), self.content.of(number, SMALL)).await {
            Err(e) if ["StorageFull", "SlowDown"].iter().any(|code| e.to_string().contains(code)) => {
                self.refused.set(self.refused.get() + 1)
            }
            written => written?,
        }
        Ok(())
    }
}

impl Writes {
    async fn to(server: &Server) -> anyhow::Result<Rc<Writes>> {
        let mut connection = Connection::open(server).await?;
        connection.bucket = BUCKET.into();
        connection.make_bucket().await?;
        let (sent, objects, overwrites, refused) = Default::default();
        Ok(Rc::new(Writes { server: server.clone(), content: Content::new(SMALL), sent, objects, overwrites, refused }))
    }

    async fn measure(self: &Rc<Self>, name: &str, span: Duration) -> anyhow::Result<Row> {
        eprintln!("Measuring {name}.");
        let watch = Watch::start(&self.server.pids)?;
        let (mut latencies, took) = load::closed(&self.server, CONNECTIONS, span, self.clone()).await?;
        let refused = self.refused.take() as usize;
        let taken = latencies.count() - refused;
        let mut row = Row::rate(name, "", taken as f64 / took.as_secs_f64(), SMALL);
        row.measured += &format!(", {refused} refused, slowest {:.0} ms", latencies.quantile(1.0).unwrap_or_default());
        Ok(row.latencies(&mut latencies).used(watch.stop()?, taken))
    }
}

/// Fills the file system of `dir`, which should be a small one of its own.
pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let sites = sites::start(args, dir, &["solo"]).await?;
    let (writes, room) = (Writes::to(&sites[0].server).await?, space(dir)?.0);
    let used_percent = || space(dir).map(|(free, _)| 100 * room.saturating_sub(free) / room);
    let mut rows = vec![writes.measure("PUT 4 KiB, empty store", SHORT).await?];
    while used_percent()? < 80 {
        load::counted(&writes.server, 128, 2_000, writes.clone()).await?;
    }
    writes.overwrites.set(true);
    for part in 1..=PARTS {
        let name = format!("overwrites of {} objects, part {part}", writes.objects.get());
        let mut row = writes.measure(&name, args.span(900) / PARTS).await?;
        row.measured += &format!(", {} % used", used_percent()?);
        rows.push(row);
    }
    sites::stop(sites).await?;
    std::fs::remove_dir_all(dir)?;
    // The speed of the machine may have changed meanwhile.
    let sites = sites::start(args, dir, &["solo"]).await?;
    rows.push(Writes::to(&sites[0].server).await?.measure("PUT 4 KiB, empty store again", SHORT).await?);
    sites::stop(sites).await?;
    Ok(rows)
}
