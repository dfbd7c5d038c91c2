//! Explains mistakes in the syntax of YAML, and finds one that the parser would accept.
use serde_saphyr::granit_parser::{Event, Parser, ScalarStyle};

/// Text that is copied from a web page has these, and YAML does not treat them as white space.
const NON_BREAKING_SPACES: [char; 3] = ['\u{a0}', '\u{2007}', '\u{202f}'];
pub(super) const HAS_NON_BREAKING_SPACE: &str =
    "the line has a non-breaking space; replace it with a plain space, or quote the value that contains it";

/// Returns the first line with a non-breaking space in its indentation or after punctuation. That would silently become part
/// of a key or value, and a prefix would then match no object.
pub(super) fn line_of_misplaced_space(text: &str) -> Option<u64> {
    if !text.contains(NON_BREAKING_SPACES) {
        return None;
    }

    for (event, span) in Parser::new_from_str(text).map_while(Result::ok) {
        if let Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } = event
            && has_misplaced_space(&value)
        {
            // A value may continue on further lines.
            let first = span.start.line() as u64;
            let found = text.lines().zip(1..).find(|(line, at)| *at >= first && line.contains(NON_BREAKING_SPACES));
            return Some(found.map_or(first, |(_, at)| at));
        }
    }
    None
}

/// Whether a text has a non-breaking space where YAML gives a plain one a meaning.
fn has_misplaced_space(text: &str) -> bool {
    let expects_space = |before: &str| matches!(before.trim_start(), "" | "-") || before.ends_with([' ', ':']);
    text.match_indices(NON_BREAKING_SPACES).any(|(at, _)| expects_space(&text[..at]))
}

/// Rewords an error of the YAML library, which is known only by its text, and returns it with the line that caused it.
pub(super) fn explain(text: &str, line: u64, message: &str) -> (u64, String) {
    for (near, number) in text.lines().zip(1..).filter(|(_, number)| line.abs_diff(*number) <= 1) {
        let indentation = &near[..near.len() - near.trim_start().len()];
        if indentation.contains('\t') {
            return (number, "the line is indented with a tab; YAML requires spaces".into());
        }
        if has_misplaced_space(near) {
            return (number, HAS_NON_BREAKING_SPACE.into());
        }
    }

    if let Some(rest) = message.strip_prefix("duplicate mapping key: ") {
        let key = rest.split(", set ").next().unwrap_or(rest);
        return (line, format!("duplicate key `{key}`; remove one of them"));
    }
    (line, message.split(" at line ").next().unwrap_or(message).into())
}

#[cfg(test)]
mod tests {
    use crate::document::parse;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn mistakes_are_refused_with_their_line() {
        for (text, line, said) in [
            ("a: 1\nb: 2\na: 3\n", 3, "duplicate key `a`"),
            ("a:\n\tb: 2\n", 2, "a tab"),
            ("```yaml\na: 1\n```\n", 1, "`"),
            ("a: 1\nb: !binary aMOp\n", 2, "unsupported tag `!binary`"),
            ("a: !str 007\n", 1, "unsupported tag `!str`"),
            ("a:\n\u{a0}\u{a0}b: 1\n", 2, "non-breaking space"),
            ("a: 1\nb:\u{a0}2\nc: 3\n", 2, "non-breaking space"),
            ("a: 1\nprefix: \u{a0}logs/\n", 2, "non-breaking space"),
            ("a: [x,\u{a0}y]\n", 1, "non-breaking space"),
            ("a:\n  -\u{a0}x\n", 2, "non-breaking space"),
            ("a: x \u{a0}# comment\n", 1, "non-breaking space"),
            ("a: x\n  \u{a0}\n", 2, "non-breaking space"),
        ] {
            let wrong = parse(text).unwrap_err();
            assert!(wrong.line == line && wrong.message.contains(said), "{text:?}: {wrong:?}");
        }
    }

    #[test]
    fn standard_tags_and_intended_spaces_keep_their_meaning() {
        let text = "a: !!str 007\nb: !!binary aMOp\nc: '\u{a0}x'\nd: 10\u{a0}km # \u{a0}\n";
        assert_eq!(
            parse(text).unwrap()[0].to_json(),
            json!({"a": "007", "b": "hé", "c": "\u{a0}x", "d": "10\u{a0}km"})
        );
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "(\u{a0}|!str|é|a|: |- |[ ,&*?#|'\"`\\[\\]{}\r\n\t]|---\n){0,24}") {
            let _ = parse(&text);
        }
    }
}
