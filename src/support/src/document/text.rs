//! Prepares YAML text for parsing, and rewords the parser's errors. It tolerates what editors and copying from a web
//! page add: UTF-16, non-breaking spaces and Markdown code fences.
use serde_saphyr::granit_parser::Parser;
use std::borrow::Cow;

/// The types that a tag may also name with one `!`, although the YAML standard requires two.
const TYPES: [&str; 9] = ["binary", "bool", "float", "int", "map", "null", "seq", "str", "timestamp"];

/// Decodes a file as UTF-8, or as UTF-16 if it has a byte order mark, as PowerShell writes it.
///
/// # Errors
/// The bytes are in neither encoding.
pub fn decode(bytes: Vec<u8>) -> Result<String, String> {
    let wide = |pair: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = bytes[2..].chunks(2).map(|two| pair([two[0], *two.get(1).unwrap_or(&0)])).collect();
        String::from_utf16(&units).map_err(|_| "invalid UTF-16; save the file as UTF-8".into())
    };
    match bytes.as_slice() {
        [0xFF, 0xFE, ..] => wide(u16::from_le_bytes),
        [0xFE, 0xFF, ..] => wide(u16::from_be_bytes),
        _ => String::from_utf8(bytes).map_err(|e| {
            let good = e.utf8_error().valid_up_to();
            let line = e.as_bytes()[..good].iter().filter(|byte| **byte == b'\n').count() + 1;
            format!("line {line} is not valid UTF-8; save the file as UTF-8")
        }),
    }
}

/// Whether this is a non-breaking space. Text copied from a web page has them, and YAML does not treat them as
/// whitespace.
fn is_other_space(c: char) -> bool {
    matches!(c, '\u{a0}' | '\u{2007}' | '\u{202f}')
}

/// Replaces non-breaking spaces in indentation and after keys, and blanks the Markdown code fences around a copied
/// text. Quoted strings and line numbers are preserved.
pub(super) fn normalize_pasted_text(text: &str) -> Cow<'_, str> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let has_fence = text.trim_start().starts_with("```");
    if !has_fence && !text.contains(is_other_space) {
        return text.into();
    }
    let lines = text.split_inclusive('\n').map(|line| match line.trim() {
        fence if has_fence && fence.starts_with("```") => "\n".into(),
        _ => with_plain_spaces(line),
    });
    lines.collect::<String>().into()
}

fn with_plain_spaces(line: &str) -> String {
    let (mut quote, mut last) = (None, ' ');
    let plain = |c: char| {
        quote = match quote {
            None if c == '"' || c == '\'' => Some(c),
            Some(open) if open == c => None,
            still => still,
        };
        let is_between = quote.is_none() && (last.is_whitespace() || matches!(last, ':' | '-' | ',' | '{' | '['));
        let c = if is_other_space(c) && is_between { ' ' } else { c };
        last = c;
        c
    };
    line.chars().map(plain).collect()
}

/// Rewrites tags such as `!binary`, which Ruby writes, as `!!binary`. The YAML library would ignore them, and the value would
/// be read as another type. Errors of syntax are left to the library.
pub(super) fn with_standard_tags(text: &str) -> Cow<'_, str> {
    let names_type = |rest: &str| TYPES.iter().any(|name| rest.starts_with(name));
    if !text.split('!').skip(1).any(names_type) {
        return text.into();
    }

    let (mut rewritten, mut copied) = (String::new(), 0);
    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        let is_short = event.tag().is_some_and(|tag| tag.original_handle() == "!" && TYPES.contains(&tag.suffix()));
        if is_short && let Some(start) = span.tag_start().and_then(|marker| marker.byte_offset()) {
            rewritten.extend([&text[copied..start], "!"]);
            copied = start;
        }
    }
    (rewritten + &text[copied..]).into()
}

