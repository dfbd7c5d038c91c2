//! The binary's entry point. Installs the TLS provider, parses the command line (`cli.rs`), runs the command and
//! returns its exit code.
use clap::Parser;
use isthmus::cli::{self, Cli, StoreVerb, Verb};
use isthmus::exit;
use isthmus::{role, telemetry};
use std::process::ExitCode;
use std::time::Duration;

/// The global allocator. docs/decisions/build-and-dependencies.md explains the choice.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Its settings: buffers of 128 KiB and more share one arena, so that not every thread keeps its own peak of them,
/// and free memory goes back to the system within a second.
#[allow(unsafe_code)] // only the name is unsafe: jemalloc looks for a pointer to a C string under it
#[unsafe(export_name = "_rjem_malloc_conf")]
static ALLOCATOR_SETTINGS: &[u8; 46] = b"oversize_threshold:131072,dirty_decay_ms:1000\0";

/// The most threads that run file I/O, hashing and erasure coding. Further work waits for one. The limit is high because
/// a drive that hangs keeps the threads that wait for it.
const BLOCKING_THREADS_MAX: usize = 512;
/// How long such a thread waits for work before it ends. Idle threads are woken in turn, so under steady load a long
/// wait would never expire, and the pool would keep the size of its largest burst.
const BLOCKING_THREAD_IDLE: Duration = Duration::from_millis(100);

fn main() -> ExitCode {
    match isthmus_macros::commit!() {
        "" => {}
        commit => storage_engine::release::set_commit(commit),
    }
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .expect("nothing installed a TLS provider before main");
    let cli = Cli::try_parse().unwrap_or_else(|e| {
        // clap quotes the offending argument, which may be an object key. Parse again to get the error with it escaped.
        let escaped = std::env::args_os().map(|argument| isthmus::words::printable(&argument.to_string_lossy()));
        let e = Cli::try_parse_from(escaped).err().unwrap_or(e);
        let usage = e.use_stderr();
        e.print().ok();
        std::process::exit(if usage { i32::from(exit::USAGE) } else { 0 })
    });
    storage_engine::drive::descriptors::raise_limit();
    // The other commands write files for other programs, and give each secret its own mode.
    if matches!(cli.verb, Verb::Site(_) | Verb::Store(_) | Verb::Replicator { .. } | Verb::Demo(_)) {
        storage_engine::drive::permissions::create_private_files();
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(BLOCKING_THREAD_IDLE)
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(e) => {
            cli::output::error(format_args!("isthmus: cannot start the async runtime: {e}"));
            return ExitCode::from(exit::INTERNAL);
        }
    };
    let code = runtime.block_on(run(cli.verb));
    // Dropping the runtime would wait forever for a thread that is blocked on a hung drive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    ExitCode::from(code)
}

/// Runs a role with logs and traces; sends the last spans when it has ended.
async fn with_telemetry(role: impl Future<Output = u8>) -> u8 {
    if let Err(e) = telemetry::init() {
        cli::output::error(format_args!("isthmus: {e}"));
        return exit::USAGE;
    }
    let code = role.await;
    telemetry::trace::flush().await;
    code
}

