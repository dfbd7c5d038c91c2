//! Logging in through an OpenID Connect provider: the authorization code flow with PKCE.
//!
//! The store verifies the ID token's signature and assigns the policies, as for any AssumeRoleWithWebIdentity request.
//!
//! Source: OpenID Connect Core 1.0, section 3.1; OpenID Connect Discovery 1.0; RFC 7636.
use super::browser::local_target;
use super::client::xml;
use super::error::{Error, Result};
use super::login;
use super::pages::{Reply, Visit};
use super::params::url;
use super::session::{Kind, is_same_token, new_token};
use anyhow::{Context, ensure};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use hyper::{Method, StatusCode, Uri};
use isthmus_support::https::client::AddressClient;
use isthmus_support::https::signing::Keys;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use sha2::{Digest, Sha256};
use std::time::Duration;
use storage_core::percent::encode_component;
use storage_core::text_file;
use storage_services::config::ConsoleOidc;

/// The path of the redirect URI.
pub const CALLBACK: &str = "/login/callback";
/// How long the user may stay at the provider.
const ATTEMPT_SECONDS: u64 = 900;
/// The shortest session that STS issues.
const STS_SECONDS_MIN: u32 = 900;
/// The longest address to return to that fits the cookie.
const NEXT_BYTES_MAX: usize = 2000;
const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// A login in progress.
#[derive(Serialize, Deserialize)]
struct Attempt {
    state: String,
    nonce: String,
    verifier: String,
    next: String,
}

/// The provider's discovery document.
#[derive(Deserialize)]
struct Provider {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// Sends the browser to the provider.
pub async fn begin(visit: &mut Visit<'_>) -> Result<Reply> {
    let oidc = settings(visit)?;
    let provider = discover(oidc).await.map_err(failed)?;
    let next = Some(local_target(visit.params.text("next"))).filter(|next| next.len() <= NEXT_BYTES_MAX).unwrap_or("/");
    let attempt = Attempt { state: new_token(), nonce: new_token(), verifier: new_token(), next: next.to_owned() };
    let scopes: Vec<_> = ["openid"].into_iter().chain(oidc.scopes.iter().map(String::as_str)).collect();
    let to = url(
        &provider.authorization_endpoint,
        &[
            ("response_type", "code"),
            ("client_id", &oidc.client_id),
            ("redirect_uri", &format!("{}{CALLBACK}", visit.origin)),
            ("scope", &scopes.join(" ")),
            ("state", &attempt.state),
            ("nonce", &attempt.nonce),
            ("code_challenge", &URL_SAFE_NO_PAD.encode(Sha256::digest(&attempt.verifier))),
            ("code_challenge_method", "S256"),
        ],
    );
    visit.set_cookie(Kind::Oidc, &attempt, ATTEMPT_SECONDS);
    Ok(Reply::Redirect { to, notice: None })
}

/// Exchanges the provider's code for temporary credentials.
pub async fn finish(visit: &mut Visit<'_>) -> Result<Reply> {
    let oidc = settings(visit)?;
    let attempt = visit.cookie::<Attempt>(Kind::Oidc).filter(|it| is_same_token(visit.params.text("state"), &it.state));
    let attempt =
        attempt.ok_or_else(|| Error::invalid("This login has expired or began in another browser. Try again."))?;
    visit.remove_cookie(Kind::Oidc);
    if let Some(why) = visit.params.typed("error_description").or(visit.params.typed("error")) {
        return Err(Error::new(StatusCode::FORBIDDEN, format!("The identity provider refused the login: {why}")));
    }
    let token = redeem(oidc, visit.params.required("code")?, &attempt, &visit.origin).await.map_err(failed)?;
    let claims = claims(&token, oidc, &attempt).map_err(failed)?;
    let keys = assume_role(visit, &token).await?;
    let name = ["preferred_username", "email", "name"].into_iter().find_map(|claim| claims[claim].as_str());
    visit.client.keys = Some(keys.clone());
    visit.client.report("ConsoleLogin", &[]).await?;
    login::begin(visit, keys, name.map(String::from), &attempt.next)
}

fn settings<'a>(visit: &Visit<'a>) -> Result<&'a ConsoleOidc> {
    let oidc = visit.console.settings.oidc.as_ref();
    oidc.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, "No identity provider is configured."))
}

