//! The pages and forms for a user who has logged in, by path.
//!
//! Templates hide what the user may not do, but only the store enforces it.
mod accounts;
pub mod archive;
mod buckets;
mod chart;
mod drills;
mod events;
mod failover;
mod history;
mod keys;
mod late_writes;
mod lifecycle;
mod listing;
mod media;
mod object;
mod overview;
mod pager;
mod public;
mod replication;
mod rules;
mod selection;
mod settings;
mod site_replication;
mod sites;
mod storage;
mod tags;
mod traffic;
pub mod transfer;

use super::Console;
use super::client::{Client, Permissions, bucket_path, object_path};
use super::error::{Error, Result};
use super::params::{Params, url};
use super::session::{Kind, Session};
use crate::api::operations::Operation;
use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::header::HeaderValue;
use hyper::http::request::Parts;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use std::time::Duration;

/// The time limit for one section of a page, so that a hung replicator does not keep users from their objects. The replicator
/// needs up to 4 s to give up on a peer.
const SECTION_TIMEOUT: Duration = Duration::from_secs(6);

/// Returns the page at a path.
pub fn show<'a>(visit: &'a Visit<'_>, path: &str) -> Option<BoxFuture<'a, Result<Reply>>> {
    Some(match path {
        "/" if visit.may("admin:ServerInfo") => overview::show(visit).boxed(),
        "/" | "/buckets" => buckets::list(visit).boxed(),
        "/site-health" => sites::health(visit).boxed(),
        "/replication" => replication::links(visit).boxed(),
        "/attention" => replication::attention(visit).boxed(),
        "/rules" => rules::list(visit).boxed(),
        "/sites" => rules::sites(visit).boxed(),
        "/failover" => failover::show(visit).boxed(),
        "/late-writes" => late_writes::list(visit).boxed(),
        "/drills" => drills::list(visit).boxed(),
        "/drill" => drills::report(visit).boxed(),
        "/browse" => listing::browse(visit).boxed(),
        "/archive" => archive::of_folder(visit).boxed(),
        "/history" => history::show(visit).boxed(),
        "/restore" => history::report(visit).boxed(),
        "/object" => object::show(visit).boxed(),
        "/settings" => settings::show(visit).boxed(),
        "/teams" => buckets::teams(visit).boxed(),
        "/keys" => keys::show(visit).boxed(),
        "/users" => accounts::show(visit, "users.html", "admin:ListUsers").boxed(),
        "/user" => accounts::show(visit, "user.html", "admin:ListUsers").boxed(),
        "/groups" => accounts::show(visit, "groups.html", "admin:ListGroups").boxed(),
        "/policies" => accounts::show(visit, "policies.html", "admin:ListUserPolicies").boxed(),
        "/access" => accounts::access(visit).boxed(),
        "/storage" => storage::show(visit, None).boxed(),
        _ => return None,
    })
}

/// Returns the handler of the form that is posted to a path.
pub fn change<'a>(visit: &'a Visit<'_>, path: &str) -> Option<BoxFuture<'a, Result<Reply>>> {
    Some(match path {
        "/links/suspend" => replication::suspend(visit).boxed(),
        "/links/resume" => replication::resume(visit).boxed(),
        "/links/retry" => replication::retry(visit).boxed(),
        "/links/skip" => replication::skip(visit).boxed(),
        "/rules/create" => rules::create(visit).boxed(),
        "/rules/edit" => rules::edit(visit).boxed(),
        "/rules/delete" => rules::delete(visit).boxed(),
        "/sites/invite" => site_replication::invite(visit).boxed(),
        "/sites/drills" => rules::allow_drills(visit).boxed(),
        "/sites/replicate" => site_replication::save(visit).boxed(),
        "/sites/stop" => site_replication::stop(visit).boxed(),
        "/sites/join" => site_replication::join(visit).boxed(),
        "/failover/allow" => failover::allow(visit).boxed(),
        "/failover/deny" => failover::deny(visit).boxed(),
        "/failover/confirm" => failover::confirm(visit).boxed(),
        "/failover/switch" => failover::switch(visit).boxed(),
        "/failover/force" => failover::force(visit).boxed(),
        "/late-writes/review" => late_writes::review(visit).boxed(),
        "/drills/run" => drills::run(visit).boxed(),
        "/drills/abort" => drills::abort(visit).boxed(),
        "/buckets/create" => buckets::create(visit).boxed(),
        "/buckets/delete" => buckets::delete(visit).boxed(),
        "/browse/delete" => selection::apply(visit).boxed(),
        "/browse/abort" => transfer::discard_upload(visit).boxed(),
        "/archive" => archive::of_selection(visit).boxed(),
        "/history/key" => history::create_key(visit).boxed(),
        "/restore" => history::start(visit).boxed(),
        "/restore/cancel" => history::cancel(visit).boxed(),
        "/object/delete" => object::delete(visit).boxed(),
        "/object/restore" => object::restore(visit).boxed(),
        "/object/tags" => object::set_tags(visit).boxed(),
        "/object/retention" => object::set_retention(visit).boxed(),
        "/object/hold" => object::set_hold(visit).boxed(),
        "/object/share" => transfer::share(visit).boxed(),
        "/upload/begin" => transfer::begin_upload(visit).boxed(),
        "/upload/complete" => transfer::complete_upload(visit).boxed(),
        "/upload/abort" => transfer::abort_upload(visit).boxed(),
        "/settings" => settings::change(visit).boxed(),
        "/keys/create" => keys::create(visit).boxed(),
        "/keys/edit" => keys::edit(visit).boxed(),
        "/keys/secret" => keys::change_secret(visit).boxed(),
        "/accounts" | "/keys/status" | "/keys/delete" => accounts::change(visit).boxed(),
        "/access" => accounts::check_access(visit).boxed(),
        _ => return None,
    })
}

