//! Compares a store that has two pools with a store that has one, and draining a pool with rebuilding a drive.
use crate::Args;
use crate::client::Server;
use crate::metrics::{Scrape, scrape};
use crate::others::run;
use crate::process::Watch;
use crate::sites::{self, Site};
use crate::store::{self, GET, LIST, Objects, PUT, SMALL, Verb, Workload};
use crate::table::Row;
use anyhow::ensure;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_hours(1);
const LARGE: usize = 16 << 20;

/// Measures small requests. The objects of the larger store are spread over both of its pools.
pub async fn requests(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let mut sites = sites::start(args, &dir.join("two"), &["solo"]).await?;
    add_pool(args, &dir.join("two")).await?;
    sites.extend(sites::start(args, &dir.join("one"), &["solo"]).await?);
    let one = Server { name: "one pool".into(), ..sites[1].server.clone() };
    let mut stores = [sites[0].server.clone(), one].map(|server| (server, Objects::new()));
    let (mut rows, turns) = (Vec::new(), args.span(10).as_secs() as u32);
    for (name, workload) in [("PUT 4 KiB, two pools", PUT), ("GET 4 KiB, two pools", GET), ("LIST, two pools", LIST)] {
        let workload = Workload { name, goal: "", ..workload };
        rows.extend(store::measure_in_turns(workload, &mut stores, turns, Duration::from_secs(1)).await?);
    }
    sites::stop(sites).await?;
    Ok(rows)
}

/// Rebuilds one drive of an idle store, and then drains the same objects to a second pool.
pub async fn drain(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let mut rows = Vec::new();
    for (size, bytes, count) in [("4 KiB", SMALL, args.objects), ("16 MiB", LARGE, args.objects.div_ceil(400))] {
        let site = sites::start(args, dir, &["solo"]).await?.remove(0);
        store::fill(&site.server, bytes, 0..count).await?;
        sites::stop(vec![site.clone()]).await?;
        std::fs::remove_dir_all(dir.join("solo/drives/0"))?;
        std::fs::create_dir(dir.join("solo/drives/0"))?;
        let site = sites::again(&args.program, dir, site, &[]).await?;
        let time = async |name: &str, is_done: &dyn Fn(&Scrape) -> bool| {
            eprintln!("Measuring {name}, {size}.");
            let watch = Watch::start(&site.server.pids)?;
            until(&site, is_done).await?;
            let used = watch.stop()?;
            let row = Row::rate(&format!("{name}, {size}"), "", count as f64 / used.seconds, bytes);
            anyhow::Ok(row.used(used, count as usize))
        };
        let all = Some(args.drives as f64);
        let rebuilt = time("rebuild", &|metrics| metrics.sum("isthmus_store_drive_state", "online") == all).await?;
        add_pool(args, dir).await?;
        run(pool_command(args, dir).args(["drain", "1"])).await?;
        let drained = time("drain", &|metrics| metrics.sum("isthmus_store_pool_state", "drained") == Some(1.0)).await?;
        rows.extend([drained.clone(), rebuilt.beside("rebuilding one drive", &drained)]);
        let check = Workload { name: "the moved objects", verb: Verb::GetEach, bytes, ..GET };
        store::measure(check, &site.server, &mut Objects::from([(bytes, count)]), Duration::ZERO).await?;
        sites::stop(vec![site]).await?;
        std::fs::remove_dir_all(dir)?;
    }
    Ok(rows)
}

fn pool_command(args: &Args, dir: &Path) -> Command {
    let mut command = Command::new(&args.program);
    command.args(["storage", "pool"]).current_dir(dir.join("solo"));
    command
}

async fn add_pool(args: &Args, dir: &Path) -> anyhow::Result<()> {
    let drives = (0..args.drives).map(|drive| format!("second/{drive}"));
    run(pool_command(args, dir).args(["add", "--drives"]).args(drives)).await.map(drop)
}

async fn until(site: &Site, is_done: &dyn Fn(&Scrape) -> bool) -> anyhow::Result<()> {
    let started = Instant::now();
    while !is_done(&scrape(site).await?) {
        ensure!(started.elapsed() < TIMEOUT, "the store has not finished within {TIMEOUT:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}
