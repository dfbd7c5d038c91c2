//! Measures notification latency, from the start of a PUT until its event reaches a webhook.
use crate::Args;
use crate::client::Connection;
use crate::load::{self, Content, Latencies, Work};
use crate::sites;
use crate::store::{CONNECTIONS, SMALL};
use crate::table::Row;
use anyhow::Context;
use axum::{Json, Router};
use serde_json::Value;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Each key says how many nanoseconds after `begun` its PUT started.
struct Writes {
    content: Content,
    begun: Instant,
}

impl Work for Writes {
    async fn work(&self, connection: &mut Connection, number: u64) -> anyhow::Result<()> {
        connection.put(&self.begun.elapsed().as_nanos().to_string(), self.content.of(number, SMALL)).await
    }
}

pub async fn measure(args: &Args, dir: &Path) -> anyhow::Result<Vec<Row>> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let receivers =
        format!("event_receivers: [{{name: hook, webhook: {{url: \"http://{}\"}}}}]", listener.local_addr()?);
    let (begun, (arrived, mut arrivals)) = (Instant::now(), mpsc::unbounded_channel());
    let take = async move |Json(event): Json<Value>| {
        let started = event["Records"][0]["s3"]["object"]["key"].as_str().and_then(|key| key.parse().ok());
        started.map(|nanos| arrived.send(begun.elapsed() - Duration::from_nanos(nanos)));
    };
    let webhook = tokio::spawn(axum::serve(listener, Router::new().fallback(take)).into_future());
    let sites = sites::start_with(args, dir, &["solo"], &receivers).await?;
    Connection::open(&sites[0].server).await?.notify("hook").await?;

    let (writes, mut rows) = (Rc::new(Writes { content: Content::new(SMALL), begun }), Vec::new());
    for rate in [20.0, 500.0] {
        let (written, _) = load::open(&sites[0].server, CONNECTIONS, rate, args.span(10), writes.clone()).await?;
        let mut delays = Latencies::default();
        while delays.count() < written.count() {
            delays.add(timeout(TIMEOUT, arrivals.recv()).await.ok().flatten().context("an event did not come")?);
        }
        let (name, most) = (format!("PUT to webhook, at {rate} PUT/s"), delays.quantile(1.0).unwrap_or(f64::NAN));
        rows.push(Row::new(&name, "< 100 ms", format!("max {most:.0} ms"), most).latencies(&mut delays));
    }
    sites::stop(sites).await?;
    webhook.abort();
    Ok(rows)
}
