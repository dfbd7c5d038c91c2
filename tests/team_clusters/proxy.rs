//! [`Proxy`]: passes a replicator's requests to its API server, and makes its writes in one namespace fail.
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use http_body_util::BodyExt;
use kube::Client;
use parking_lot::Mutex;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    /// Each distinct write first gets a 503, and then gets one although it took effect.
    Unavailable,
    /// The write with this number takes effect. Neither it nor any later one is answered.
    HangAt(usize),
}

struct Plan {
    path: String,
    fault: Fault,
    writes: Vec<String>,
}

#[derive(Clone)]
pub struct Proxy {
    pub port: u16,
    client: Client,
    plan: Arc<Mutex<Option<Plan>>>,
}

impl Proxy {
    pub async fn start(client: Client) -> Proxy {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("bind a free port");
        let proxy = Proxy { port: listener.local_addr().expect("it is bound").port(), client, plan: Arc::default() };
        let serving = proxy.clone();
        let routes = axum::Router::new().fallback(move |request: Request| serving.clone().answer(request));
        tokio::spawn(axum::serve(listener, routes).into_future());
        proxy
    }

    pub fn inject(&self, namespace: &str, fault: Fault) {
        *self.plan.lock() = Some(Plan { path: format!("/namespaces/{namespace}/"), fault, writes: Vec::new() });
    }

    pub fn heal(&self) {
        *self.plan.lock() = None;
    }

    /// The number of writes since the fault was injected.
    pub fn writes(&self) -> usize {
        self.plan.lock().as_ref().map_or(0, |plan| plan.writes.len())
    }

    /// Returns whether a request reaches the server, and the fault that replaces its response.
    fn decide(&self, method: &Method, path: &str) -> (bool, Option<Fault>) {
        let mut plan = self.plan.lock();
        let Some(plan) = plan.as_mut().filter(|plan| *method != Method::GET && path.contains(&plan.path)) else {
            return (true, None);
        };
        let write = format!("{method} {path}");
        let repeats = plan.writes.iter().filter(|earlier| **earlier == write).count();
        plan.writes.push(write);
        match plan.fault {
            Fault::Unavailable => (repeats > 0, (repeats < 2).then_some(plan.fault)),
            Fault::HangAt(number) => (plan.writes.len() <= number, (plan.writes.len() >= number).then_some(plan.fault)),
        }
    }

    async fn answer(self, request: Request) -> Response {
        let (mut head, body) = request.into_parts();
        head.headers.remove("host");
        let (is_passed, fault) = self.decide(&head.method, head.uri.path());
        let mut response = None;
        if is_passed && let Ok(body) = body.collect().await {
            let body = kube::client::Body::from(body.to_bytes().to_vec());
            response = self.client.send(hyper::Request::from_parts(head, body)).await.ok();
        }
        match (fault, response) {
            (Some(Fault::HangAt(_)), _) => std::future::pending().await,
            (None, Some(response)) => response.map(axum::body::Body::new),
            _ => StatusCode::SERVICE_UNAVAILABLE.into_response(),
        }
    }
}
