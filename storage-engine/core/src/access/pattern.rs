//! Strings with wildcards and policy variables. Pure.
//!
//! `*` matches any characters and `?` matches one. A variable such as `${aws:username}` is replaced by its value in the request,
//! which is never treated as a wildcard. `${*}`, `${?}` and `${$}` are escapes for these characters.
//!
//! Source: IAM User Guide, "IAM policy elements: Variables and tags".
use super::Facts;
use anyhow::{anyhow, ensure};
use std::fmt;

/// One part of a pattern: literal text, a wildcard or a policy variable.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// The wildcard `*`, which matches any number of characters.
    Any,
    /// The wildcard `?`, which matches one character.
    One,
    /// A policy variable, and the default value for requests that lack it.
    Variable(String, Option<String>),
}

/// A string in a policy that may contain wildcards and policy variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pattern(Vec<Piece>);

impl Pattern {
    /// Parses a pattern. `has_variables` enables policy variables, which require policy version 2012-10-17.
    ///
    /// # Errors
    /// A message that describes the invalid variable.
    pub fn parse(text: &str, has_variables: bool) -> anyhow::Result<Pattern> {
        let mut pieces = Vec::new();
        let mut rest = text;
        while let Some(first) = rest.chars().next() {
            if let Some(inner) = rest.strip_prefix("${").filter(|_| has_variables) {
                let (name, after) =
                    inner.split_once('}').ok_or_else(|| anyhow!("the variable in {text:?} has no closing brace"))?;
                pieces.push(parse_variable(name)?);
                rest = after;
                continue;
            }
            rest = &rest[first.len_utf8()..];
            match (first, pieces.last_mut()) {
                ('*', Some(Piece::Any)) => {}
                ('*', _) => pieces.push(Piece::Any),
                ('?', _) => pieces.push(Piece::One),
                (other, Some(Piece::Text(before))) => before.push(other),
                (other, _) => pieces.push(Piece::Text(other.into())),
            }
        }
        Ok(Pattern(pieces))
    }

    /// Creates a pattern that matches `text` literally, without wildcards or variables.
    pub fn exact(text: &str) -> Pattern {
        Pattern(vec![Piece::Text(text.into())])
    }

    /// Whether the pattern matches all of `text`. A variable that has no value in the request matches nothing.
    pub fn matches(&self, text: &str, facts: &dyn Facts) -> bool {
        if !self.0.iter().any(|piece| matches!(piece, Piece::Variable(..))) {
            return matches_pieces(&self.0, text);
        }
        self.resolve(facts).is_some_and(|pieces| matches_pieces(&pieces, text))
    }

    /// Whether the pattern matches all of `text`, ignoring case. Case is also ignored in the values of policy variables.
    pub fn matches_ignoring_case(&self, text: &str, facts: &dyn Facts) -> bool {
        // By character, because `str::to_lowercase` depends on where a word ends, and a piece may end anywhere.
        let lower = |text: &str| text.chars().flat_map(char::to_lowercase).collect::<String>();
        let lower_piece = |piece| match piece {
            Piece::Text(text) => Piece::Text(lower(&text)),
            other => other,
        };
        self.resolve(facts).is_some_and(|pieces| {
            matches_pieces(&pieces.into_iter().map(lower_piece).collect::<Vec<_>>(), &lower(text))
        })
    }

    /// Whether the pattern has neither wildcards nor variables.
    pub fn is_fixed(&self) -> bool {
        self.0.iter().all(|piece| matches!(piece, Piece::Text(_)))
    }

    /// Returns the text before the first wildcard, or `None` if a variable has no value.
    pub(super) fn fixed_start(&self, facts: &dyn Facts) -> Option<String> {
        let text = |piece: Piece| if let Piece::Text(text) = piece { Some(text) } else { None };
        Some(self.resolve(facts)?.into_iter().map_while(text).collect())
    }

    /// Returns the names of the pattern's variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|piece| if let Piece::Variable(name, _) = piece { Some(name.as_str()) } else { None })
    }

    /// Returns the first `${...}` in the pattern that is compared as plain text, not replaced as a policy variable.
    pub fn literal_variable(&self) -> Option<&str> {
        self.0.iter().find_map(|piece| {
            let Piece::Text(text) = piece else { return None };
            let rest = &text[text.find("${")?..];
            Some(&rest[..=rest.find('}')?])
        })
    }

    /// Returns the pattern's pieces with their variables replaced, or `None` if a variable has neither a value nor a default.
    fn resolve(&self, facts: &dyn Facts) -> Option<Vec<Piece>> {
        let known = |piece: &Piece| match piece {
            Piece::Variable(name, otherwise) => match facts.all(name).as_deref() {
                Some([only]) => Some(Piece::Text(only.clone())),
                _ => otherwise.clone().map(Piece::Text),
            },
            other => Some(other.clone()),
        };
        self.0.iter().map(known).collect()
    }
}

