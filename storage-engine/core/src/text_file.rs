//! Reads the text files that users give: configuration, resources, policies, keys, tokens and certificates.
//!
//! A file is UTF-8, or UTF-16 with a byte order mark, as PowerShell writes it. The mark is removed, and line endings are kept.
//! Errors never quote the contents, which may be secret.
use anyhow::anyhow;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

/// The maximum size of a file. The largest that a user gives is an export of accounts, of which a store holds 32 MiB.
const BYTES_MAX: u64 = 64 << 20;

/// Reads a file, which may be a pipe.
///
/// # Errors
/// Those of [`read_from`], or the file cannot be opened.
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    read_from(File::open(path)?)
}

/// Reads a file, and names it in the error.
///
/// # Errors
/// Those of [`read`].
pub fn load(path: &Path) -> anyhow::Result<String> {
    read(path).map_err(|error| anyhow!("cannot read {}: {error}", path.display()))
}

/// Reads a file without blocking the runtime.
///
/// # Errors
/// Those of [`read`].
pub async fn read_async(path: &Path) -> io::Result<String> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read(path)).await?
}

/// Reads certificates or a key. Tools write names in any encoding between the PEM sections, and the parser skips that text, so
/// bytes that cannot be decoded are no error. Within a section, the parser refuses their replacement.
///
/// # Errors
/// The file cannot be read, or is too large.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = read_bounded(File::open(path)?)?;
    Ok(encoding_rs::UTF_8.decode(&bytes).0.into_owned().into_bytes())
}

/// Reads a PEM file without blocking the runtime.
///
/// # Errors
/// Those of [`read_pem`].
pub async fn read_pem_async(path: &Path) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read_pem(&path)).await?
}

/// Reads a stream such as standard input to its end.
///
/// # Errors
/// Those of the stream and of [`decode`], or [`ErrorKind::InvalidData`] if the stream is too long.
pub fn read_from(stream: impl Read) -> io::Result<String> {
    decode(&read_bounded(stream)?)
}

fn read_bounded(stream: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    stream.take(BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > BYTES_MAX {
        return Err(io::Error::new(ErrorKind::InvalidData, format!("it is larger than {} MiB", BYTES_MAX >> 20)));
    }
    Ok(bytes)
}

/// Decodes the contents of a file.
///
/// # Errors
/// [`ErrorKind::InvalidData`] with the first line that is not text.
pub fn decode(bytes: &[u8]) -> io::Result<String> {
    let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);

    // No text has a NUL. UTF-16 without a byte order mark has many, and would otherwise pass as UTF-8.
    let mark = if is_malformed { char::REPLACEMENT_CHARACTER } else { '\0' };
    let Some((before, _)) = text.split_once(mark) else { return Ok(text.into_owned()) };

    let line = before.matches('\n').count() + 1;
    let why = format!("line {line} is not valid {} text; save the file as UTF-8", encoding.name());
    Err(io::Error::new(ErrorKind::InvalidData, why))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[tokio::test]
    async fn a_file_is_read_in_the_encoding_it_was_saved_in() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let text = "a: Zürich\r\nb: 東京 \u{fffd}\r\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [text.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(read_async(&file).await.unwrap(), text);
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        for (bytes, expected) in [
            (b"a: 1\nb: Z\xfcrich\n".to_vec(), "line 2 is not valid UTF-8"),
            (utf16("secret", u16::to_le_bytes), "line 1 is not valid UTF-8"),
            (b"\xff\xfea\0\n\0b".to_vec(), "line 2 is not valid UTF-16LE"),
        ] {
            let error = decode(&bytes).unwrap_err();
            assert!(error.kind() == ErrorKind::InvalidData && error.to_string().starts_with(expected), "{error}");
        }
    }

    #[test]
    fn a_certificate_loads_whatever_the_encoding_of_the_name_above_it() {
        use rustls::pki_types::{CertificateDer, pem::PemObject};

        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |bytes: &[u8]| {
            std::fs::write(&file, bytes).unwrap();
            CertificateDer::from_pem_slice(&read_pem(file.path()).unwrap()).ok().map(|der| der.to_vec())
        };

        let named = b"friendlyName: Z\xfcrich\n-----BEGIN CERTIFICATE-----\nAQID\n-----END CERTIFICATE-----\n";
        assert_eq!(load(named), Some(vec![1, 2, 3]));
        assert_eq!(load(b"-----BEGIN CERTIFICATE-----\nAQ\xfcID\n-----END CERTIFICATE-----\n"), None);
    }

    #[test]
    fn an_endless_stream_is_refused() {
        assert_eq!(read_from(io::repeat(b'a')).unwrap_err().to_string(), "it is larger than 64 MiB");
    }

    proptest! {
        #[test]
        fn no_byte_is_replaced(bytes in prop::collection::vec(0..0xef_u8, 0..8)) {
            prop_assert!(decode(&bytes).ok().is_none_or(|text| text.as_bytes() == bytes));
        }
    }
}
