//! The join token, which holds the inviting site's address, the invited site's ID, an expiry time and a secret. Also
//! the HMAC proofs by which both sites show that they know the secret.
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The prefix of every token.
const TOKEN_PREFIX: &str = "isthmus1-";
/// The length of the trailing checksum, which detects a truncated token.
const CHECKSUM_BYTES: usize = 4;

/// The shared secret in a token. Sites exchange only proofs of it, never the secret itself.
pub type Secret = [u8; 16];

/// The contents of a join token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The ID of the inviting site.
    #[serde(rename = "f")]
    pub from: String,
    /// The `host:port` of the inviting site's peer listener.
    #[serde(rename = "a")]
    pub endpoint: String,
    /// The only site that may use the token.
    #[serde(rename = "t")]
    pub to: String,
    /// When the token expires, in Unix milliseconds.
    #[serde(rename = "u")]
    pub until_millis: u64,
    #[serde(rename = "s")]
    pub secret: Secret,
}

/// A token as it is encoded. Earlier releases ignore the further fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenContents {
    #[serde(flatten)]
    pub token: Token,
    /// The recovery window that the inviting site proposes, in days.
    #[serde(rename = "w", default, skip_serializing_if = "Option::is_none")]
    pub recovery_days: Option<u32>,
}

impl Token {
    /// Encodes the token as the text that users copy.
    pub fn text(&self) -> String {
        TokenContents { token: self.clone(), recovery_days: None }.text()
    }

    /// Parses a token, even if it was wrapped over lines, quoted, or copied with its command.
    ///
    /// # Errors
    /// The text is not a token, is damaged, or comes from an incompatible version.
    pub fn read(text: &str) -> Result<Token, &'static str> {
        TokenContents::read(text).map(|invitation| invitation.token)
    }
}

impl TokenContents {
    /// Returns the text of a token with this window.
    ///
    /// # Errors
    /// Those of [`Token::read`].
    pub fn with_window(text: &str, recovery_days: Option<u32>) -> Result<String, &'static str> {
        Ok(TokenContents { token: Token::read(text)?, recovery_days }.text())
    }

    fn text(&self) -> String {
        let mut bytes = serde_json::to_vec(self).expect("a token has plain fields");
        let checksum = Sha256::digest(&bytes);
        bytes.extend_from_slice(&checksum[..CHECKSUM_BYTES]);
        format!("{TOKEN_PREFIX}{}", BASE64.encode(bytes))
    }

    /// Parses the text of a token.
    ///
    /// # Errors
    /// Those of [`Token::read`].
    pub fn read(text: &str) -> Result<TokenContents, &'static str> {
        // The whole command may have been pasted, in the spelling of any release.
        let text = text.split_once(" join ").map_or(text, |(_, token)| token);
        let text = text.split_once(" --all").map_or(text, |(token, _)| token);
        let plain: String = text.chars().filter(|c| !c.is_whitespace() && !"'\"`".contains(*c)).collect();
        let coded =
            plain.strip_prefix(TOKEN_PREFIX).ok_or("invalid join token: expected text that starts with isthmus1-")?;
        let cut = "the join token is cut off or altered; copy the whole line that `isthmus peer invite` printed";
        let bytes = BASE64.decode(coded).map_err(|_| cut)?;
        let (said, checksum) = bytes.split_at_checked(bytes.len().wrapping_sub(CHECKSUM_BYTES)).ok_or(cut)?;
        if Sha256::digest(said)[..CHECKSUM_BYTES] != *checksum {
            return Err(cut);
        }
        serde_json::from_slice(said)
            .map_err(|_| "the join token comes from an incompatible version of isthmus; upgrade the older site")
    }
}

/// Computes an HMAC that proves knowledge of the token's secret and is valid for one TLS connection only. `role` names
/// the proving side, so that the other side cannot send the same proof back as its own.
pub fn prove(secret: &Secret, role: &str, channel: &[u8]) -> Vec<u8> {
    mac(secret, role, channel).finalize().into_bytes().to_vec()
}

/// Verifies a proof from [`prove`] in constant time.
pub fn is_proven(secret: &Secret, role: &str, channel: &[u8], proof: &[u8]) -> bool {
    mac(secret, role, channel).verify_slice(proof).is_ok()
}

fn mac(secret: &Secret, role: &str, channel: &[u8]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("any length is a key");
    mac.update(role.as_bytes());
    mac.update(channel);
    mac
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn token() -> Token {
        let (from, endpoint, to) = ("fra".into(), "10.0.0.4:8443".into(), "ams".into());
        Token { from, endpoint, to, until_millis: 1_800_000_000_000, secret: [7; 16] }
    }

    #[test]
    fn a_token_is_read_as_people_copy_it() {
        let text = token().text();
        let (first, last) = text.split_at(40);
        for copied in
            [text.clone(), format!(" {text}\n"), format!("isthmus peer join {text}"), format!("'{first}\n  {last}'")]
        {
            assert_eq!(Token::read(&copied), Ok(token()), "{copied}");
        }
    }

    #[test]
    fn the_golden_window_of_an_invitation_is_read_and_an_earlier_release_ignores_it() {
        let golden = r#"{"f":"fra","a":"10.0.0.4:8443","t":"ams","u":1800000000000,"s":[7,7,7,7,7,7,7,7,7,7,7,7,7,7,7,7],"w":30}"#;
        let invitation = TokenContents { token: token(), recovery_days: Some(30) };
        assert_eq!(serde_json::to_string(&invitation).unwrap(), golden);
        assert_eq!(serde_json::from_str::<Token>(golden).unwrap(), token());
        assert_eq!(
            TokenContents::read(&TokenContents::with_window(&token().text(), Some(30)).unwrap()),
            Ok(invitation)
        );
    }

    #[test]
    fn what_is_cut_off_or_changed_is_said_to_be() {
        let text = token().text();
        for end in TOKEN_PREFIX.len()..text.len() {
            assert!(Token::read(&text[..end]).unwrap_err().contains("cut off"), "{end}");
        }
        assert!(Token::read(&text.replace("isthmus1", "isthmus2")).unwrap_err().contains("invalid join token"));
    }

    #[test]
    fn a_proof_holds_for_one_secret_role_and_connection() {
        let proof = prove(&[1; 16], "caller", &[2; 32]);
        assert!(is_proven(&[1; 16], "caller", &[2; 32], &proof));
        assert!(!is_proven(&[3; 16], "caller", &[2; 32], &proof));
        assert!(!is_proven(&[1; 16], "host", &[2; 32], &proof));
        assert!(!is_proven(&[1; 16], "caller", &[3; 32], &proof));
    }

    proptest! {
        #[test]
        fn no_text_makes_reading_fail_otherwise(text in "(isthmus1-)?[A-Za-z0-9_=-]{0,200}", junk in any::<String>()) {
            prop_assert!(Token::read(&text).is_err());
            prop_assert!(Token::read(&junk).is_err());
        }
    }
}
