//! Parses JSON Web Tokens and JSON Web Keys, and verifies signatures. `issuer` validates the claims. Pure.
//!
//! Source: RFC 7515, 7517 and 7518.
use aws_lc_rs::hmac;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, RSA_PKCS1_2048_8192_SHA256,
    RSA_PKCS1_2048_8192_SHA384, RSA_PKCS1_2048_8192_SHA512, RSA_PSS_2048_8192_SHA256, RSA_PSS_2048_8192_SHA384,
    RSA_PSS_2048_8192_SHA512, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The header of a JSON Web Token.
#[derive(Clone, Debug, Deserialize)]
struct Head {
    alg: String,
    kid: Option<String>,
    /// The extensions that a verifier must understand. This store supports none.
    crit: Option<Value>,
}

/// A parsed JSON Web Token. Do not trust its claims until [`Token::is_signed_by`] has verified the signature.
#[derive(Clone, Debug)]
pub struct Token<'a> {
    head: Head,
    pub claims: Map<String, Value>,
    signed: &'a str,
    signature: Vec<u8>,
}

/// A public signing key of an issuer (JWK).
#[derive(Clone, Debug, Deserialize)]
pub struct PublicKey {
    kty: String,
    pub kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

/// The public signing keys of an issuer (JWKS).
#[derive(Deserialize)]
pub struct KeySet {
    pub keys: Vec<PublicKey>,
}

impl<'a> Token<'a> {
    /// Parses a JWT without verifying it. Returns `None` if the text is malformed.
    pub fn parse(text: &'a str) -> Option<Token<'a>> {
        let (signed, signature) = text.rsplit_once('.')?;
        let (head, claims) = signed.split_once('.')?;
        let head: Head = serde_json::from_slice(&decode(head)?).ok()?;
        let claims = serde_json::from_slice(&decode(claims)?).ok()?;
        Some(Token { head, claims, signed, signature: decode(signature)? })
    }

    /// Returns the ID of the signing key (the `kid` header), if the token has one.
    pub fn key_id(&self) -> Option<&str> {
        self.head.kid.as_deref()
    }

    /// Whether the token has a valid signature by this key. HMAC signatures and unsigned tokens are always rejected.
    pub fn is_signed_by(&self, key: &PublicKey) -> bool {
        let algorithm = self.head.alg.as_str();
        let is_for_it = key.alg.as_deref().is_none_or(|alg| alg == algorithm)
            && key.usage.as_deref().is_none_or(|usage| usage == "sig");
        is_for_it && self.head.crit.is_none() && self.verify(algorithm, key).is_some()
    }

    /// Whether the token has a valid HMAC signature with this secret.
    pub fn is_signed_with_secret(&self, secret: &str) -> bool {
        let algorithm = match self.head.alg.as_str() {
            "HS256" => hmac::HMAC_SHA256,
            "HS384" => hmac::HMAC_SHA384,
            "HS512" => hmac::HMAC_SHA512,
            _ => return false,
        };
        let key = hmac::Key::new(algorithm, secret.as_bytes());
        self.head.crit.is_none() && hmac::verify(&key, self.signed.as_bytes(), &self.signature).is_ok()
    }

    fn verify(&self, algorithm: &str, key: &PublicKey) -> Option<()> {
        let rsa = match (key.kty.as_str(), algorithm) {
            ("RSA", "RS256") => &RSA_PKCS1_2048_8192_SHA256,
            ("RSA", "RS384") => &RSA_PKCS1_2048_8192_SHA384,
            ("RSA", "RS512") => &RSA_PKCS1_2048_8192_SHA512,
            ("RSA", "PS256") => &RSA_PSS_2048_8192_SHA256,
            ("RSA", "PS384") => &RSA_PSS_2048_8192_SHA384,
            ("RSA", "PS512") => &RSA_PSS_2048_8192_SHA512,
            ("EC", _) => return self.verify_on_curve(algorithm, key),
            _ => return None,
        };
        let [n, e] = [&key.n, &key.e].map(|part| decode(part.as_deref()?));
        RsaPublicKeyComponents { n: n?, e: e? }.verify(rsa, self.signed.as_bytes(), &self.signature).ok()
    }

    fn verify_on_curve(&self, algorithm: &str, key: &PublicKey) -> Option<()> {
        let (curve, bytes): (&'static dyn VerificationAlgorithm, usize) = match (algorithm, key.crv.as_deref()?) {
            ("ES256", "P-256") => (&ECDSA_P256_SHA256_FIXED, 32),
            ("ES384", "P-384") => (&ECDSA_P384_SHA384_FIXED, 48),
            ("ES512", "P-521") => (&ECDSA_P521_SHA512_FIXED, 66),
            _ => return None,
        };
        // Some issuers drop leading zeros, which half of all P-521 coordinates have.
        let padded = |part: Vec<u8>| Some([vec![0; bytes.checked_sub(part.len())?], part].concat());
        let [x, y] = [&key.x, &key.y].map(|part| padded(decode(part.as_deref()?)?));
        let point = [vec![4], x?, y?].concat(); // 4: both coordinates follow
        UnparsedPublicKey::new(curve, point).verify(self.signed.as_bytes(), &self.signature).ok()
    }
}

fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    /// A key of 2048 bits and a token, made with OpenSSL.
    const MODULUS: &str = "qa-7l5NHYYwuQ__CA9BEr6RmrVobmg12LYi87tzuie8i0iIkLxay71Jl6FdkCaJXz_8QYciBO_rJPdVpMSPw_qE4eo--C5y75Dcmj3S6lU5N8WBIhj38YV_Jk7LTyKumbLzMRfSDmBDss8PTOcdyPfj5uFazrIGs2zD7Kn61FxdSwkYuZ776SMddE_3Ejv0ZhVtExfhDkJob3eHcqJy9IpDtVtnSkAJNy654P6SpuySjTVucEGBjPo8FbZX1tWj42MIntuzNYmIKbNKQf4uKJqzYj4iHI7SeN1w7rwiFNC21Kd0YoREgBkrX4QDCkQAJ7ZtWQhMhKa6t1JZSskmFhw";
    const TOKEN: &str = "eyJhbGciOiJSUzI1NiIsImtpZCI6InIifQ.eyJzdWIiOiJhbm4ifQ.am6apgeF6jsf_T8QKx5RY4PG0aPimWfCQRHAKUBF7_NRZHQxi5sGCCfuJM_Ru0Y76QGYTSsgmBH5-yZSgbq45X5vN6g8y2gzYEqx9LXng7CmQIGyYbsXdU4ovrqXn9t40xOte_eQkHqvCTMlPd84xaCZ8jKGOwFO0jD-jmqg81uzxPRXxWfekKLvtca_6iyV5N5w9fYPhsh9lflmBWF4ftnAJ97XWYUYWHkm6kUOajVo7NzDI9u4acRqkS6TvqE_Ex4t8jtomrjNQn7jcdEsqm4aA7j6O6yxdCRfA63Via9Lokg24ARnYeDckNyASukBMwzqgWiVy1Pd76WfpLGN1Q";

