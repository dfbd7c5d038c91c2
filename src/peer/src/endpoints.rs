//! The further endpoints of a site on several nodes: how it announces them, and how a peer tries them.
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::timeout;

/// The prefix of the entries among the features of a Hello frame that name an endpoint.
const FEATURE: &str = "endpoint=";
const ENDPOINTS_MAX: usize = 8;
const ENDPOINT_BYTES_MAX: usize = 260;
/// How long an endpoint has before the next one is tried too.
const HEAD_START: Duration = Duration::from_millis(400);

pub(super) fn to_features(endpoints: Vec<String>) -> impl Iterator<Item = String> {
    endpoints.into_iter().take(ENDPOINTS_MAX).map(|endpoint| format!("{FEATURE}{endpoint}"))
}

pub(super) fn from_features(features: &[String]) -> Vec<String> {
    let is_plain = |text: &&str| {
        text.len() <= ENDPOINT_BYTES_MAX
            && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte))
    };
    let named = features.iter().filter_map(|feature| feature.strip_prefix(FEATURE));
    named.filter(is_plain).take(ENDPOINTS_MAX).map(String::from).collect()
}

/// Returns the configured endpoint, and then the announced ones. Loopback addresses mean nothing on another machine.
pub fn in_order(configured: &str, announced: Vec<String>) -> Vec<String> {
    let is_local = |endpoint: &str| {
        endpoint.starts_with("localhost:")
            || endpoint.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
    };
    let others =
        announced.into_iter().filter(|other| other != configured && (is_local(configured) || !is_local(other)));
    [configured.to_owned()].into_iter().chain(others).collect()
}

/// Returns the first success of several attempts, or else the error of the first. Each begins when the one before has failed or
/// is late.
pub async fn first_success<T, E, F>(first: F, mut others: impl Iterator<Item = F>) -> Result<T, E>
where
    F: Future<Output = Result<T, E>>,
{
    let marked = |attempt: F, is_first: bool| async move { (attempt.await, is_first) };
    let (mut running, mut error) = (FuturesUnordered::from_iter([marked(first, true)]), None);
    loop {
        match timeout(HEAD_START, running.next()).await {
            Ok(Some((Ok(done), _))) => return Ok(done),
            Ok(Some((Err(failure), true))) => error = Some(failure),
            Ok(None) => return Err(error.expect("the first attempt has ended")),
            Ok(Some(_)) | Err(_) => {}
        }
        running.extend(others.next().map(|attempt| marked(attempt, false)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn the_configured_endpoint_wins_unless_it_fails_or_hangs() {
        let race = async |all: [(u64, Result<u8, u8>); 3]| {
            let (begun, mut all) = (
                Instant::now(),
                all.into_iter().map(|(millis, result)| async move {
                    sleep(Duration::from_millis(millis)).await;
                    result
                }),
            );
            (first_success(all.next().unwrap(), all).await, begun.elapsed().as_millis())
        };
        assert_eq!(race([(900, Ok(1)), (900, Ok(2)), (900, Ok(3))]).await, (Ok(1), 900));
        assert_eq!(race([(10, Err(1)), (10_000, Err(2)), (10, Ok(3))]).await, (Ok(3), 420));
        assert_eq!(race([(900, Err(1)), (10, Err(2)), (10, Err(3))]).await, (Err(1), 900));
    }

    #[test]
    fn odd_endpoints_and_those_of_another_machine_s_loopback_are_not_used() {
        let announced = ["a:1", "b:1", "127.0.0.1:1", "c:1\n"].map(String::from).to_vec();
        let announced = from_features(&Vec::from_iter(to_features(announced)));
        assert_eq!(in_order("b:1", announced.clone()), ["b:1", "a:1"]);
        assert_eq!(in_order("localhost:2", announced), ["localhost:2", "a:1", "b:1", "127.0.0.1:1"]);
    }
}
