//! Parses the master key file. Pure.
//!
//! Each line is `name:key`, where the key is 32 bytes in base64 or a KMS ciphertext (`vault:v1:…`). The last line is the
//! newest key. Empty lines and lines that begin with `#` are ignored.
use super::block::KEY_BYTES;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::BTreeSet;

/// The advice on the format of the master key file, which error messages include.
const ADVICE: &str = "write each line as name:key, where key is 32 random bytes in base64 (openssl rand -base64 32)";
/// The maximum length of a master key's name, in characters.
const NAME_MAX: usize = 64;

/// A named master key, which wraps data keys.
#[derive(Clone, PartialEq, Eq)]
pub struct MasterKey {
    pub name: String,
    pub(super) bytes: [u8; KEY_BYTES],
}

impl MasterKey {
    /// Returns a fingerprint that distinguishes this key from others of the same name without revealing it.
    pub fn fingerprint(&self) -> String {
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.bytes), b"isthmus master key");
        BASE64.encode(&mac.as_ref()[..12])
    }
}

/// One line of the master key file.
pub enum KeyLine {
    Plain(MasterKey),
    /// A master key that a KMS must decrypt before use.
    Encrypted {
        name: String,
        text: String,
    },
}

/// Parses the master key file. The result has at least one key, with the newest last.
///
/// # Errors
/// A message that names the line and the problem. It never contains a key.
pub fn parse(text: &str) -> Result<Vec<KeyLine>, String> {
    let (mut keys, mut names) = (Vec::new(), BTreeSet::new());
    let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    for (index, line) in lines {
        let wrong = |what: &str| format!("line {} {what}; {ADVICE}", index + 1);
        let (name, key) = line.split_once(':').ok_or_else(|| wrong("has no colon"))?;
        let (name, key) = (name.trim(), key.trim());
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
        if name.is_empty() || name.len() > NAME_MAX || !name.chars().all(is_name) {
            return Err(wrong("has an invalid name: use up to 64 letters, digits, - _ . /"));
        }
        if !names.insert(name) {
            return Err(wrong("repeats the name of an earlier key"));
        }
        if key.contains(':') {
            keys.push(KeyLine::Encrypted { name: name.into(), text: key.into() });
            continue;
        }
        let bytes = BASE64.decode(key).ok().and_then(|bytes| bytes.try_into().ok());
        keys.push(KeyLine::Plain(MasterKey {
            name: name.into(),
            bytes: bytes.ok_or_else(|| wrong("has an invalid key"))?,
        }));
    }
    if keys.is_empty() { Err(format!("the file contains no key; {ADVICE}")) } else { Ok(keys) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_last_line_is_the_newest_key_and_mistakes_name_their_line() {
        let (a, b) = (BASE64.encode([1; 32]), BASE64.encode([2; 32]));
        let keys = parse(&format!("# keys of ams\n\n2026: {a}\r\n 2027:{b} \n2028: vault:v1:abc")).unwrap();
        let [KeyLine::Plain(first), KeyLine::Plain(second), KeyLine::Encrypted { name, text }] = &keys[..] else {
            panic!("two plain keys and an encrypted one");
        };
        assert_eq!([&first.name, &second.name, name, text], ["2026", "2027", "2028", "vault:v1:abc"]);
        assert_eq!(second.bytes, [2; 32]);
        assert_ne!(first.fingerprint(), second.fingerprint());
        for (text, what) in [
            (String::new(), "the file contains no key"),
            (a.clone(), "line 1 has no colon"),
            (format!("x:{a}\nx:{b}"), "line 2 repeats the name"),
            ("\nx:c2hvcnQ=".into(), "line 2 has an invalid key"),
            (format!("a b:{a}"), "line 1 has an invalid name"),
        ] {
            let said = parse(&text).err().unwrap();
            assert!(said.starts_with(what) && !said.contains(&a) && !said.contains("c2hvcnQ="), "{said}");
        }
    }

    proptest! {
        #[test]
        fn no_file_makes_it_panic(text in ".{0,80}") {
            let _ = parse(&text);
        }
    }
}
