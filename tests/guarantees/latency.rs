//! Measures the latency of the writes that wait for another site. The goal is at most 1.5 round trips more than a local
//! write. It depends on the machine, so it is printed and not asserted: `just guarantees-latency`.
use super::s3::content;
use super::sites::{ROUND_TRIP, Sites};
use super::{both_options, decided_by, size, synchronous, within_site};
use serde_json::json;
use tokio::time::Instant;

/// The rounds before the measurement, which open the connections.
const WARM_UP_ROUNDS: usize = 10;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn prints_the_latency_of_forwarded_and_synchronous_writes() {
    // Each case has its name, its sites, and whether the write is conditional. All writes go to `ams`.
    let cases = [
        ("local, without options", Sites::start(json!({})).await, false),
        ("forwarded conditional", Sites::start(decided_by("fra")).await, true),
        ("synchronous", Sites::start(synchronous("One", "10s", "Fail")).await, false),
        ("forwarded and synchronous", Sites::start(both_options()).await, true),
    ];
    let body = content("body", 4096);
    let mut samples = cases.each_ref().map(|_| Vec::new());
    // The cases take turns, so that a change in the machine's load affects all alike.
    for round in 0..WARM_UP_ROUNDS + size("ISTHMUS_WRITES", 200) {
        for ((_, sites, is_conditional), samples) in cases.iter().zip(&mut samples) {
            let put = sites.all[1].orders().put(&format!("key/{round}"), &body);
            let put = put.set_if_none_match(is_conditional.then(|| "*".into()));
            let began = Instant::now();
            put.send().await.expect("write an object");
            samples.extend((round >= WARM_UP_ROUNDS).then(|| began.elapsed()));
        }
    }
    samples.iter_mut().for_each(|samples| samples.sort());
    let goal = samples[0][samples[0].len() / 2] + ROUND_TRIP * 3 / 2;
    println!("{} writes of 4 KiB each, round trip {ROUND_TRIP:?}, goal for the median {goal:.1?}", samples[0].len());
    for ((name, ..), samples) in cases.iter().zip(&samples) {
        let (median, p90) = (samples[samples.len() / 2], samples[samples.len() * 9 / 10]);
        println!("{name}: median {median:.1?}, 90th percentile {p90:.1?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a measurement"]
async fn prints_what_an_automatic_role_adds_to_a_conditional_put() {
    let cases = [Sites::start(within_site()).await, Sites::start(json!({})).await];
    let body = content("body", 4096);
    let mut samples = cases.each_ref().map(|_| Vec::new());
    for round in 0..WARM_UP_ROUNDS + size("ISTHMUS_WRITES", 1_000) {
        for (sites, samples) in cases.iter().zip(&mut samples) {
            let began = Instant::now();
            sites.all[0].orders().create(&format!("key/{round}"), &body).await.expect("the key is new");
            samples.extend((round >= WARM_UP_ROUNDS).then(|| began.elapsed()));
        }
    }

    samples.iter_mut().for_each(|samples| samples.sort());
    let [local, exclusive] = samples.map(|samples| samples[samples.len() / 2]);
    let percent = (exclusive.as_secs_f64() / local.as_secs_f64() - 1.0) * 100.0;
    println!("median within one site {local:.2?}, across sites {exclusive:.2?}: {percent:+.1} %, goal at most +10 %");
}
