//! Logging in with an access key, and logging out.
use super::browser::local_target;
use super::client::Permissions;
use super::error::{Error, Result};
use super::pages::{Reply, Visit};
use super::session::{Kind, Session, is_same_token, new_token};
use hyper::StatusCode;
use isthmus_support::https::signing::Keys;
use serde_json::{Value as Json, json};

/// How long the login form stays valid.
const FORM_SECONDS: u64 = 86_400;
/// The maximum size of a cookie. Browsers silently drop a larger one.
const COOKIE_BYTES_MAX: usize = 4096;

pub fn page(visit: &mut Visit<'_>) -> Reply {
    Reply::Page("login.html", values(visit, None))
}

/// Returns the values of the login page, and sets the cookie with its CSRF token.
pub fn values(visit: &mut Visit<'_>, error: Option<&Error>) -> Json {
    let csrf = visit.cookie(Kind::Login).unwrap_or_else(new_token);
    visit.set_cookie(Kind::Login, &csrf, FORM_SECONDS);
    json!({
        "csrf": csrf,
        "error": error,
        "next": local_target(visit.params.text("next")),
        "access_key": visit.params.text("access_key"),
        "provider": visit.console.settings.oidc.as_ref().map(|oidc| &oidc.name),
    })
}

pub async fn with_key(visit: &mut Visit<'_>) -> Result<Reply> {
    let params = &visit.params;
    if !visit.cookie::<String>(Kind::Login).is_some_and(|csrf| is_same_token(params.text("csrf"), &csrf)) {
        let message = format!("The login form has expired. Try again, at {} and with cookies enabled.", visit.origin);
        return Err(Error::new(StatusCode::FORBIDDEN, message));
    }
    let keys = Keys {
        access_key: params.required("access_key")?.to_owned(),
        secret_key: params.required("secret_key")?.to_owned(),
        session_token: None,
    };
    let next = params.text("next").to_owned();
    visit.client.keys = Some(keys.clone());
    match visit.client.report("ConsoleLogin", &[]).await {
        Ok(()) => begin(visit, keys, None, &next),
        Err(error) if error.status().is_client_error() => {
            Err(Error::new(StatusCode::FORBIDDEN, "The access key or secret key is wrong, disabled or expired."))
        }
        Err(error) => Err(error),
    }
}

/// Asks the store what the user may do on this page, which also shows whether the credentials are still valid.
pub async fn permissions(visit: &Visit<'_>) -> Result<Permissions> {
    let params = &visit.params;
    let key = params.text(if params.has("key") { "key" } else { "prefix" });
    let permissions = visit.client.permissions(params.text("bucket").trim(), key).await;
    let mut permissions = permissions.map_err(|error| if is_rejected(&error) { Error::logged_out() } else { error })?;
    permissions.actions.retain(|action| visit.console.has_admin_api || !action.starts_with("admin:"));
    if let Some(standby) = &permissions.standby {
        permissions.actions.retain(|action| !standby.refused.contains(action));
    }
    Ok(permissions)
}

/// Whether the store no longer accepts the credentials of a login.
fn is_rejected(error: &Error) -> bool {
    error.status() == StatusCode::FORBIDDEN || matches!(error.code.as_str(), "ExpiredToken" | "InvalidToken")
}

/// Starts a login with credentials that the store has accepted.
pub fn begin(visit: &mut Visit<'_>, keys: Keys, display_name: Option<String>, next: &str) -> Result<Reply> {
    let seconds = u64::from(visit.console.settings.session_seconds);
    let session = Session { keys, csrf: new_token(), ends_millis: visit.now_millis() + seconds * 1000, display_name };
    let cookie = visit.console.cookies.write(Kind::Session, visit.is_secure(), &session, seconds);
    if cookie.len() > COOKIE_BYTES_MAX {
        return Err(Error::invalid("Your credentials are too large for a cookie. Ask for fewer policies or claims."));
    }
    visit.new_cookies.push(cookie);
    Ok(Reply::Redirect { to: local_target(next).to_owned(), notice: None })
}

pub async fn end(visit: &mut Visit<'_>, session: &Session) -> Reply {
    visit.console.cookies.end(session);
    visit.remove_cookie(Kind::Session);
    // A user can log out even if the store is unavailable.
    if let Err(error) = visit.client.report("ConsoleLogout", &[]).await
        && error.status().is_server_error()
    {
        tracing::warn!(access_key = session.keys.access_key, error = error.message, "Cannot audit a console logout.");
    }
    Reply::done("/login", "You have logged out.")
}
