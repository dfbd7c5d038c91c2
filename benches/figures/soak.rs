//! The soak test (`just soak`): two sites replicate to each other under a steady mixed load, and their memory, threads,
//! file descriptors and disk use must level off.
//!
//! Unlike the benchmarks it has a verdict. It exits with 1 if the sites do not keep up with the load, a resource keeps
//! growing, a request fails or the sites differ at the end, and with 2 if the run cannot tell. docs/design/testing.md
//! describes it.
mod report;
mod sustained;
mod usage;
mod workload;

use crate::replication::until_equal;
use crate::sites::{self, BUCKET, Site};
use crate::{Args, Format, load, metrics};
use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use isthmus_support::exit;
use report::{Finding, Sample, Verdict};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, sleep, timeout};
use usage::Usage;
use workload::{Counts, Workload};

const SITES: [&str; 2] = ["a", "b"];
/// Client connections to each site.
const CONNECTIONS: usize = 16;
/// The time between samples. It divides none of the store's periods, so the samples meet every phase of them.
const SAMPLE_EVERY: Duration = Duration::from_secs(7);
/// Every so many samples, one is printed and `isthmus status` runs.
const SAMPLES_PER_LINE: usize = 4;
/// A build that reaches a smaller share of the intended rate is too slow.
const COMPLETED_SHARE_MIN: f64 = 0.95;
/// The longest wait for a site to become healthy, and for its metrics.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The longest wait for a command. `isthmus rule verify` reads every tombstone.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(15);
/// How many of a site's last warnings and errors are shown.
const LOG_LINES: usize = 10;

/// The options of the soak test.
#[derive(clap::Args, Clone, Debug)]
#[command(next_help_heading = "Soak test")]
pub struct Options {
    /// Measure the full load of this binary first: the previous release, built with the same profile.
    #[arg(long, value_name = "FILE", conflicts_with = "rate")]
    previous: Option<PathBuf>,
    /// Run at this percentage of the previous release's full load.
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100))]
    load_percent: u32,
    /// Run this many operations per second on both sites together, without measuring full load.
    #[arg(long, value_name = "N", conflicts_with = "load_percent", value_parser = clap::value_parser!(u32).range(2..))]
    rate: Option<u32>,
    /// Judge the rate and the responses but not the resources, so that a run of minutes has a verdict.
    #[arg(long)]
    rate_only: bool,
    /// Fail as soon as the drives of both sites take more space than this. Disk use rises with the rate.
    #[arg(long, value_name = "N", default_value_t = 16)]
    disk_gib_max: u32,
}

/// The result of a run, which is filled in as the run proceeds.
#[derive(Default, Serialize)]
struct Report {
    /// Operations per second on both sites together: of the previous release at full load, as intended, and as completed.
    full_rate: Option<f64>,
    rate: f64,
    completed_rate: f64,
    samples: Vec<Sample>,
    #[serde(skip)]
    periods: Vec<sustained::Period>,
    findings: Vec<Finding>,
    /// The reads at the end that returned the expected object.
    objects_checked: usize,
    failures: Vec<String>,
    /// Observations that do not affect the verdict.
    notes: Vec<String>,
}

/// What a pair of sites is started for.
#[derive(Clone, Copy)]
enum Phase {
    /// Derives the rate from the previous release. A rate derived from the tested build would let a slower one pass.
    Calibrate,
    Test,
    Sustain,
}

impl Phase {
    /// The soak test has no recovery window, because disk use must level off within its hour.
    fn has_window(self) -> bool {
        matches!(self, Phase::Sustain)
    }
}

/// The running sites and their clients, in the order of [`SITES`].
struct Soak<'a> {
    args: &'a Args,
    dir: &'a Path,
    sites: &'a [Site],
    workloads: Vec<Rc<Workload>>,
}

