//! Measures the overhead of encryption by sending the same requests alternately to a site with and a site without it.
use crate::client::Connection;
use crate::store::{self, Objects, WORKLOADS};
use crate::table::Row;
use crate::{Args, Figure, sites};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::path::Path;

/// The median of so many turns is shown.
const TURNS: usize = 5;

pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let mut sites = sites::start(args, &dir.join("plain"), &["plain"]).await?;
    std::fs::write(dir.join("keys"), format!("figures:{}", STANDARD.encode([1; 32])))?;
    sites.extend(sites::start_with(args, dir, &["encrypted"], "encryption_keys_file: ../keys").await?);
    Connection::open(&sites[1].server).await?.encrypt().await?;

    let (mut rows, mut objects) = (Vec::new(), [Objects::new(), Objects::new()]);
    for (_, workload) in WORKLOADS.into_iter().filter(|(figure, _)| !matches!(figure, Figure::GetOne | Figure::List)) {
        let mut turns = [Vec::new(), Vec::new()];
        for site in [0, 1].repeat(TURNS) {
            turns[site].push(store::measure(workload, &sites[site].server, &mut objects[site], args.span(2)).await?);
        }
        let [plain, encrypted] = turns.map(|mut rows| {
            rows.sort_by(|a, b| a.value.total_cmp(&b.value));
            rows.swap_remove(TURNS / 2)
        });
        rows.extend([plain.clone(), encrypted.beside("encrypted", &plain)]);
    }
    sites::stop(sites).await?;
    std::fs::remove_dir_all(dir)?;
    Ok(rows)
}
