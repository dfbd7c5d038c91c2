//! Measures throughput and disk usage when a store that is 80 % full is overwritten at half of its empty-store write
//! rate.
use crate::Args;
use crate::client::Connection;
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
use storage_engine::drive::disk::space;

const BUCKET: &str = "unversioned";
/// How long a measurement takes that is compared with the long one.
const SHORT: Duration = Duration::from_secs(10);

struct Writes {
    content: Content,
    /// Objects in the bucket.
    objects: Cell<u64>,
    /// The store is filled, and objects are chosen at random.
    overwrites: Cell<bool>,
    /// Writes that found the drives full.
    refused: Cell<u64>,
}

impl Work for Writes {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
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

/// Fills the file system of `dir`, which should be a small one of its own.
pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let sites = sites::start(args, dir, &["solo"]).await?;
    let (server, room) = (&sites[0].server.clone(), space(dir)?.0);
    let used = || space(dir).map(|(free, _)| room.saturating_sub(free));
    let mut connection = Connection::open(server).await?;
    connection.bucket = BUCKET.into();
    connection.make_bucket().await?;
    let (objects, overwrites, refused) = Default::default();
    let writes = Rc::new(Writes { content: Content::new(SMALL), objects, overwrites, refused });
    // At this rate, or as fast as the answers come.
    let write = async |name: &str, goal: &str, rate: Option<f64>, span: Duration| {
        eprintln!("Measuring {name}.");
        let watch = Watch::start(&server.pids)?;
        let (mut latencies, took) = match rate {
            Some(rate) => load::open(server, 4 * CONNECTIONS, rate, span, writes.clone()).await?,
            None => load::closed(server, CONNECTIONS, span, writes.clone()).await?,
        };
        let refused = writes.refused.take() as usize;
        let taken = latencies.count() - refused;
        let mut row = Row::rate(name, goal, taken as f64 / took.as_secs_f64(), SMALL);
        row.measured += &format!(", {refused} refused");
        anyhow::Ok(row.latencies(&mut latencies).used(watch.stop()?, taken))
    };
    let empty = write("PUT 4 KiB, empty store", "", None, SHORT).await?;
    let half = Some(empty.value / 2.0);
    let mut rows = vec![empty, write("at half of that", "", half, SHORT).await?];
    while used()? < room / 10 * 8 {
        load::counted(server, 128, 10_000, writes.clone()).await?;
    }
    writes.overwrites.set(true);
    let (live, mut most) = (used()?, 0);
    let steady = write("overwrites at that rate, 80 % full", "85 %, p99 twice", half, args.span(900));
    let mut steady = std::pin::pin!(steady);
    rows.push(loop {
        tokio::select! {
            row = &mut steady => break row?,
            () = tokio::time::sleep(Duration::from_secs(1)) => most = most.max(used()?),
        }
    });
    rows.push(write("then as fast as the answers come", "", None, 3 * SHORT).await?);
    let grown = most as f64 / live as f64;
    let name = format!("most space, of the {} MB that {} objects took", live / 1_000_000, writes.objects.get());
    rows.push(Row::new(&name, "≤ 1.3 times", format!("{grown:.2} times"), grown));
    sites::stop(sites).await?;
    Ok(rows)
}