/// Runs the soak test with the sites' files in `dir`, and prints the report.
pub async fn run(args: &Args, dir: &Path) -> anyhow::Result<ExitCode> {
    let mut report = Report::default();
    match (&args.soak.previous, args.soak.rate) {
        (Some(program), _) => {
            let previous = Args { program: program.clone(), ..args.clone() };
            run_phase(Phase::Calibrate, &previous, dir, &mut report).await?;
            ensure!(report.failures.is_empty(), "measure {}: {}", program.display(), report.failures.join("; "));
            report.notes.clear();
        }
        (None, Some(rate)) => report.rate = rate.into(),
        (None, None) => bail!("the soak test needs --previous or --rate; `just release-check soak` provides the first"),
    }
    run_phase(Phase::Test, args, dir, &mut report).await?;
    let verdict = report.verdict(&args.soak);
    match args.output {
        Format::Table => report.print(&args.soak),
        Format::Json => println!("{}", serde_json::json!({"verdict": verdict, "soak": report})),
    }
    Ok(ExitCode::from(match verdict {
        Verdict::Sustained | Verdict::Level => exit::OK,
        Verdict::Unknown => exit::UNKNOWN,
        Verdict::Growing | Verdict::Slow | Verdict::Failed => exit::DEGRADED,
    }))
}

/// Measures how the rate at full load changes over time, and prints it.
pub async fn run_sustained(args: &Args, dir: &Path) -> anyhow::Result<ExitCode> {
    ensure!(args.soak.previous.is_none() && args.soak.rate.is_none(), "--previous and --rate need --only soak");
    let mut report = Report::default();
    run_phase(Phase::Sustain, args, dir, &mut report).await?;
    match args.output {
        Format::Table => report.periods.iter().for_each(|period| println!("{period}")),
        Format::Json => println!("{}", serde_json::json!({"sustained": report.periods})),
    }
    report.notes.iter().for_each(|note| eprintln!("NOTE     {note}"));
    ensure!(report.failures.is_empty(), "{}", report.failures.join("; "));
    Ok(ExitCode::SUCCESS)
}

/// Runs a phase on new sites, and removes them again.
async fn run_phase(phase: Phase, args: &Args, parent: &Path, report: &mut Report) -> anyhow::Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let dir = &parent.join("soak");
    let sites = sites::start_mesh(args, dir, &SITES, phase.has_window()).await?;
    let mut soak = Soak { args, dir, sites: &sites, workloads: Vec::new() };
    let ended = tokio::select! {
        ended = soak.run(phase, report) => ended,
        _ = interrupt.recv() => Err(anyhow::anyhow!("the run was interrupted")),
        _ = terminate.recv() => Err(anyhow::anyhow!("the run was terminated")),
    };
    report.failures.extend(soak.workloads.iter().flat_map(|workload| workload.counts.failures.take()));
    report.notes.extend(SITES.iter().flat_map(|site| warnings(&dir.join(site), site)));
    let stopped = sites::stop(sites).await;
    let removed = std::fs::remove_dir_all(dir).context("remove the sites");
    let errors = [ended, stopped, removed].into_iter().filter_map(Result::err);
    report.failures.extend(errors.map(|error| format!("{error:#}")));
    Ok(())
}

