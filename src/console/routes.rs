//! Takes a request through the checks of origin, login and CSRF token to its page, and turns the reply into a response.
use super::browser::{self, header};
use super::client::{Client, Permissions};
use super::error::{Error, Result};
use super::pages::{self, Reply, Visit};
use super::params::{Params, url};
use super::session::{Kind, is_same_token};
use super::{Console, login, oidc, view};
use axum::body::Body;
use axum::response::{Html, IntoResponse, Response};
use hyper::header::{LOCATION, SET_COOKIE};
use hyper::{Method, Request, StatusCode};
use serde_json::{Value as Json, json};
use std::net::SocketAddr;
use std::time::Duration;
use storage_engine::listen::{Activity, ReadError, read_limited};

/// The largest form. It holds a page of the longest keys, or the ETags of 10,000 parts.
const FORM_BYTES_MAX: usize = 1 << 20;
/// The largest form of a user who has not logged in.
const LOGIN_BYTES_MAX: usize = 8 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest notice. Browsers drop cookies above 4 KiB.
const NOTICE_CHARS_MAX: usize = 400;

pub async fn answer(console: &Console, request: Request<Body>, address: SocketAddr, activity: &Activity) -> Response {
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
    visit.params.extend(head.uri.query().unwrap_or_default().as_bytes());
    let reply = handle(&mut visit, body, activity).await;
    let mut response = respond(&mut visit, reply);
    response.headers_mut().extend(visit.new_cookies.into_iter().map(|cookie| (SET_COOKIE, cookie)));
    browser::protect(response.headers_mut());
    response
}

async fn handle(visit: &mut Visit<'_>, mut body: Body, activity: &Activity) -> Result<Reply> {
    let head = visit.head;
    let path = head.uri.path();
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
    if is_form && (session.is_some() || path == "/login") {
        let bytes_max = if session.is_some() { FORM_BYTES_MAX } else { LOGIN_BYTES_MAX };
        visit.params.extend(&read_form(std::mem::take(&mut body), bytes_max, activity).await?);
    }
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
        return Err(Error::new(
            StatusCode::FORBIDDEN,
            "This page belongs to an earlier login. Reload it and try again.",
        ));
    }
    if is_form && path == "/logout" {
        return Ok(login::end(visit, &session));
    }
    visit.client.keys = Some(session.keys.clone());
    visit.session = Some(session);
    match path {
        "/download" if is_read => pages::transfer::download(visit).await,
        "/upload" if head.method == Method::PUT => pages::transfer::upload(visit, body).await,
        _ if is_read || is_form => {
            visit.permissions = permissions(visit).await?;
            let page = if is_read { pages::show(visit, path) } else { pages::change(visit, path) };
            page.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "The console has no page at this address."))?.await
        }
        _ => Err(Error::new(StatusCode::METHOD_NOT_ALLOWED, "The console does not support this method.")),
    }
}

async fn read_form(body: Body, bytes_max: usize, activity: &Activity) -> Result<Vec<u8>> {
    activity.begin_wait();
    let form = tokio::time::timeout(FORM_TIMEOUT, read_limited(body.into_data_stream(), bytes_max)).await;
    activity.clear_stall();
    match form {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(ReadError::TooLarge)) => {
            Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, format!("The form is larger than {} KiB.", bytes_max >> 10)))
        }
        _ => Err(Error::new(StatusCode::REQUEST_TIMEOUT, "The form did not arrive completely.")),
    }
}

/// Asks the store what the user may do on this page, which also shows whether the credentials are still valid.
async fn permissions(visit: &Visit<'_>) -> Result<Permissions> {
    let params = &visit.params;
    let key = params.text(if params.has("key") { "key" } else { "prefix" });
    let permissions = visit.client.permissions(params.text("bucket").trim(), key).await;
    let mut permissions =
        permissions.map_err(|error| if login::is_rejected(&error) { Error::logged_out() } else { error })?;
    permissions.actions.retain(|action| visit.console.has_admin_api || !action.starts_with("admin:"));
    Ok(permissions)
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
            (status, [(LOCATION, to)]).into_response()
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
        Err(error) => render(visit, error.status(), "error.html", json!({ "error": error })),
    }
}

fn render(visit: &mut Visit<'_>, status: StatusCode, template: &str, mut values: Json) -> Response {
    let notice = visit.cookie::<String>(Kind::Notice).filter(|_| !visit.is_scripted());
    if notice.is_some() {
        visit.remove_cookie(Kind::Notice);
    }
    let session = visit.session.as_ref();
    values["allowed"] = json!(visit.permissions.actions);
    values["frame"] = json!({
        "site": visit.console.site,
        "user": session.and_then(|session| session.display_name.as_ref()).unwrap_or(&visit.permissions.user),
        "csrf": session.map_or("", |session| &session.csrf),
        "notice": notice,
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