/// Rewords an error of the YAML library, which is known only by its text, and returns it with the line that caused it.
pub(super) fn explain(text: &str, line: u64, message: &str) -> (u64, String) {
    let has_tab = |line: &str| line[..line.len() - line.trim_start().len()].contains('\t');
    let near = text.lines().zip(1..).filter(|(_, number)| line.abs_diff(*number) <= 1);
    if let Some((_, number)) = near.into_iter().find(|(line, _)| has_tab(line)) {
        return (number, "the line is indented with a tab; YAML requires spaces".into());
    }
    if let Some(rest) = message.strip_prefix("duplicate mapping key: ") {
        let key = rest.split(", set ").next().unwrap_or(rest);
        return (line, format!("duplicate key `{key}`; remove one of them"));
    }
    (line, message.split(" at line ").next().unwrap_or(message).into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::parse;
    use proptest::prelude::*;

    fn utf16(text: &str, to: fn(u16) -> [u8; 2]) -> Vec<u8> {
        ['\u{feff}'.to_string().as_str(), text].concat().encode_utf16().flat_map(to).collect()
    }

    #[test]
    fn a_file_is_read_in_the_encoding_it_was_saved_in() {
        let text = "a: Zürich\r\nb: 東京\r\n";
        for bytes in [text.into(), utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)] {
            assert_eq!(decode(bytes).unwrap(), text);
        }
        assert!(decode(b"a: 1\nb: Z\xfcrich\n".to_vec()).unwrap_err().contains("line 2"));
    }

    #[test]
    fn what_comes_with_a_copied_text_does_not_matter() {
        let json =
            |text: &str| parse(text).map(|all| all.iter().map(crate::document::Node::to_json).collect::<Vec<_>>());
        let plain = json("a:\n  b: 1\n  c: 'x\u{a0}y'\n").unwrap();
        for copied in [
            "\u{feff}a:\n  b: 1\n  c: 'x\u{a0}y'\n",
            "a:\n\u{a0}\u{a0}b:\u{a0}1\n  c: 'x\u{a0}y'\n",
            "```yaml\na:\n  b: 1\n  c: 'x\u{a0}y'\n```\n",
        ] {
            assert_eq!(json(copied).unwrap(), plain, "{copied:?}");
        }
    }

    #[test]
    fn a_tag_sets_the_type_with_one_exclamation_mark_or_two() {
        let text = "ü: !str 007\nb: &b !binary aMOp\nc: !seq\n  - !int '3' # !str\n  - !!str 4\n  - *b\nd: 'x !str y'\n---\ne: !str\n";
        let read: Vec<_> = parse(text).unwrap().iter().map(crate::document::Node::to_json).collect();
        let first = serde_json::json!({"ü": "007", "b": "hé", "c": [3, "4", "hé"], "d": "x !str y"});
        assert_eq!(read, [first, serde_json::json!({"e": ""})]);
    }

    #[test]
    fn mistakes_are_said_for_people() {
        for (text, line, said) in [("a: 1\nb: 2\na: 3\n", 3, "duplicate key `a`"), ("a:\n\tb: 2\n", 2, "a tab")] {
            let wrong = parse(text).unwrap_err();
            assert!(wrong.line == line && wrong.message.contains(said), "{text:?}: {wrong:?}");
        }
    }

    proptest! {
        #[test]
        fn tags_only_gain_an_exclamation_mark(text in r#"(!str|!int|!|é|a|: |- |[ ,&*?#|'"\[\]{}\r\n]|---\n){0,24}"#) {
            prop_assert_eq!(with_standard_tags(&text).replace('!', ""), text.replace('!', ""));
        }

        #[test]
        fn any_bytes_are_text_or_none(bytes in any::<Vec<u8>>(), text in any::<String>()) {
            let _ = decode(bytes).map(|text| parse(&text));
            prop_assert_eq!(normalize_pasted_text(&text).lines().count(), text.strip_prefix('\u{feff}').unwrap_or(&text).lines().count());
        }
    }
}
