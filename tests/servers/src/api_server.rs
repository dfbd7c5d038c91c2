//! An in-memory Kubernetes API server behind `kube::Client`, for testing the watcher, the status writer and leader
//! election.
//!
//! It supports resource versions with optimistic concurrency, watches, finalizers and injected failures.
use http_body_util::BodyExt as _;
use hyper::{Method, Request, Response};
use kube::Client;
use kube::client::Body;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// An in-memory Kubernetes API server. Clones share the same state.
#[derive(Clone, Default)]
pub struct Mock {
    state: Arc<Mutex<Contents>>,
    changed: Arc<Notify>,
}

#[derive(Default)]
struct Contents {
    /// Raised by every write.
    version: u64,
    /// By collection (such as `peers`) and name.
    objects: BTreeMap<(String, String), Json>,
    /// Events for watches: version, collection, event.
    log: Vec<(u64, String, Json)>,
    /// Collections whose requests fail with this code.
    failing: BTreeMap<String, u16>,
    /// All writes so far: method, path, body.
    writes: Vec<(String, String, Json)>,
    /// Delay of every answer.
    pause: Duration,
    /// Verbs and resources that are denied.
    denied: Vec<(String, String)>,
}

impl Mock {
    /// Returns a client connected to this mock server.
    pub fn client(&self) -> Client {
        let mock = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let mock = mock.clone();
            async move { Ok::<_, Infallible>(mock.answer(request).await) }
        });
        Client::new(service, "default")
    }

    /// Creates or updates an object as `kubectl apply` would, and increments its generation.
    pub fn put(&self, kind: &str, name: &str, spec: Json) {
        let collection = collection(kind);
        let mut state = self.state.lock().unwrap();
        let key = (collection.clone(), name.to_string());
        let old = state.objects.get(&key).cloned();
        let generation = old.as_ref().map_or(1, |o| o["metadata"]["generation"].as_u64().unwrap() + 1);
        let uid = old
            .as_ref()
            .map_or_else(|| json!(format!("uid-{name}-{}", state.version)), |o| o["metadata"]["uid"].clone());
        let status = old.map(|o| o["status"].clone()).unwrap_or_default();
        let metadata = json!({"name": name, "namespace": "default", "uid": uid, "generation": generation});
        let api_version = if kind == "ConfigMap" { "v1" } else { "replication.isthmus.dev/v1alpha1" };
        let object = json!({"apiVersion": api_version, "kind": kind, "metadata": metadata,
            "spec": spec, "status": status});
        state.write(key, object);
        drop(state);
        self.changed.notify_waiters();
    }

    /// Deletes an object as `kubectl delete` would. The object remains as long as it has finalizers.
    pub fn delete(&self, kind: &str, name: &str) {
        self.state.lock().unwrap().delete((collection(kind), name.to_string()));
        self.changed.notify_waiters();
    }

    /// Makes requests for a kind fail with this HTTP status, or succeed again with `None`.
    pub fn fail(&self, kind: &str, code: Option<u16>) {
        let mut state = self.state.lock().unwrap();
        match code {
            Some(code) => drop(state.failing.insert(collection(kind), code)),
            None => drop(state.failing.remove(&collection(kind))),
        }
        drop(state);
        self.changed.notify_waiters();
    }

    /// Delays all later responses by `pause`.
    pub fn slow(&self, pause: Duration) {
        self.state.lock().unwrap().pause = pause;
    }

    /// Denies an RBAC verb on a resource.
    pub fn deny(&self, verb: &str, resource: &str) {
        self.state.lock().unwrap().denied.push((verb.into(), resource.into()));
    }

    /// Returns an object, or JSON null if it does not exist.
    pub fn get(&self, kind: &str, name: &str) -> Json {
        self.state.lock().unwrap().objects.get(&(collection(kind), name.into())).cloned().unwrap_or_default()
    }

    /// Bodies of all writes to paths that contain `part`.
    pub fn writes(&self, part: &str) -> Vec<Json> {
        let state = self.state.lock().unwrap();
        state.writes.iter().filter(|(_, path, _)| path.contains(part)).map(|(_, _, body)| body.clone()).collect()
    }

    async fn answer(&self, request: Request<Body>) -> Response<Body> {
        let pause = self.state.lock().unwrap().pause;
        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
        }
        let (head, body) = request.into_parts();
        let body = body.collect().await.expect("a body in memory").to_bytes();
        let body: Json = serde_json::from_slice(&body).unwrap_or_default();
        let parts: Vec<String> = head.uri.path().trim_matches('/').split('/').map(String::from).collect();
        if parts.last().is_some_and(|p| p == "selfsubjectaccessreviews") {
            return self.review(body);
        }
        let Some(at) = parts.iter().position(|p| p == "namespaces").map(|at| at + 2) else {
            return status(403, "only one namespace may be read");
        };
        let (collection, name) = (parts[at].clone(), parts.get(at + 1).cloned());
        let failing = || self.state.lock().unwrap().failing.get(&collection).copied();
        if let Some(code) = failing() {
            return status(code, "it was asked to fail");
        }
        let query = head.uri.query().unwrap_or_default().to_string();
        if head.method == Method::GET && query.contains("watch=true") {
            let since = query.split('&').find_map(|p| p.strip_prefix("resourceVersion=")?.parse().ok()).unwrap_or(0);
            return self.watched(&collection, since).await;
        }
        let answer = self.state.lock().unwrap().answer(&head.method, head.uri.path(), collection, name, body);
        self.changed.notify_waiters();
        answer
    }

    /// The events after a version. Waits a little if there are none.
    async fn watched(&self, collection: &str, since: u64) -> Response<Body> {
        let changed = self.changed.notified();
        let events = self.state.lock().unwrap().since(collection, since);
        if !events.is_empty() {
            return Response::new(events.into_bytes().into());
        }
        let _ = tokio::time::timeout(Duration::from_millis(200), changed).await;
        let state = self.state.lock().unwrap();
        match state.failing.get(collection) {
            Some(code) => status(*code, "it was asked to fail"),
            None => Response::new(state.since(collection, since).into_bytes().into()),
        }
    }

    fn review(&self, mut body: Json) -> Response<Body> {
        let attributes = &body["spec"]["resourceAttributes"];
        let text = |key: &str| attributes[key].as_str().unwrap_or_default().to_string();
        let resource = match attributes["subresource"].as_str() {
            Some(sub) => format!("{}/{sub}", text("resource")),
            None => text("resource"),
        };
        let is_denied = self.state.lock().unwrap().denied.contains(&(text("verb"), resource));
        body["status"] = json!({"allowed": !is_denied});
        ok(&body)
    }
}