/// Returns the error for a failed login, and logs its details, which anonymous users must not see.
fn failed(error: anyhow::Error) -> Error {
    tracing::warn!(error = format!("{error:#}"), "A console login through the identity provider failed.");
    Error::new(StatusCode::BAD_GATEWAY, "The login at the identity provider failed. The server's log has the reason.")
}

async fn connect(oidc: &ConsoleOidc, address: &str) -> anyhow::Result<AddressClient> {
    let uri: Uri = address.parse().context("the provider has an invalid URL")?;
    let is_local = matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
    ensure!(uri.scheme_str() == Some("https") || is_local, "the provider's URLs must begin with https://");
    AddressClient::new(address, None, oidc.ca_file.as_deref(), TIMEOUT).await
}

async fn discover(oidc: &ConsoleOidc) -> anyhow::Result<Provider> {
    let address = format!("{}/.well-known/openid-configuration", oidc.issuer.trim_end_matches('/'));
    let document = connect(oidc, &address).await?.get_json(RESPONSE_BYTES_MAX).await?;
    let provider: Provider = serde_json::from_slice(&document).context("invalid discovery document")?;
    ensure!(provider.issuer == oidc.issuer, "the provider's issuer is {:?}, not {:?}", provider.issuer, oidc.issuer);
    Ok(provider)
}

/// Returns the ID token for an authorization code.
async fn redeem(oidc: &ConsoleOidc, code: &str, attempt: &Attempt, origin: &str) -> anyhow::Result<String> {
    let provider = discover(oidc).await?;
    let mut form = vec![
        ("grant_type", "authorization_code".to_owned()),
        ("code", code.to_owned()),
        ("redirect_uri", format!("{origin}{CALLBACK}")),
        ("code_verifier", attempt.verifier.clone()),
    ];
    let mut authorization = None;
    if let Some(file) = &oidc.client_secret_file {
        let secret = text_file::read_async(file).await.with_context(|| format!("cannot read {}", file.display()))?;
        let secret = secret.trim();
        let methods = &provider.token_endpoint_auth_methods_supported;
        if methods.as_ref().is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic")) {
            let pair = format!("{}:{}", encode_component(&oidc.client_id), encode_component(secret));
            authorization = Some(format!("Basic {}", STANDARD.encode(pair)).parse()?);
        } else {
            form.push(("client_secret", secret.to_owned()));
        }
    }
    if authorization.is_none() {
        form.push(("client_id", oidc.client_id.clone()));
    }
    let endpoint = connect(oidc, &provider.token_endpoint).await?;
    let response = endpoint.post_form(serde_urlencoded::to_string(form)?, authorization, RESPONSE_BYTES_MAX).await?;
    let response: Json = serde_json::from_slice(&response).context("the token response is not JSON")?;
    Ok(response["id_token"].as_str().context("the token response has no id_token")?.to_owned())
}

/// Returns the claims of an ID token that was issued for this attempt.
fn claims(token: &str, oidc: &ConsoleOidc, attempt: &Attempt) -> anyhow::Result<Json> {
    let payload = token.split('.').nth(1).and_then(|part| URL_SAFE_NO_PAD.decode(part).ok());
    let claims: Json = serde_json::from_slice(&payload.unwrap_or_default()).context("the ID token is not a JWT")?;
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    ensure!(claims["iss"] == oidc.issuer, "the ID token is from another issuer");
    ensure!(audiences.iter().any(|audience| *audience == oidc.client_id), "the ID token is for another client");
    ensure!(claims["nonce"] == attempt.nonce, "the ID token is for another login");
    Ok(claims)
}

async fn assume_role(visit: &Visit<'_>, token: &str) -> Result<Keys> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Document {
        assume_role_with_web_identity_result: Assumed,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Assumed {
        credentials: Credentials,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Credentials {
        access_key_id: String,
        secret_access_key: String,
        session_token: String,
    }
    let form = format!(
        "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&DurationSeconds={}&WebIdentityToken={}",
        visit.console.settings.session_seconds.max(STS_SECONDS_MIN),
        encode_component(token)
    );
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let document: Document = xml(visit.client.send(Method::POST, "/", &headers, &form).await?).await?;
    let issued = document.assume_role_with_web_identity_result.credentials;
    let session_token = Some(issued.session_token);
    Ok(Keys { access_key: issued.access_key_id, secret_key: issued.secret_access_key, session_token })
}
