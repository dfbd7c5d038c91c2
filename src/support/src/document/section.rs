//! Splits YAML text at its `---` lines, so that one document of a large file can be parsed without the others.
use super::{Malformed, Node, Value, parse};

/// A part of a text that can be parsed by itself. It usually holds one document.
#[derive(Clone, Copy, Debug)]
pub struct Section<'a> {
    pub text: &'a str,
    /// The number of lines that precede the section.
    pub lines_before: u64,
}

/// Splits a text into sections, whose concatenation is the text. YAML forbids a `---` line inside any value.
pub fn split(text: &str) -> Vec<Section<'_>> {
    let mut sections = Vec::new();
    let (mut start, mut end, mut lines_before) = (0, 0, 0);
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        // A directive belongs to the document after it.
        if line.starts_with('%') {
            return vec![Section { text, lines_before: 0 }];
        }
        let is_marker = line.strip_prefix("---").is_some_and(|rest| rest.starts_with([' ', '\t', '\r', '\n']));
        if is_marker && end > start {
            sections.push(Section { text: &text[start..end], lines_before });
            (start, lines_before) = (end, number - 1);
        }
        end += line.len();
    }
    sections.push(Section { text: &text[start..], lines_before });
    sections
}

impl Section<'_> {
    /// Parses the section. Line numbers refer to the whole text.
    pub fn parse(&self) -> Result<Vec<Node>, Malformed> {
        let mut nodes =
            parse(self.text).map_err(|error| Malformed { line: error.line + self.lines_before, ..error })?;
        nodes.iter_mut().for_each(|node| shift(node, self.lines_before));
        Ok(nodes)
    }
}

fn shift(node: &mut Node, lines: u64) {
    node.line += lines;
    match &mut node.value {
        Value::List(items) => items.iter_mut().for_each(|item| shift(item, lines)),
        Value::Map(entries) => {
            for (key, value) in entries {
                key.line += lines;
                shift(value, lines);
            }
        }
        _ => {}
    }
}
