//! A streaming `multipart/form-data` parser: it separates the fields of an upload form from its file, without holding the file. Pure.
//!
//! Source: RFC 7578, RFC 2046 section 5.1.
use bytes::{Buf, Bytes, BytesMut};

/// The maximum size of the form data that precedes the file, in bytes, as in S3.
pub const FIELDS_BYTES_MAX: usize = 20 << 10;

/// The fields and the file name, which precede the bytes of the file.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct FormHead {
    /// The name and value of each field, in order. Names keep their original case.
    pub fields: Vec<(String, String)>,
    /// The file name that the browser sent.
    pub filename: Option<String>,
}

/// Why a body is not a valid upload form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    #[error("its parts are not separated by the boundary in Content-Type")]
    Parts,
    #[error("a field has no name, or is not valid UTF-8")]
    Field,
    #[error("it has no field called file")]
    NoFile,
}

/// Extracts the multipart boundary from a `Content-Type` value.
pub fn boundary(content_type: &str) -> Option<String> {
    let (_, value) = content_type.split(';').find_map(|parameter| {
        parameter.trim().split_once('=').filter(|(name, _)| name.trim().eq_ignore_ascii_case("boundary"))
    })?;
    let value = value.trim().trim_matches('"');
    (1..=70).contains(&value.len()).then(|| value.to_owned())
}

/// Parses and removes everything that precedes the file from `buffer`. Returns `None` if more input is needed.
///
/// # Errors
/// [`Malformed`] if the form is invalid.
pub fn take_head(buffer: &mut BytesMut, boundary: &str) -> Result<Option<FormHead>, Malformed> {
    let delimiter = format!("--{boundary}");
    let between = format!("\r\n{delimiter}");
    let mut head = FormHead::default();
    let mut at = delimiter.len();
    if buffer.len() < at {
        return if delimiter.as_bytes().starts_with(buffer) { Ok(None) } else { Err(Malformed::Parts) };
    }
    if !buffer.starts_with(delimiter.as_bytes()) {
        return Err(Malformed::Parts);
    }
    loop {
        let rest = &buffer[at..];
        if rest.len() < 2 {
            return Ok(None);
        }
        if rest.starts_with(b"--") {
            return Err(Malformed::NoFile);
        }
        if !rest.starts_with(b"\r\n") {
            return Err(Malformed::Parts);
        }
        let Some(end) = find(rest, b"\r\n\r\n") else { return Ok(None) };
        let about = std::str::from_utf8(&rest[..end]).map_err(|_| Malformed::Field)?;
        let name = parameter(about, "name").ok_or(Malformed::Field)?;
        let begin = at + end + 4;
        if name.eq_ignore_ascii_case("file") {
            head.filename = parameter(about, "filename");
            buffer.advance(begin);
            return Ok(Some(head));
        }
        let Some(length) = find(&buffer[begin..], between.as_bytes()) else { return Ok(None) };
        let value = std::str::from_utf8(&buffer[begin..begin + length]).map_err(|_| Malformed::Field)?;
        head.fields.push((name, value.to_owned()));
        at = begin + length + between.len();
    }
}

/// Returns a parameter of the `Content-Disposition` header in the headers of a form part.
fn parameter(headers: &str, wanted: &str) -> Option<String> {
    let is_disposition = |line: &&str| {
        line.split_once(':').is_some_and(|(name, _)| name.trim().eq_ignore_ascii_case("content-disposition"))
    };
    let (_, mut rest) = headers.split("\r\n").find(is_disposition)?.split_once(';')?;
    loop {
        let (name, after) = rest.split_once('=')?;
        let (value, after) = match after.trim_start().strip_prefix('"') {
            Some(quoted) => parse_quoted(quoted)?,
            None => {
                let end = after.find(';').unwrap_or(after.len());
                (after[..end].trim().to_owned(), &after[end..])
            }
        };
        if name.trim().eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        rest = after.split_once(';')?.1;
    }
}

/// Parses a quoted string up to its closing quote, and returns it with the remaining text. Browsers write a quote in a name as
/// `%22`, and other clients as `\"`.
fn parse_quoted(text: &str) -> Option<(String, &str)> {
    let (mut value, mut is_escaped) = (String::new(), false);
    for (at, c) in text.char_indices() {
        match c {
            '"' if !is_escaped => return Some((value.replace("%22", "\""), &text[at + 1..])),
            '\\' if !is_escaped => is_escaped = true,
            _ => {
                // The backslashes in a Windows path are not escapes.
                if is_escaped && c != '"' && c != '\\' {
                    value.push('\\');
                }
                value.push(c);
                is_escaped = false;
            }
        }
    }
    None
}