/// One request of a browser.
pub struct Visit<'a> {
    pub console: &'a Console,
    pub head: &'a Parts,
    /// The console's origin as the browser sees it.
    pub origin: String,
    pub params: Params,
    pub client: Client<'a>,
    pub session: Option<Session>,
    pub permissions: Permissions,
    /// The `Set-Cookie` headers of the response.
    pub new_cookies: Vec<HeaderValue>,
}

impl Visit<'_> {
    pub fn is_secure(&self) -> bool {
        self.origin.starts_with("https:")
    }

    /// Whether the console's script has sent the request, and will put the result into the current page.
    pub fn is_scripted(&self) -> bool {
        self.head.headers.contains_key("x-csrf-token")
    }

    pub fn now_millis(&self) -> u64 {
        self.console.cookies.clock.now_millis()
    }

    pub fn cookie<T: DeserializeOwned>(&self, kind: Kind) -> Option<T> {
        self.console.cookies.read(kind, self.is_secure(), &self.head.headers)
    }

    pub fn set_cookie(&mut self, kind: Kind, value: &impl Serialize, seconds: u64) {
        self.new_cookies.push(self.console.cookies.write(kind, self.is_secure(), value, seconds));
    }

    pub fn remove_cookie(&mut self, kind: Kind) {
        self.set_cookie(kind, &(), 0);
    }

    fn may(&self, action: &str) -> bool {
        self.permissions.actions.contains(action)
    }

    /// Whether the user has `admin:*`.
    pub fn is_administrator(&self) -> bool {
        storage_core::access::action::ADMIN.iter().all(|action| self.may(action))
    }

    /// Parses the policy in a form. Without `action` it is left out, and the store denies and audits the request.
    fn policy(&self, action: &str) -> Result<Json> {
        if self.may(action) { self.params.json("document") } else { Ok(Json::Null) }
    }

    fn bucket(&self) -> &str {
        self.params.text("bucket").trim()
    }

    /// Returns the S3 path of the request's bucket. `subresource` is empty or a query such as `?tagging`.
    fn bucket_path(&self, subresource: &str) -> Result<String> {
        Ok(bucket_path(self.bucket())? + subresource)
    }

    /// Returns the S3 path of the request's object, with its version if it names one.
    fn object_path(&self, subresource: &str) -> Result<String> {
        let path = object_path(self.bucket(), self.params.text("key"))? + subresource;
        Ok(url(&path, &[("versionId", self.params.text("version"))]))
    }

    /// Reads a part of a page from the admin API, or returns null if the user lacks the action.
    async fn section<T>(&self, action: &str, operation: Operation<T>, query: &[(&str, &str)]) -> Json {
        self.part(action, operation.untyped(), query).await.map_or(Json::Null, section)
    }

    /// Reads like [`Visit::section`], but into a type. The status of a large site takes far more memory as untyped JSON.
    async fn part<T: DeserializeOwned>(
        &self,
        action: &str,
        operation: Operation<T>,
        query: &[(&str, &str)],
    ) -> Option<Result<T>> {
        if !self.may(action) {
            return None;
        }
        let answer = tokio::time::timeout(SECTION_TIMEOUT, self.client.call(operation, query)).await;
        Some(answer.unwrap_or_else(|_| Err(Error::upstream("the site did not answer in time"))))
    }
}

/// Returns the pause between two refreshes of a page that reads the status of this many links.
fn refresh_seconds(links: usize) -> usize {
    (links / 500).clamp(3, 30)
}

/// Converts a part of a page that can fail alone. The template shows its error in its place, and never an empty list.
fn section(result: Result<impl Serialize>) -> Json {
    match result {
        Ok(value) => json!({ "value": value, "error": null }),
        Err(error) => json!({ "value": null, "error": error }),
    }
}

/// The result of a page or form.
pub enum Reply {
    /// A template and its values.
    Page(&'static str, Json),
    Redirect {
        to: String,
        notice: Option<String>,
    },
    Raw(Response),
}

impl Reply {
    /// Leads to a page that confirms a change.
    pub fn done(to: impl Into<String>, notice: impl Into<String>) -> Reply {
        Reply::Redirect { to: to.into(), notice: Some(notice.into()) }
    }

    /// Shows a result below its form. Secrets are returned this way, so that they are never in a URL.
    fn result(values: Json) -> Reply {
        Reply::Page("result.html", values)
    }
}
