//! Emulates a long-distance link between two TUN devices, for kernels with or without netem.
//!
//! Standard input and output are the devices, which must be non-blocking and use virtio-net headers. The counters of
//! the direction from input to output go to standard error as lines of JSON.
mod frame;
mod line;

use line::{Line, Settings};
use std::error::Error;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;
use std::time::{Duration, Instant};

/// Packets move in batches at this interval, because waking up for each would cost more than moving it.
const TICK: Duration = Duration::from_millis(1);
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The limit on reads per device and tick, so that a flood cannot delay deliveries.
const READS_MAX: usize = 1024;
/// While this file exists, the sender at the input sees tiny TCP receive windows.
const THROTTLE_FILE: &str = "/run/wan-throttle";

fn main() -> Result<(), Box<dyn Error>> {
    let numbers = std::env::args().skip(1).map(|text| text.parse()).collect::<Result<Vec<f64>, _>>()?;
    let [rtt_ms, mbit, loss, capacity_bytes] = numbers[..] else {
        return Err("usage: wan-link RTT_MS MBIT LOSS_RATIO CAPACITY_BYTES <>TUN 1<>TUN".into());
    };
    let settings = Settings {
        // On average, a packet waits half a tick for its delivery.
        delay: Duration::try_from_secs_f64(rtt_ms / 2e3)?.saturating_sub(TICK / 2),
        bytes_per_second: mbit * 1e6 / 8.0,
        loss,
        capacity_bytes: capacity_bytes as usize,
    };
    let devices =
        [io::stdin().as_fd().try_clone_to_owned()?, io::stdout().as_fd().try_clone_to_owned()?].map(File::from);
    let mut lines = [(); 2].map(|()| Line::new(settings, fastrand::Rng::new()));
    let mut buffer = vec![0; frame::BYTES_MAX];
    let mut next_report = Duration::ZERO;
    let mut is_throttled = false;
    let started = Instant::now();
    loop {
        let now = started.elapsed();
        while let Some(frame) = lines[0].deliver(now) {
            (&devices[1]).write_all(&frame)?;
        }
        while let Some(mut frame) = lines[1].deliver(now) {
            if is_throttled {
                frame::shrink_window(&mut frame);
            }
            (&devices[0]).write_all(&frame)?;
        }
        for (line, mut device) in lines.iter_mut().zip(&devices) {
            for _ in 0..READS_MAX {
                match device.read(&mut buffer) {
                    Ok(bytes) => line.accept(now, &buffer[..bytes]),
                    Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        if now >= next_report {
            next_report = now + REPORT_INTERVAL;
            is_throttled = std::fs::exists(THROTTLE_FILE)?;
            io::stderr().write_all(lines[0].report(now).as_bytes())?;
        }
        #[expect(clippy::disallowed_methods, reason = "the delay is what is emulated")]
        std::thread::sleep((now + TICK).saturating_sub(started.elapsed()));
    }
}
