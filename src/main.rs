//! The binary's entry point. Installs the TLS provider, parses the command line, runs the command and returns its
//! exit code.
use isthmus_support::exit;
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
        commit => storage_core::release::set_commit(commit),
    }
    rustls::crypto::aws_lc_rs::default_provider()
        .install_default()
        .expect("nothing installed a TLS provider before main");
    let invocation = isthmus_cli::parse(std::env::args_os()).unwrap_or_else(|e| {
        // clap quotes the offending argument, which may be an object key. Parse again to get the error with it escaped.
        let escaped =
            std::env::args_os().map(|argument| isthmus_support::words::printable(&argument.to_string_lossy()));
        let e = isthmus_cli::parse(escaped).err().unwrap_or(e);
        let usage = e.use_stderr();
        e.print().ok();
        std::process::exit(if usage { i32::from(exit::USAGE) } else { 0 })
    });
    storage_drive::descriptors::raise_limit();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS_MAX)
        .thread_keep_alive(BLOCKING_THREAD_IDLE)
        .enable_all()
        .build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(e) => {
            isthmus_cli::shared::output::error(format_args!("isthmus: cannot start the async runtime: {e}"));
            return ExitCode::from(exit::INTERNAL);
        }
    };
    let code = runtime.block_on(invocation.run());
    // Dropping the runtime would wait forever for a thread that is blocked on a hung drive.
    runtime.shutdown_timeout(std::time::Duration::from_secs(1));
    ExitCode::from(code)
}