/// Yields the bytes of the file as they arrive, up to the closing boundary.
pub struct FileSplitter {
    /// The boundary that marks the end of the file.
    end: Vec<u8>,
    held: BytesMut,
}

impl FileSplitter {
    /// Creates a splitter. `held` contains the bytes that were already read after the form's fields.
    pub fn new(boundary: &str, held: BytesMut) -> FileSplitter {
        FileSplitter { end: format!("\r\n--{boundary}").into_bytes(), held }
    }
    pub fn push(&mut self, bytes: &[u8]) {
        self.held.extend_from_slice(bytes);
    }
    /// Returns the buffered bytes that cannot be part of the closing boundary, and whether the file ends with them.
    pub fn take(&mut self) -> (Bytes, bool) {
        if let Some(at) = find(&self.held, &self.end) {
            return (self.held.split_to(at).freeze(), true);
        }
        // The buffer may end with the first bytes of the boundary.
        let sure = self.held.len().saturating_sub(self.end.len() - 1);
        (self.held.split_to(sure).freeze(), false)
    }
}

/// Returns the first position of `wanted` in `text`. `wanted` must begin with a CR.
fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    let mut from = 0;
    while let Some(at) = text[from..].iter().position(|byte| *byte == b'\r') {
        if text[from + at..].starts_with(wanted) {
            return Some(from + at);
        }
        from += at + 1;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn form(fields: &[(String, String)], file: &[u8]) -> Vec<u8> {
        let part = |(name, value): &(String, String)| {
            format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let mut all: String = fields.iter().map(part).collect();
        all += "--b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"C:\\a %22b%22.txt\"\r\n";
        all += "Content-Type: text/plain\r\n\r\n";
        [all.as_bytes(), file, b"\r\n--b\r\nContent-Disposition: form-data; name=\"submit\"\r\n\r\nx\r\n--b--\r\n"]
            .concat()
    }

    proptest! {
        #[test]
        fn a_form_is_divided_however_it_arrives(
            fields in prop::collection::vec(("[a-z-]{1,9}", "[ -~é]{0,20}"), 0..4), cut in 1usize..40,
            file in prop::collection::vec(prop::sample::select(b"\r\n-bx".to_vec()), 0..60),
        ) {
            prop_assume!(fields.iter().all(|(name, _)| name != "file"));
            prop_assume!(find(&file, b"\r\n--b").is_none() && find(&[&file[..], b"\r\n--b"].concat(), b"\r\n--b") == Some(file.len()));
            let whole = form(&fields, &file);
            let (mut chunks, mut buffer) = (whole.chunks(cut), BytesMut::new());
            let head = loop {
                buffer.extend_from_slice(chunks.next().expect("the head comes before the end"));
                if let Some(head) = take_head(&mut buffer, "b").unwrap() {
                    break head;
                }
            };
            prop_assert_eq!(head, FormHead { fields, filename: Some("C:\\a \"b\".txt".into()) });
            let (mut splitter, mut got) = (FileSplitter::new("b", buffer), Vec::new());
            loop {
                let (bytes, is_end) = splitter.take();
                got.extend_from_slice(&bytes);
                if is_end {
                    break;
                }
                splitter.push(chunks.next().expect("the file ends"));
            }
            prop_assert_eq!(got, file);
        }

        #[test]
        fn any_body_is_divided_or_refused(body in prop::collection::vec(any::<u8>(), 0..80), edits in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4)) {
            let _ = take_head(&mut BytesMut::from(&body[..]), "b");
            let mut whole = form(&[("key".into(), "k".into())], b"x");
            for (at, byte) in edits {
                let at = at.index(whole.len());
                whole[at] = byte;
            }
            let _ = take_head(&mut BytesMut::from(&whole[..]), "b");
        }
    }

    #[test]
    fn what_is_no_form_is_told() {
        let head = |text: &str| take_head(&mut BytesMut::from(text), "b");
        assert_eq!(head("--"), Ok(None));
        assert_eq!(head("xx"), Err(Malformed::Parts));
        assert_eq!(head("--b--"), Err(Malformed::NoFile));
        assert_eq!(head("--b\r\nContent-Type: x\r\n\r\n"), Err(Malformed::Field));
        assert_eq!(boundary("multipart/form-data; Boundary=\"a b\"").as_deref(), Some("a b"));
        assert_eq!(boundary("multipart/form-data"), None);
    }
}