async fn run(verb: Verb) -> u8 {
    match verb {
        Verb::Site(args) => match cli::site::prepare(&args) {
            Ok(mut site) => {
                let reserved = std::mem::take(&mut site.reserved);
                let listening = |addresses: &_| site.say_how_to_reach(addresses);
                if site.is_external() {
                    let replicator = role::external::run_on(&site.config, reserved, &listening);
                    return with_telemetry(Box::pin(replicator)).await;
                }
                if site.is_node {
                    let replicator = site.config.with_file_name(isthmus::setup::node::REPLICATOR);
                    let node = role::site_node::run(&site.config, &replicator, args.new_store, reserved, &listening);
                    return with_telemetry(Box::pin(node)).await;
                }
                with_telemetry(role::site::run_on(&site.config, args.new_store, reserved, listening)).await
            }
            Err(code) => code,
        },
        Verb::Store(args) => match args.verb() {
            StoreVerb::Run { config, new_store, volumes } => {
                with_telemetry(role::store::run_with(&config, new_store, volumes.into())).await
            }
            StoreVerb::Pool(verb) => Box::pin(cli::pool::run(&verb)).await,
            StoreVerb::Plan(args) => cli::plan::run(&args),
            StoreVerb::Nodes(args) => cli::nodes::show(&args).await,
            StoreVerb::MovePrimary(args) => cli::nodes::move_primary(&args).await,
            StoreVerb::Recover(args) => cli::nodes::recover(&args).await,
            StoreVerb::Usage(args) => args.watch.run(async || cli::usage::run(&args.request).await).await,
            StoreVerb::Lost(args) => args.watch.run(async || cli::lost::run(&args.request).await).await,
            StoreVerb::Locks(args) => cli::locks::run(&args).await,
            StoreVerb::Lifecycle(args) => cli::lifecycle::run(&args).await,
            StoreVerb::Consumers(args) => args.watch.run(async || cli::consumers::run(&args).await).await,
            StoreVerb::DropConsumer(args) => cli::consumers::drop_one(&args).await,
            StoreVerb::User(verb) => cli::accounts::user(&verb).await,
            StoreVerb::Group(verb) => cli::accounts::group(&verb).await,
            StoreVerb::Policy(verb) => cli::accounts::policy(&verb).await,
            StoreVerb::Key(verb) => cli::accounts::key(&verb).await,
            StoreVerb::ExplainAccess(args) => cli::explain_access::run(&args).await,
            StoreVerb::Heal(args) => args.watch.run(async || cli::heal::run(&args.request).await).await,
        },
        Verb::Replicator { config, kubeconfig } => {
            with_telemetry(role::replicator::run(config.as_deref(), kubeconfig)).await
        }
        Verb::Install(args) => cli::install::run(&args),
        Verb::CreateSecrets(args) => cli::create_secrets::run(args).await,
        Verb::Invite(args) => cli::invite::invite(&args).await,
        Verb::Join(args) => cli::invite::join(&args).await,
        Verb::Replicate(args) => cli::replicate::run(&args).await,
        Verb::Leave(args) => cli::invite::leave(&args).await,
        Verb::Migrate(verb) => Box::pin(cli::migrate::run(&verb)).await,
        Verb::Check(args) => cli::check::run(&args).await,
        Verb::Certs(args) => cli::certs::run(&args),
        Verb::Crds(args) => cli::crds::run(&args),
        Verb::Dashboards(args) => cli::dashboards::run(&args),
        Verb::Metrics(args) => cli::metrics::run(&args),
        Verb::Demo(args) => cli::demo::run(args).await.unwrap_or_else(|e| {
            cli::output::error(format_args!("isthmus demo: {e:#}"));
            exit::INTERNAL
        }),
        Verb::Status { socket, output, watch } => watch.run(async || cli::status::run(&socket, output).await).await,
        Verb::Workers(args) => args.watch.run(async || cli::workers::run(&args).await).await,
        Verb::Lag(args) => args.watch.run(async || cli::lag::run(&args.request).await).await,
        Verb::Backlog(args) => args.watch.run(async || cli::backlog::run(&args).await).await,
        Verb::Conflicts(args) => cli::conflicts::run(&args).await,
        Verb::Explain(args) => cli::explain::run(&args).await,
        Verb::Retry(args) => cli::retry::run(&args).await,
        Verb::Release(args) => cli::release::run(&args).await,
        Verb::Suspend(args) => cli::suspend::suspend(&args).await,
        Verb::Resume(args) => cli::suspend::resume(&args).await,
        Verb::Verify(args) => cli::verify::run(&args).await,
        Verb::Drill(args) => cli::drill::run(&args).await,
        Verb::FailoverPlan(args) => cli::failover::plan(&args).await,
        Verb::Failover(args) => cli::failover::run(&args).await,
        Verb::Profile(verb) => cli::profile::run(&verb),
        Verb::Completions(args) => cli::completions::run(&args),
        Verb::Man(args) => cli::man::run(&args),
        Verb::Diff { a, b, bucket, output } => cli::diff::run(&a, &b, &bucket, output).await,
    }
}