impl Soak<'_> {
    async fn run(&mut self, phase: Phase, report: &mut Report) -> anyhow::Result<()> {
        self.until_healthy().await?;
        eprintln!("Writing the data set.");
        let workloads = self.sites.iter().map(|site| Workload::prepare(&site.server, phase.has_window()));
        let workloads = try_join_all(workloads).await?;
        self.workloads = workloads.into_iter().map(Rc::new).collect();
        self.until_replicated().await?;
        let span = self.args.span(3_600);
        if self.args.soak.previous.is_some() && !self.args.soak.rate_only {
            // A new store has nothing to compact yet, so it is faster than it will be during a long run.
            eprintln!("Warming up at full load.");
            self.saturate(span / 15).await?;
        }
        match phase {
            Phase::Calibrate => self.calibrate(span, report).await,
            Phase::Test => self.test(span, report).await,
            Phase::Sustain => self.sustain(self.args.span(1_200), report).await,
        }
    }

    async fn test(&self, span: Duration, report: &mut Report) -> anyhow::Result<()> {
        let rate = report.rate / SITES.len() as f64;
        eprintln!("Running {:.0} operations per second for {} s.", report.rate, span.as_secs());
        let begun = Instant::now();
        let before = self.count(|counts| counts.operations.get());
        let loads = self.workloads.iter().map(|work| load::open(&work.server, CONNECTIONS, rate, span, work.clone()));
        tokio::try_join!(try_join_all(loads), self.observe(span, report))?;
        self.until_replicated().await?;
        let completed = self.count(|counts| counts.operations.get()) - before;
        report.completed_rate = completed as f64 / begun.elapsed().max(span).as_secs_f64();
        if !self.args.soak.rate_only {
            report.findings = report::findings(&report.samples, span.as_secs_f64(), self.args.drives);
        }
        eprintln!("Comparing the sites.");
        report.objects_checked = self.compare().await?;
        self.until_healthy().await
    }

    fn count(&self, of: fn(&Counts) -> u64) -> u64 {
        self.workloads.iter().map(|workload| of(&workload.counts)).sum()
    }

    /// Measures full load, and sets the rate for a test that lasts for `run`.
    async fn calibrate(&self, run: Duration, report: &mut Report) -> anyhow::Result<()> {
        let Options { load_percent, rate_only, .. } = self.args.soak;
        eprintln!("Measuring the full load of {}.", self.args.program.display());
        let full_rate = self.saturate(if rate_only { run } else { run / 60 }).await?;
        ensure!(full_rate > 0.0, "no operation succeeded at full load");
        report.full_rate = Some(full_rate);
        report.rate = full_rate * f64::from(load_percent) / 100.0;
        Ok(())
    }

    /// Applies full load for `span`. Returns the operations per second, including the time that replication needs to finish.
    async fn saturate(&self, span: Duration) -> anyhow::Result<f64> {
        let operations = || self.count(|counts| counts.operations.get());
        let (begun, before) = (Instant::now(), operations());
        let loads = self.workloads.iter().map(|work| load::closed(&work.server, CONNECTIONS, span, work.clone()));
        tokio::try_join!(try_join_all(loads), self.watch_disk(span))?;
        self.until_replicated().await?;
        Ok((operations() - before) as f64 / begun.elapsed().as_secs_f64())
    }

    /// Enforces `--disk-gib-max` for `span`.
    async fn watch_disk(&self, span: Duration) -> anyhow::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() + SAMPLE_EVERY < span {
            sleep(SAMPLE_EVERY).await;
            self.check_disk(&self.sample(begun).await?)?;
        }
        Ok(())
    }

    fn check_disk(&self, sample: &Sample) -> anyhow::Result<()> {
        let gib = sample.sites.iter().map(Usage::drives_mib).sum::<f64>() / 1024.0;
        let max = f64::from(self.args.soak.disk_gib_max);
        ensure!(gib <= max, "the drives take {gib:.1} GiB, which exceeds --disk-gib-max");
        Ok(())
    }

    /// Samples the sites for `span`, and queries them as monitoring and an operator would.
    async fn observe(&self, span: Duration, report: &mut Report) -> anyhow::Result<()> {
        let end = Instant::now() + span;
        let mut ticks = tokio::time::interval(SAMPLE_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        while tokio::time::timeout_at(end, ticks.tick()).await.is_ok() && Instant::now() < end {
            let sample = self.sample(end - span).await?;
            if report.samples.len().is_multiple_of(SAMPLES_PER_LINE) {
                eprintln!("{sample}");
                for site in SITES {
                    if let Err(error) = self.command(site, &["status"]).await {
                        let summary = error.to_string().lines().take(3).collect::<Vec<_>>().join(" / ");
                        report.notes.push(format!("after {:.0} s, {summary}", sample.seconds));
                    }
                }
            }
            let fits = self.check_disk(&sample);
            report.samples.push(sample);
            fits?;
        }
        Ok(())
    }

    async fn sample(&self, begun: Instant) -> anyhow::Result<Sample> {
        let (mut sites, mut backlogs) = (Vec::new(), Vec::new());
        for site in self.sites {
            let (name, pid) = (&site.server.name, site.server.pids[0]);
            let dir = self.dir.join(name);
            sites.push(tokio::task::spawn_blocking(move || Usage::measure(pid, &dir)).await??);
            let scrape = timeout(TIMEOUT, metrics::scrape(site)).await;
            backlogs.push(scrape.with_context(|| format!("read the metrics of site {name}"))??.backlog());
        }
        Ok(Sample {
            seconds: begun.elapsed().as_secs_f64(),
            operations: self.count(|counts| counts.operations.get()),
            failed: self.count(|counts| counts.failed.get()),
            deletes: self.count(|counts| counts.deletes.get()),
            backlog: backlogs.into_iter().sum(),
            sites,
        })
    }

    /// Checks that the sites agree with each other and with the clients. Returns the number of objects read.
    async fn compare(&self) -> anyhow::Result<usize> {
        for site in SITES {
            self.command(site, &["rule", "verify", BUCKET]).await?;
        }
        let mut checked = 0;
        for Site { server, .. } in self.sites {
            for workload in &self.workloads {
                checked += workload.check_at(server).await.with_context(|| format!("check site {}", server.name))?;
            }
        }
        Ok(checked)
    }

    async fn until_replicated(&self) -> anyhow::Result<()> {
        try_join_all(self.sites.iter().map(until_equal)).await.map(drop)
    }

    async fn until_healthy(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        for site in SITES {
            while let Err(error) = self.command(site, &["status"]).await {
                if begun.elapsed() > TIMEOUT {
                    return Err(error);
                }
                sleep(Duration::from_millis(500)).await;
            }
        }
        Ok(())
    }

    /// Runs a command of the program against a site. It must exit with 0.
    async fn command(&self, site: &str, words: &[&str]) -> anyhow::Result<()> {
        let mut command = Command::new(&self.args.program);
        command.args(words).arg("--site").arg(self.dir.join(site).join("admin.sock")).kill_on_drop(true);
        let what = format!("`isthmus {}` at site {site}", words.join(" "));
        let output = timeout(COMMAND_TIMEOUT, command.output()).await.context(what.clone())?.context(what.clone())?;
        if !output.status.success() {
            bail!("{what}: {}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
        }
        Ok(())
    }
}

/// Returns the last warnings and errors in the log of the site in `dir`.
fn warnings(dir: &Path, site: &str) -> Vec<String> {
    let log = std::fs::read_to_string(dir.join("log")).unwrap_or_default();
    let is_warning = |line: &&str| ["WARN", "ERROR", "panicked"].iter().any(|word| line.contains(word));
    let lines: Vec<&str> = log.lines().filter(is_warning).collect();
    lines[lines.len().saturating_sub(LOG_LINES)..].iter().map(|line| format!("site {site} logged: {line}")).collect()
}

impl Report {
    fn verdict(&self, options: &Options) -> Verdict {
        if !self.failures.is_empty() {
            Verdict::Failed
        } else if self.completed_rate < COMPLETED_SHARE_MIN * self.rate {
            Verdict::Slow
        } else if options.rate_only {
            Verdict::Sustained
        } else {
            self.findings.iter().map(|finding| finding.verdict).max().unwrap_or(Verdict::Unknown)
        }
    }

    fn print(&self, options: &Options) {
        self.notes.iter().for_each(|note| println!("NOTE     {note}"));
        self.findings.iter().for_each(|finding| println!("{finding}"));
        self.failures.iter().for_each(|failure| println!("{:8} {failure}", Verdict::Failed));
        let summary = match self.verdict(options) {
            Verdict::Sustained => "the sites kept up with the load",
            Verdict::Level => "every resource levels off",
            Verdict::Slow => "the sites did not keep up with the load",
            Verdict::Unknown => "the run was too short to tell whether every resource levels off",
            Verdict::Growing => "a resource keeps growing",
            Verdict::Failed => "a request or a check failed",
        };
        if let Some(full) = self.full_rate {
            println!(
                "The load was {}% of the previous release's {full:.0} operations per second.",
                options.load_percent
            );
        }
        let Report { rate, completed_rate, objects_checked, .. } = self;
        println!(
            "Completed {completed_rate:.0} of {rate:.0} operations per second, then checked {objects_checked} objects."
        );
        println!("{:8} {summary}", self.verdict(options));
    }
}