impl Contents {
    fn write(&mut self, key: (String, String), mut object: Json) {
        self.version += 1;
        let kind = if self.objects.contains_key(&key) { "MODIFIED" } else { "ADDED" };
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.log.push((self.version, key.0.clone(), json!({"type": kind, "object": object})));
        self.objects.insert(key, object);
    }

    fn delete(&mut self, key: (String, String)) {
        let Some(mut object) = self.objects.get(&key).cloned() else { return };
        if object["metadata"]["finalizers"].as_array().is_some_and(|f| !f.is_empty()) {
            object["metadata"]["deletionTimestamp"] = json!("2026-11-22T00:00:00Z");
            object["metadata"]["generation"] = json!(object["metadata"]["generation"].as_u64().unwrap_or(0) + 1);
            return self.write(key, object);
        }
        self.version += 1;
        self.objects.remove(&key);
        object["metadata"]["resourceVersion"] = json!(self.version.to_string());
        self.log.push((self.version, key.0, json!({"type": "DELETED", "object": object})));
    }

    fn since(&self, collection: &str, since: u64) -> String {
        let events = self.log.iter().filter(|(version, of, _)| *version > since && of == collection);
        events.map(|(_, _, event)| format!("{event}\n")).collect()
    }

    fn answer(
        &mut self,
        method: &Method,
        path: &str,
        collection: String,
        name: Option<String>,
        body: Json,
    ) -> Response<Body> {
        if *method != Method::GET {
            self.writes.push((method.to_string(), path.into(), body.clone()));
        }
        let Some(name) = name.or_else(|| body["metadata"]["name"].as_str().map(String::from)) else {
            let items: Vec<&Json> =
                self.objects.iter().filter(|((of, _), _)| *of == collection).map(|(_, o)| o).collect();
            let version = self.version.to_string();
            return ok(
                &json!({"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": version}, "items": items}),
            );
        };
        let key = (collection, name);
        let object = self.objects.get(&key).cloned();
        match (method.as_str(), object) {
            ("POST", None) if path.contains("isthmus.dev") => {
                let mut object = body;
                object["metadata"]["uid"] = json!(format!("uid-{}", self.version));
                object["metadata"]["generation"] = json!(1);
                self.write(key.clone(), object);
            }
            ("PUT" | "POST", None) => self.write(key.clone(), body),
            ("POST", Some(_)) => return status(409, "it exists"),
            ("PATCH", None) if body["kind"].is_string() && body["metadata"]["uid"].is_string() => {
                return status(409, "uid mismatch: no existing object was found");
            }
            // Only server-side apply sends a whole object.
            ("PATCH", None) if body["kind"].is_string() => self.write(key.clone(), body),
            (_, None) => return status(404, "it is not there"),
            ("GET", Some(_)) => {}
            ("PUT", Some(object)) => {
                if body["metadata"]["resourceVersion"] != object["metadata"]["resourceVersion"] {
                    return status(409, "the object has been modified");
                }
                self.write(key.clone(), body);
            }
            ("PATCH", Some(object))
                if body["metadata"]["uid"].is_string() && body["metadata"]["uid"] != object["metadata"]["uid"] =>
            {
                return status(409, "another uid");
            }
            ("PATCH", Some(object))
                if body["metadata"]
                    .get("resourceVersion")
                    .is_some_and(|v| *v != object["metadata"]["resourceVersion"]) =>
            {
                return status(409, "the object has been modified");
            }
            ("PATCH", Some(mut object)) => {
                if path.ends_with("/status") {
                    object["status"] = body["status"].clone();
                } else if body["metadata"].get("finalizers").is_some() {
                    object["metadata"]["finalizers"] = body["metadata"]["finalizers"].clone();
                } else {
                    let spec = object["spec"].clone();
                    merge(&mut object, &body);
                    if object["spec"] != spec {
                        object["metadata"]["generation"] =
                            json!(object["metadata"]["generation"].as_u64().unwrap_or(0) + 1);
                    }
                }
                let is_gone = object["metadata"]["deletionTimestamp"].is_string()
                    && object["metadata"]["finalizers"].as_array().is_none_or(Vec::is_empty);
                self.write(key.clone(), object.clone());
                if is_gone {
                    self.delete(key);
                    return ok(&object);
                }
            }
            ("DELETE", Some(object)) => {
                self.delete(key);
                return ok(&object);
            }
            (other, _) => panic!("the mock knows no {other}"),
        }
        ok(&self.objects[&key])
    }
}

