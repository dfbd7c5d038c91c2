//! Verifies the bearer tokens of `mc admin prometheus generate`: JSON Web Tokens whose subject is an access key, signed with
//! its secret key. Pure.
use super::Roster;
use super::jwt::Token;
use std::sync::Arc;
use storage_core::access::User;

impl Roster {
    /// Returns the user whose active access key has signed a metrics token, unless the token has expired.
    pub fn bearer(&self, token: &str, now_millis: u64) -> Option<Arc<User>> {
        let token = Token::parse(token)?;
        let access_key = token.claims.get("sub")?.as_str()?;
        let now = now_millis as f64 / 1000.0;
        let is_valid = token.is_signed_with_secret(self.secret_of_key(access_key, now_millis)?)
            && token.claims.get("iss")?.as_str()? == "prometheus"
            && token.claims.get("exp").is_none_or(|end| end.as_f64().is_some_and(|end| now < end))
            && token.claims.get("nbf").is_none_or(|start| start.as_f64().is_some_and(|start| start <= now));
        self.signer(access_key, None, now_millis).ok().filter(|_| is_valid)
    }
}
