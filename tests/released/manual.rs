//! Checks the manual against the product: the generated reference is current, the worked examples run, every
//! YAML example is valid, and every link resolves.
mod cli;
mod disasters;
mod endpoint;
mod examples;
mod getting_started;
mod guides;
mod links;
mod reader;
mod reference;
mod s3;
mod schema;
mod spellings;
mod transcript;

use std::fs;
use std::path::Path;

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Reads a file, given by its path from the root of the repository.
fn read(path: &str) -> String {
    fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// The paths of README.md, of the examples, and of every page below docs/.
fn pages() -> Vec<String> {
    let mut pages = vec!["README.md".to_owned(), "manifests/examples/README.md".to_owned()];
    let mut directories = vec!["docs".to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(root().join(&directory)).expect("list a directory") {
            let path = format!("{directory}/{}", entry.expect("read an entry").file_name().display());
            if root().join(&path).is_dir() {
                directories.push(path);
            } else if path.ends_with(".md") {
                pages.push(path);
            }
        }
    }
    pages.sort();
    pages
}

/// A fenced code block.
struct Block {
    language: String,
    /// The line number of the opening fence.
    line: usize,
    text: String,
}

/// Splits a page into the lines outside code blocks, and the code blocks.
fn split(page: &str) -> (Vec<&str>, Vec<Block>) {
    let mut prose = Vec::new();
    let mut blocks = Vec::new();
    let mut open: Option<(&str, Block)> = None;
    for (line, number) in page.lines().zip(1..) {
        let fence = line.trim_start().strip_prefix("```");
        match (&mut open, fence) {
            (None, None) => prose.push(line),
            (None, Some(language)) => {
                let indent = &line[..line.len() - line.trim_start().len()];
                open = Some((indent, Block { language: language.into(), line: number, text: String::new() }));
            }
            (Some((indent, block)), None) => {
                block.text += line.strip_prefix(*indent).unwrap_or(line);
                block.text.push('\n');
            }
            (Some(_), Some(_)) => blocks.extend(open.take().map(|(_, block)| block)),
        }
    }
    assert!(open.is_none(), "a code block is not closed");
    (prose, blocks)
}

/// Escapes plain text for Markdown, outside its code spans.
fn escape(text: &str) -> String {
    let escape_part = |(index, part): (usize, &str)| {
        if index % 2 == 0 { part.replace('<', "&lt;").replace('*', "\\*") } else { part.to_owned() }
    };
    text.split('`').enumerate().map(escape_part).collect::<Vec<_>>().join("`")
}

/// Formats a Markdown table, after an empty line. A table without rows is omitted.
fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    let mut text = format!("\n| {} |\n|{}\n", head.join(" | "), "---|".repeat(N));
    for row in rows {
        let cell = |cell: &String| escape(&cell.split_whitespace().collect::<Vec<_>>().join(" ")).replace('|', "\\|");
        text += &format!("| {} |\n", row.each_ref().map(cell).join(" | "));
    }
    text
}

/// Formats each name as code, separated by commas.
fn code_list<T: AsRef<str>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| format!("`{}`", name.as_ref())).collect::<Vec<_>>().join(", ")
}

/// The anchor that GitHub gives to a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.collect::<String>().to_lowercase().replace(' ', "-")
}