/// Writes the pattern as in a policy, but without the defaults of variables and without escapes.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|piece| match piece {
            Piece::Text(text) => f.write_str(text),
            Piece::Any => f.write_str("*"),
            Piece::One => f.write_str("?"),
            Piece::Variable(name, _) => write!(f, "${{{name}}}"),
        })
    }
}

fn parse_variable(name: &str) -> anyhow::Result<Piece> {
    if let "*" | "?" | "$" = name {
        return Ok(Piece::Text(name.into()));
    }
    let (name, otherwise) = match name.split_once(',') {
        None => (name, None),
        Some((name, text)) => {
            let text = text.trim().strip_prefix('\'').and_then(|text| text.strip_suffix('\''));
            let unquoted = || anyhow!("the default value of the variable {name:?} must be in single quotes");
            (name, Some(text.ok_or_else(unquoted)?))
        }
    };
    let name = name.trim().to_ascii_lowercase();
    ensure!(super::condition::is_variable(&name), "unsupported policy variable {name:?}");
    Ok(Piece::Variable(name, otherwise.map(str::to_owned)))
}

/// Whether the pieces of a pattern match all of `text`. After a mismatch it backtracks only to the last `*`,
/// which is enough to find every match.
fn matches_pieces(pieces: &[Piece], text: &str) -> bool {
    let (mut piece, mut at) = (0, 0);
    let mut last_any: Option<(usize, usize)> = None;
    loop {
        let rest = &text[at..];
        let taken = match pieces.get(piece) {
            None if rest.is_empty() => return true,
            None | Some(Piece::Variable(..)) => None,
            Some(Piece::Any) => {
                last_any = Some((piece + 1, at));
                Some(0)
            }
            Some(Piece::One) => rest.chars().next().map(char::len_utf8),
            Some(Piece::Text(wanted)) => rest.starts_with(wanted.as_str()).then_some(wanted.len()),
        };
        (piece, at) = match (taken, last_any) {
            (Some(taken), _) => (piece + 1, at + taken),
            (None, None) => return false,
            (None, Some((after, from))) => {
                let Some(skipped) = text[from..].chars().next() else { return false };
                last_any = Some((after, from + skipped.len_utf8()));
                (after, from + skipped.len_utf8())
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn facts() -> BTreeMap<String, Vec<String>> {
        BTreeMap::from([("aws:username".to_owned(), vec!["a*b".to_owned()])])
    }

    #[test]
    fn wildcards_and_variables_stand_for_what_they_say() {
        for (pattern, text, is_match) in [
            ("", "", true),
            ("*", "", true),
            ("?", "", false),
            ("?", "é", true),
            ("a*c?e", "abbcde", true),
            ("*ab", "aab", true),
            ("*.log", "x.log.gz", false),
            ("home/${aws:username}/*", "home/a*b/x", true),
            ("home/${aws:username}/*", "home/axb/x", false),
            ("${aws:referer, 'none'}", "none", true),
            ("${aws:referer}*", "", false),
            ("${*}${?}${$}", "*?$", true),
            ("${*}", "x", false),
        ] {
            let parsed = Pattern::parse(pattern, true).unwrap();
            assert_eq!(parsed.matches(text, &facts()), is_match, "{pattern:?} {text:?}");
        }
        assert!(Pattern::parse("${aws:username}", false).unwrap().matches("${aws:username}", &facts()));
        for wrong in ["${aws:username", "${aws:no-such}", "${aws:username, none}"] {
            assert!(Pattern::parse(wrong, true).is_err(), "{wrong}");
        }
    }

    /// Says the same by trying every way to divide the text.
    fn slowly(pattern: &[char], text: &[char]) -> bool {
        match pattern.split_first() {
            None => text.is_empty(),
            Some(('*', rest)) => (0..=text.len()).any(|from| slowly(rest, &text[from..])),
            Some((wanted, rest)) => {
                text.first().is_some_and(|c| *wanted == '?' || c == wanted) && slowly(rest, &text[1..])
            }
        }
    }

    proptest! {
        #[test]
        fn agrees_with_trying_every_way(pattern in "[ab*?é]{0,7}", text in "[abé]{0,9}") {
            let chars = |text: &str| text.chars().collect::<Vec<_>>();
            let is_match = Pattern::parse(&pattern, true).unwrap().matches(&text, &facts());
            prop_assert_eq!(is_match, slowly(&chars(&pattern), &chars(&text)));
        }
    }
}