/// Merges as RFC 7386 says.
fn merge(object: &mut Json, patch: &Json) {
    let Json::Object(fields) = patch else { return *object = patch.clone() };
    for (key, value) in fields {
        match value {
            Json::Null => drop(object.as_object_mut().and_then(|object| object.remove(key))),
            value => merge(&mut object[key], value),
        }
    }
}

fn collection(kind: &str) -> String {
    format!("{}s", kind.to_lowercase())
}

fn ok(body: &Json) -> Response<Body> {
    Response::new(body.to_string().into_bytes().into())
}

fn status(code: u16, message: &str) -> Response<Body> {
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "message": message,
        "reason": match code { 404 => "NotFound", 409 => "Conflict", 403 => "Forbidden", _ => "InternalError" }});
    let mut response = ok(&body);
    *response.status_mut() = hyper::StatusCode::from_u16(code).expect("a code");
    response
}

/// Valid resource specs for tests.
pub mod specs {
    use serde_json::{Value as Json, json};

    pub fn site() -> Json {
        let tls = json!({"name": "tls"});
        json!({"siteID": "fra", "trustDomain": "t", "store": {"apiEndpoint": "https://s:1", "apiTlsSecretRef": tls},
            "listener": {"advertisedEndpoint": "https://l:1", "tlsSecretRef": tls}})
    }
    pub fn peer(site_id: &str) -> Json {
        json!({"type": "Replicator", "replicator": {"siteID": site_id, "endpoint": "https://p:1",
            "tls": {"caRef": {"kind": "Secret", "name": "ca"}, "identities": ["spiffe://t/site/x/replicator"]}}})
    }
    pub fn rule(bucket: &str, peer: &str) -> Json {
        json!({"siteRef": {"name": "fra"}, "bucket": bucket, "destinations": [{"peer": peer}]})
    }
}
