//! Reads one file of a rules directory. Only the documents whose text has changed are parsed and validated.
use super::read_text;
use crate::Problem;
use crate::active::Active;
use crate::cause::ProblemCause;
use crate::judge::{Finding, Input};
use crate::paths::shown;
use crate::requested::Requested;
use crate::validate::NAMESPACE;
use isthmus_support::document::{Malformed, Node, section};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

/// The files of a directory by path. A `PathBuf` would be compared by its components, which is much slower.
pub(super) type Files = BTreeMap<OsString, File>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct File {
    pub documents: Vec<Arc<Active>>,
    pub problems: Vec<Problem>,
    /// The write guarantees that the file's invalid rules ask for.
    pub requested: Vec<Requested>,
}

/// Reads files, given what the directory held before.
pub(super) struct Reader<'a> {
    before: &'a Files,
    /// The resources in `before` by kind and name.
    by_name: OnceCell<BTreeMap<(&'a str, &'a str), &'a Active>>,
}

impl<'a> Reader<'a> {
    pub fn after(before: &'a Files) -> Self {
        Reader { before, by_name: OnceCell::new() }
    }

    /// Returns the resources of a file, or its last valid ones if it cannot be read or parsed.
    pub fn read(&self, path: &Path, is_unchanged: bool) -> File {
        let last = self.before.get(path.as_os_str());
        if let Some(same) = last.filter(|last| is_unchanged && last.problems.is_empty()) {
            return same.clone();
        }
        let kept = last.map(|last| last.documents.as_slice()).unwrap_or_default();
        let text = read_text(path);
        let (line, cause, message) = match text.as_ref().map(|text| self.parse(path, text, kept)) {
            Ok(Ok(file)) => return file,
            Ok(Err(malformed)) => (malformed.line, ProblemCause::NotYaml, malformed.message),
            Err(error) => (1, ProblemCause::FileUnreadable, format!("cannot be read: {error}")),
        };
        let stays = if kept.is_empty() { "" } else { "; the file's last valid resources stay active" };
        let (document, message) = (shown(path), format!("{message}{stays}"));
        File {
            documents: kept.to_vec(),
            requested: match &text {
                Ok(text) => Requested::of_malformed(&path.file_name().unwrap_or_default().to_string_lossy(), text),
                Err(_) => last.map(|last| last.requested.clone()).unwrap_or_default(),
            },
            problems: vec![Problem { document, place: place(path, line), cause, message }],
        }
    }

    fn parse(&self, path: &Path, text: &str, last: &[Arc<Active>]) -> Result<File, Malformed> {
        let inputs = last.iter().filter_map(|document| Some((document.input.as_ref()?, document)));
        let known: BTreeMap<&str, (u64, &Arc<Active>)> =
            inputs.map(|(input, document)| (input.digest.as_str(), (input.line, document))).collect();
        let mut file = File::default();
        for section in section::split(text) {
            let digest = Input::digest_of(section.text);
            if let Some(&(line, document)) = known.get(digest.as_str()) {
                let mut document = Arc::clone(document);
                Active::set_place(&mut document, place(path, section.lines_before + line));
                file.documents.push(document);
                continue;
            }
            let nodes = section.parse()?;
            for node in &nodes {
                let input = Input { digest: digest.clone(), line: node.line - section.lines_before };
                self.add(&mut file, path, node, (nodes.len() == 1).then_some(input));
            }
        }
        Ok(file)
    }

    /// Validates a document by itself, and adds it to `file`, or else its problems and its last valid version.
    fn add(&self, file: &mut File, path: &Path, node: &Node, input: Option<Input>) {
        let kind = node.text("kind").unwrap_or_default();
        let meta = |field: &str| node.get("metadata").and_then(|metadata| metadata.text(field));
        let by_name: &BTreeMap<(&str, &str), &Active> = self.by_name();
        let active = meta("name").and_then(|name| by_name.get(&(kind, name)).copied());
        let findings = match Active::judge(path, node, place(path, node.line), active, None, input) {
            Ok(document) => return file.documents.push(Arc::new(document)),
            Err(findings) => findings,
        };
        file.requested.extend(Requested::of_invalid(node));
        file.documents.extend(active.and_then(|last| last.moved_to(path)).map(Arc::new));
        let document = match (kind, meta("name")) {
            ("", _) | (_, None) => shown(path),
            (kind, Some(name)) => format!("{kind}/{}/{name}", meta("namespace").unwrap_or(NAMESPACE)),
        };
        for Finding { line, field, cause, message } in findings {
            let place = format!("{} {field}", place(path, line)).trim_end().to_string();
            file.problems.push(Problem { document: document.clone(), place, cause, message });
        }
    }

    fn by_name(&self) -> &BTreeMap<(&'a str, &'a str), &'a Active> {
        let before = self.before;
        self.by_name.get_or_init(|| {
            let mut by_name = BTreeMap::new();
            for document in before.values().flat_map(|file| &file.documents) {
                by_name.entry(document.id()).or_insert(&**document);
            }
            by_name
        })
    }
}

fn place(path: &Path, line: u64) -> String {
    format!("{}:{line}", shown(path))
}
