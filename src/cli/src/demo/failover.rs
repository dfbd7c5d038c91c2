//! The demo's planned failover. A client writes throughout, and finds its site by the health URLs, as a load balancer would.
use super::BUCKET;
use super::sites::Site;
use super::steps::Steps;
use super::verdict::round;
use anyhow::bail;
use aws_sdk_s3::config::retry::RetryConfig;
use bytes::Bytes;
use http_body_util::Full;
use isthmus_support::https::transport::Transport;
use serde::Serialize;
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

const PAUSE: Duration = Duration::from_millis(50);
/// How long the client may go without a successful write.
const OUTAGE_MAX: Duration = Duration::from_mins(1);

/// What the client saw.
#[derive(Debug, Default, Serialize)]
pub(super) struct ClientFigures {
    pub writes: usize,
    /// The acknowledged writes that the newly active site lacks.
    pub lost: usize,
    pub longest_pause_seconds: f64,
}

/// Makes the second site the only active one while a client writes, and then all of them again.
pub(super) async fn switch(sites: &[Site], steps: &Steps) -> anyhow::Result<ClientFigures> {
    let [from, to, ..] = sites else { bail!("a failover needs two sites") };
    steps.begin(format_args!("Running `isthmus failover switch {}` while a client writes to {}.", to.name, from.name));
    for site in sites {
        let peers = sites.iter().map(|other| other.name.as_str()).filter(|name| *name != site.name);
        site.run("failover", &Vec::from_iter(["allow"].into_iter().chain(peers))).await?;
    }
    let switched = CancellationToken::new();
    let switching = async { from.run("failover", &["switch", &to.name]).await.map(|()| switched.cancel()) };
    let (mut figures, ()) = tokio::try_join!(write(sites, &switched), switching)?;
    for number in 0..figures.writes {
        // A listing shows only what the site has itself.
        let page = to.client.list_objects_v2().bucket(BUCKET).prefix(key(number)).send().await?;
        figures.lost += usize::from(page.contents().is_empty());
    }
    to.run("failover", &["active-active"]).await?;
    Ok(figures)
}

fn key(number: usize) -> String {
    format!("failover/{number:06}")
}

/// Writes until a write that began after the switch has succeeded.
async fn write(sites: &[Site], switched: &CancellationToken) -> anyhow::Result<ClientFigures> {
    let transport = Transport::new(None)?;
    let mut figures = ClientFigures::default();
    let mut written_at = Instant::now();
    loop {
        let is_last = switched.is_cancelled();
        match put(sites, &transport, key(figures.writes)).await {
            Ok(()) => {
                figures.writes += 1;
                figures.longest_pause_seconds =
                    figures.longest_pause_seconds.max(round(written_at.elapsed().as_secs_f64()));
                written_at = Instant::now();
                if is_last {
                    return Ok(figures);
                }
            }
            Err(error) if written_at.elapsed() > OUTAGE_MAX => return Err(error),
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}

/// Sends one write to the first site whose health URL passes.
async fn put(sites: &[Site], transport: &Transport<Full<Bytes>>, key: String) -> anyhow::Result<()> {
    for site in sites {
        let probe = hyper::Request::get(format!("{}/_isthmus/health/write", site.endpoint)).body(Full::default())?;
        if transport.send(probe).await.is_ok_and(|response| response.status().is_success()) {
            let once = aws_sdk_s3::Config::builder().retry_config(RetryConfig::disabled());
            let request = site.client.put_object().bucket(BUCKET).key(&key).body(key.into_bytes().into());
            request.customize().config_override(once).send().await?;
            return Ok(());
        }
    }
    bail!("no site accepts writes")
}
