//! `isthmus demo --nodes`: starts one store on several processes, kills its primary during uploads, and reads every
//! acknowledged version back, both while that node is down and after it has returned.
mod processes;
mod writes;

use super::files::{Files, Input};
use super::steps::Steps;
use super::verdict::round;
use super::{Args, compare};
use crate::shared::output::{self, Format};
use anyhow::Context;
use isthmus_support::exit;
use processes::Nodes;
use serde::Serialize;
use std::time::Instant;
use writes::Writes;

/// The fewest uploads before the kill, and after it. Files are uploaded repeatedly if there are too few.
const PHASE_UPLOADS_MIN: usize = 40;
/// The most lost or mismatched versions that are named.
const SAMPLES_MAX: usize = 20;
/// The number of steps that the demo prints.
const STEPS: usize = 6;

/// The result of the demo.
#[derive(Serialize)]
struct Verdict {
    /// `converged` only if no version is lost and all nodes list the same versions.
    verdict: &'static str,
    sites: usize,
    nodes: usize,
    /// The number of acknowledged uploads.
    versions: usize,
    bytes: u64,
    /// The number of acknowledged versions that were missing or had other content.
    lost_versions: usize,
    mismatches: usize,
    /// The longest time between two acknowledged uploads.
    longest_outage_seconds: f64,
    /// The time from the restart of the killed node until it was ready.
    catch_up_seconds: f64,
    duration_seconds: f64,
}

/// Runs the demo and returns the exit code.
pub(super) async fn run(args: &Args, files: &Files, started: Instant) -> anyhow::Result<u8> {
    let (steps, display) = Steps::display(STEPS, started);
    steps.begin(format_args!(
        "Starting one store on {} nodes with two drives each, with {}.",
        args.nodes,
        files.summary()
    ));
    let mut nodes = Nodes::start(args.nodes).context("cannot start the nodes")?;
    let played = run_scenario(&mut nodes, &files.inputs, &steps, started).await;
    drop(display);

    let is_clean = played.as_ref().is_ok_and(|verdict| verdict.lost_versions + verdict.mismatches == 0);
    if let Ok(verdict) = &played {
        verdict.print(args.output);
        if args.keep {
            nodes.keep().await?;
        }
    }
    nodes.stop(is_clean).await?;
    played.map(|_| if is_clean { exit::OK } else { exit::DEGRADED })
}

async fn run_scenario(nodes: &mut Nodes, inputs: &[Input], steps: &Steps, started: Instant) -> anyhow::Result<Verdict> {
    nodes.until_ready().await?;
    let clients = nodes.clients().await;
    let writes = Writes::new(inputs, &clients, steps);
    let half = inputs.len().div_ceil(2).max(PHASE_UPLOADS_MIN);
    steps.begin(format_args!("Writing through all nodes concurrently."));
    let kill = async {
        writes.wait_for_more(half).await?;
        let primary = nodes.primary().await?;
        steps.begin(format_args!("Killing the primary, {}, with SIGKILL; writes continue.", processes::name(primary)));
        nodes.kill(primary).await?;
        writes.wait_for_more(half).await?;
        writes.stop();
        anyhow::Ok(primary)
    };
    let (killed, ()) = tokio::try_join!(kill, writes.run())?;

    steps.begin(format_args!("Reading every acknowledged version while {} is down.", processes::name(killed)));
    let mut lost = writes.lost(&clients[(killed + 1) % clients.len()]).await?;
    steps.begin(format_args!("Restarting {}.", processes::name(killed)));
    let restarted = Instant::now();
    nodes.restart(killed)?;
    nodes.until_ready().await?;
    let catch_up = restarted.elapsed();
    steps.begin(format_args!("Reading every version through that node, and comparing the listings of all nodes."));
    lost.extend(writes.lost(&clients[killed]).await?);
    let mismatches = compare::listings(&clients, processes::name).await?;
    lost.iter().chain(&mismatches).take(SAMPLES_MAX).for_each(|sample| output::error(format_args!("{sample}")));

    let (versions, bytes) = writes.totals();
    Ok(Verdict {
        verdict: if lost.is_empty() && mismatches.is_empty() { "converged" } else { "diverged" },
        sites: 1,
        nodes: clients.len(),
        versions,
        bytes,
        lost_versions: lost.len(),
        mismatches: mismatches.len(),
        longest_outage_seconds: round(writes.longest_outage().as_secs_f64()),
        catch_up_seconds: round(catch_up.as_secs_f64()),
        duration_seconds: round(started.elapsed().as_secs_f64()),
    })
}

impl Verdict {
    fn print(&self, format: Format) {
        if format.is_data() {
            return output::data(format, self);
        }
        let (verdict, bytes) = (self.verdict.to_uppercase(), output::bytes(self.bytes));
        let Self { nodes, versions, lost_versions: lost, mismatches, .. } = self;
        say!(
            "{verdict}  {nodes} nodes acknowledged {versions} versions ({bytes}): {lost} lost, {mismatches} mismatches"
        );
        let (outage, catch_up, took) = (self.longest_outage_seconds, self.catch_up_seconds, self.duration_seconds);
        say!("longest write outage {outage:.1}s  catch-up after kill -9 {catch_up:.1}s  took {took:.1}s");
    }
}