    fn key(change: Value) -> PublicKey {
        let mut key = json!({"kty": "RSA", "kid": "r", "n": MODULUS, "e": "AQAB"});
        key.as_object_mut().unwrap().extend(change.as_object().unwrap().clone());
        serde_json::from_value(key).unwrap()
    }

    #[test]
    fn a_signature_holds_for_its_key_and_algorithm_alone() {
        let token = Token::parse(TOKEN).unwrap();
        assert_eq!((token.key_id(), &token.claims["sub"]), (Some("r"), &json!("ann")));
        assert!(token.is_signed_by(&key(json!({}))) && token.is_signed_by(&key(json!({"alg": "RS256", "use": "sig"}))));
        for other in [json!({"alg": "PS256"}), json!({"use": "enc"}), json!({"kty": "oct"}), json!({"e": "Aw"})] {
            assert!(!token.is_signed_by(&key(other.clone())), "{other}");
        }
        let with_head = |head: Value| {
            let head = BASE64_URL_SAFE_NO_PAD.encode(head.to_string());
            format!("{head}.{}", TOKEN.split_once('.').unwrap().1)
        };
        for head in [json!({"alg": "none"}), json!({"alg": "HS256"}), json!({"alg": "RS256", "crit": ["b64"]})] {
            assert!(!Token::parse(&with_head(head.clone())).unwrap().is_signed_by(&key(json!({}))), "{head}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_it_panic_or_is_signed(text in ".{0,200}", at in any::<prop::sample::Index>(), to in "[A-Za-z0-9_-]") {
            let is_signed = |text: &str| Token::parse(text).is_some_and(|token| token.is_signed_by(&key(json!({}))));
            prop_assert!(!is_signed(&text));
            let at = at.index(TOKEN.len());
            if TOKEN[at..=at] != to {
                let mut other = TOKEN.to_owned();
                other.replace_range(at..=at, &to);
                prop_assert!(!is_signed(&other));
            }
        }
    }
}
