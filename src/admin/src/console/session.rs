//! Encrypted, expiring cookies.
//!
//! A login is kept in its cookie, so that every node can serve it, even while the store accepts no writes. The store checks
//! the credentials in it with each request, so disabling a user or key ends the login at once.
use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{constant_time, hkdf};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hyper::HeaderMap;
use hyper::header::{COOKIE, HeaderValue};
use isthmus_support::https::signing::Keys;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use storage_core::clock::Clock;
use storage_drive::entropy;

/// The number of logouts that are remembered individually.
const LOGOUTS_MAX: usize = 50_000;

/// The purpose of a cookie. One cannot be passed off as another.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Session,
    /// The CSRF token of the login form.
    Login,
    /// A login that is in progress at the identity provider.
    Oidc,
    /// A message for the next page.
    Notice,
}

/// A login.
#[derive(Clone, Serialize, Deserialize)]
pub struct Session {
    pub keys: Keys,
    /// The token that every change must carry. It also identifies the login.
    pub csrf: String,
    pub ends_millis: u64,
    /// The name to show for a user of an identity provider, whose subject may be unreadable.
    pub display_name: Option<String>,
}

/// Writes and reads the cookies of one site.
pub struct Cookies {
    key: LessSafeKey,
    site: String,
    pub clock: Arc<dyn Clock>,
    logouts: Mutex<Logouts>,
}

#[derive(Default)]
struct Logouts {
    sessions: BTreeSet<(u64, String)>,
    /// All logins that expire up to this time are refused, so that a forgotten logout revives none.
    forgotten_through: u64,
}

impl Cookies {
    pub fn new(secret: &[u8], site: &str, clock: Arc<dyn Clock>) -> Cookies {
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, b"isthmus console cookies").extract(secret);
        let info = [site.as_bytes()];
        let key = UnboundKey::from(extracted.expand(&info, &AES_256_GCM_SIV).expect("HKDF can derive 32 bytes"));
        Cookies { key: LessSafeKey::new(key), site: site.to_owned(), clock, logouts: Mutex::default() }
    }

    /// Returns a cookie's name. It contains the site, because browsers share cookies among all ports of a host.
    fn name(&self, kind: Kind, is_secure: bool) -> String {
        format!("{}isthmus-{}-{kind:?}", if is_secure { "__Host-" } else { "" }, self.site)
    }

    /// Returns the `Set-Cookie` header that stores `value`. With 0 seconds, it removes the cookie.
    pub fn write(&self, kind: Kind, is_secure: bool, value: &impl Serialize, seconds: u64) -> HeaderValue {
        let name = self.name(kind, is_secure);
        let ends_millis = self.clock.now_millis() + seconds * 1000;
        let mut bytes = serde_json::to_vec(&(ends_millis, value)).expect("cookies contain only strings and numbers");
        let nonce = entropy::secret::<NONCE_LEN>();
        let sealed =
            self.key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(&name), &mut bytes);
        sealed.expect("a cookie is short enough to encrypt");
        let text = BASE64.encode([&nonce[..], &bytes].concat());
        let secure = if is_secure { "; Secure" } else { "" };
        let cookie = format!("{name}={text}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        HeaderValue::try_from(cookie).expect("a site ID and base64 are visible ASCII")
    }

    /// Returns the value of a cookie, unless it is missing, altered or expired.
    pub fn read<T: DeserializeOwned>(&self, kind: Kind, is_secure: bool, headers: &HeaderMap) -> Option<T> {
        let name = self.name(kind, is_secure);
        let pairs = headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let mut texts = pairs.filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
        // A page at another port of this host can set a cookie of the same name, which must not hide ours.
        texts.find_map(|text| self.decrypt(&name, text))
    }

    fn decrypt<T: DeserializeOwned>(&self, name: &str, text: &[u8]) -> Option<T> {
        let mut bytes = BASE64.decode(text).ok()?;
        let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let plain = self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), sealed).ok()?;
        let (ends_millis, value): (u64, T) = serde_json::from_slice(plain).ok()?;
        (self.clock.now_millis() < ends_millis).then_some(value)
    }

    /// Returns the login of a request, if it is still valid.
    pub fn session(&self, is_secure: bool, headers: &HeaderMap) -> Option<Session> {
        let session: Session = self.read(Kind::Session, is_secure, headers)?;
        let logouts = self.logouts.lock().unwrap_or_else(PoisonError::into_inner);
        let has_ended = session.ends_millis <= logouts.forgotten_through
            || logouts.sessions.contains(&(session.ends_millis, session.csrf.clone()));
        (!has_ended).then_some(session)
    }

    /// Makes this process refuse a login from now on.
    pub fn end(&self, session: &Session) {
        let mut logouts = self.logouts.lock().unwrap_or_else(PoisonError::into_inner);
        logouts.sessions.insert((session.ends_millis, session.csrf.clone()));
        if logouts.sessions.len() > LOGOUTS_MAX
            && let Some((ends_millis, _)) = logouts.sessions.pop_first()
        {
            logouts.forgotten_through = logouts.forgotten_through.max(ends_millis);
        }
    }
}

/// Returns 256 random bits as text that is safe in a URL.
pub fn new_token() -> String {
    BASE64.encode(entropy::secret::<32>())
}

/// Compares two tokens in constant time.
pub fn is_same_token(sent: &str, expected: &str) -> bool {
    constant_time::verify_slices_are_equal(sent.as_bytes(), expected.as_bytes()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage_core::clock::SystemClock;

    fn cookies(secret: &[u8]) -> Cookies {
        Cookies::new(secret, "fra", Arc::new(SystemClock))
    }

    fn request(cookie: &str) -> HeaderMap {
        HeaderMap::from_iter([(COOKIE, format!("other=é; {cookie}").into_bytes().try_into().unwrap())])
    }

    #[test]
    fn a_cookie_opens_only_unchanged_in_time_for_its_purpose_and_with_its_key() {
        let own = cookies(b"one");
        let write = |seconds| own.write(Kind::Login, false, &7, seconds).to_str().unwrap().to_owned();
        let read = |cookies: &Cookies, kind, cookie: &str| cookies.read::<u32>(kind, false, &request(cookie));
        let cookie = write(3600);
        assert_eq!(read(&cookies(b"one"), Kind::Login, &cookie), Some(7));
        assert_eq!(read(&cookies(b"two"), Kind::Login, &cookie), None);
        assert_eq!(read(&own, Kind::Notice, &cookie.replace("Login", "Notice")), None);
        assert_eq!(read(&own, Kind::Login, &write(0)), None);
        for at in 0..cookie.find(';').unwrap() {
            let other = if &cookie[at..=at] == "A" { "B" } else { "A" };
            assert_eq!(read(&own, Kind::Login, &cookie[..at]), None);
            assert_eq!(read(&own, Kind::Login, &[&cookie[..at], other, &cookie[at + 1..]].concat()), None);
        }
    }

    #[test]
    fn a_logout_lasts_however_many_follow() {
        let own = cookies(b"one");
        let keys = Keys { access_key: "a".into(), secret_key: "s".into(), session_token: None };
        let session = |ends_millis| Session { keys: keys.clone(), csrf: "c".into(), ends_millis, display_name: None };
        let headers = request(own.write(Kind::Session, true, &session(1), 3600).to_str().unwrap());
        assert!(own.session(true, &headers).is_some());
        (1..LOGOUTS_MAX as u64 + 3).for_each(|ends| own.end(&session(ends)));
        assert!(own.session(true, &headers).is_none());
    }
}
