//! Takes a request through the checks of origin, login and CSRF token to its page, and turns the reply into a response.
use super::browser::{self, header};
use super::client::{Client, Permissions};
use super::error::{Error, Result};
use super::pages::{self, Reply, Visit};
use super::params::{Params, url};
use super::session::{Kind, is_same_token};
use super::{Console, form, login, oidc, view};
use axum::body::Body;
use axum::response::{Html, IntoResponse, Response};
use hyper::header::{LOCATION, SET_COOKIE};
use hyper::{Method, Request, StatusCode};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::sync::Arc;
use storage_core::listen::Activity;

/// The longest notice. Browsers drop cookies above 4 KiB.
const NOTICE_CHARS_MAX: usize = 400;

pub async fn answer(
    console: &Console,
    request: Request<Body>,
    address: SocketAddr,
    activity: &Arc<Activity>,
) -> Response {
    let (head, body) = request.into_parts();
    let origin = browser::origin(&head.headers, console.scheme());
    let mut visit = Visit {
        console,
        head: &head,
        origin: console.settings.url.clone().unwrap_or(origin),
        params: Params::default(),
        client: Client { store: &console.store, address, browser_headers: &head.headers, keys: None },
        session: None,
        permissions: Permissions::default(),
        new_cookies: Vec::new(),
    };
    let reply = match handle(&mut visit, body, activity).await {
        Err(error) if !head.method.is_safe() => Err(Box::pin(explain_refusal(&visit, error)).await),
        reply => reply,
    };
    let mut response = respond(&mut visit, reply);
    response.headers_mut().extend(visit.new_cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
    browser::protect(response.headers_mut());
    response
}

async fn handle(visit: &mut Visit<'_>, mut body: Body, activity: &Arc<Activity>) -> Result<Reply> {
    let head = visit.head;
    // `mc admin` would follow the redirect to the login page, and report success.
    if header(&head.headers, "authorization").starts_with("AWS") {
        let message = "This is the console's port. Use the S3 endpoint, which `isthmus endpoints` shows";
        return Ok(Reply::Raw((StatusCode::BAD_REQUEST, message).into_response()));
    }
    let path = head.uri.path();
    visit.params.extend(head.uri.query().unwrap_or_default().as_bytes(), form::SMALL_FIELDS_MAX)?;
    let is_read = matches!(head.method, Method::GET | Method::HEAD);
    if is_read && let Some(asset) = view::asset(path) {
        return Ok(Reply::Raw(asset));
    }
    if !is_read && browser::is_cross_origin(&head.headers, &visit.origin) {
        let message = "The request came from another web page. Behind a proxy, set store.console.url.";
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    let session = visit.console.cookies.session(visit.is_secure(), &head.headers);
    let is_form = head.method == Method::POST;
    visit.client.keys = session.as_ref().filter(|_| !path.starts_with("/login")).map(|session| session.keys.clone());
    let has_form = is_form && (session.is_some() || path == "/login");
    let _memory = if has_form { form::read(visit, std::mem::take(&mut body), activity).await? } else { None };
    match path {
        "/login" if is_read => return Ok(login::page(visit)),
        "/login" if is_form => return login::with_key(visit).await,
        "/login/oidc" if is_read => return Box::pin(oidc::begin(visit)).await,
        oidc::CALLBACK if is_read => return Box::pin(oidc::finish(visit)).await,
        _ => {}
    }
    let session = session.ok_or_else(Error::logged_out)?;
    let tokens = [visit.params.text("csrf"), header(&head.headers, "x-csrf-token")];
    if !is_read && !tokens.iter().any(|sent| is_same_token(sent, &session.csrf)) {
        let message = "This page belongs to an earlier login. Reload it and try again.";
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    if is_form && path == "/logout" {
        return Ok(login::end(visit, &session).await);
    }
    visit.session = Some(session);
    match path {
        "/download" if is_read => pages::transfer::download(visit).await,
        "/upload" if head.method == Method::PUT => pages::transfer::upload(visit, body).await,
        _ if is_read || is_form => {
            visit.permissions = login::permissions(visit).await?;
            let page = if is_read { pages::show(visit, path) } else { pages::change(visit, path) };
            page.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "The console has no page at this address."))?.await
        }
        _ => Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "The console does not support this method.")),
    }
}

/// Rewrites a standby's refusal to name the active site. S3 clients are only asked to retry, because a load balancer then leads
/// them elsewhere.
async fn explain_refusal(visit: &Visit<'_>, error: Error) -> Error {
    if error.code != "ServiceUnavailable" {
        return error;
    }
    match login::permissions(visit).await.ok().and_then(|permissions| permissions.standby) {
        Some(standby) => Error::new(StatusCode::CONFLICT, standby.explain(&visit.console.site)),
        None => error,
    }
}

fn respond(visit: &mut Visit<'_>, reply: Result<Reply>) -> Response {
    match reply {
        Ok(Reply::Raw(response)) => response,
        Ok(Reply::Page(template, values)) => render(visit, StatusCode::OK, template, values),
        Ok(Reply::Redirect { to, notice }) => {
            if let Some(notice) = notice {
                visit.set_cookie(Kind::Notice, &notice.chars().take(NOTICE_CHARS_MAX).collect::<String>(), 60);
            }
            // The script follows the address itself, so that the page is loaded only once.
            let status = if visit.is_scripted() { StatusCode::NO_CONTENT } else { StatusCode::SEE_OTHER };
            (status, [(LOCATION, to.into_bytes())]).into_response()
        }
        Err(error) if visit.is_scripted() => render(visit, error.status(), "result.html", json!({ "error": error })),
        Err(error) if visit.head.uri.path().starts_with("/login") => {
            let values = login::values(visit, Some(&error));
            render(visit, error.status(), "login.html", values)
        }
        Err(error) if error.status() == StatusCode::UNAUTHORIZED => {
            let wanted = visit.head.uri.to_string();
            let next = if visit.head.method == Method::GET && wanted != "/" { wanted.as_str() } else { "" };
            (StatusCode::SEE_OTHER, [(LOCATION, url("/login", &[("next", next)]))]).into_response()
        }
        Err(error) => {
            let values = json!({ "error": error, "bucket": visit.params.text("bucket") });
            render(visit, error.status(), "error.html", values)
        }
    }
}

fn render(visit: &mut Visit<'_>, status: StatusCode, template: &str, mut values: Json) -> Response {
    let notice = visit.cookie::<String>(Kind::Notice).filter(|_| !visit.is_scripted());
    if notice.is_some() {
        visit.remove_cookie(Kind::Notice);
    }
    let session = visit.session.as_ref();
    values["allowed"] = json!(visit.permissions.actions);
    values["facts"] = visit.permissions.bucket.clone().unwrap_or_else(|| json!({}));
    values["frame"] = json!({
        "is_administrator": visit.is_administrator(),
        "sort": visit.params.text("sort"),
        "site": visit.console.site,
        "user": session.and_then(|session| session.display_name.as_ref()).unwrap_or(&visit.permissions.user),
        "csrf": session.map_or("", |session| &session.csrf),
        "notice": notice,
        "standby": visit.permissions.standby.as_ref().map(|standby| standby.explain(&visit.console.site)),
        "has_admin_api": visit.console.has_admin_api,
        "is_scripted": visit.is_scripted(),
    });
    match view::render(template, &values) {
        Ok(html) => (status, Html(html)).into_response(),
        Err(error) => {
            tracing::error!(template, %error, "Cannot render a console page.");
            (StatusCode::INTERNAL_SERVER_ERROR, "The page cannot be shown. The server's log has the reason.")
                .into_response()
        }
    }
}
