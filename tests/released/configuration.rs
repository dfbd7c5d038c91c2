//! Discovers each role's configuration keys from the errors of `isthmus check`, which list the allowed values.
use super::{Facts, REQUIRED, isthmus};
use serde_json::{Value as Json, json};
use std::fs;
use tempfile::TempDir;

/// Neither a key nor a value of any key.
const NOTHING: &str = "nothing-is-called-so";
/// The types of values, as `isthmus check` names them. It says nothing about a value that may be `true`.
const KINDS: [&str; 5] = ["a list", "a map", "a number", "a whole number", "text"];

/// A configuration file of one role, which is written and checked once for each question.
struct File {
    role: &'static str,
    dir: TempDir,
}

impl File {
    /// What `isthmus check` says about the value at `path` if the file is `whole`; `None`: nothing.
    fn problem_at(&self, whole: &Json, path: &str) -> Option<String> {
        self.problems(whole).into_iter().find_map(|(at, said)| (at == path).then_some(said))
    }

    fn problems(&self, whole: &Json) -> Vec<(String, String)> {
        // JSON is YAML.
        fs::write(self.dir.path().join("file.yaml"), whole.to_string()).expect("write the file");
        let args = ["check", "--config", "file.yaml", "--role", self.role, "--without-files", "-o", "json"];
        let report: Json = serde_json::from_str(&isthmus(self.dir.path(), &args)).expect("a report");
        let problems = report["problems"].as_array().expect("a list").iter();
        let text = |json: &Json| json.as_str().unwrap_or_default().to_owned();
        problems.map(|problem| (text(&problem["field"]), text(&problem["message"]))).collect()
    }

    /// Adds the value at `path` and everything inside it. `wrap` makes a whole file that has a given value at `path`.
    fn add_value(&self, path: &str, called: &str, required: &str, wrap: &dyn Fn(Json) -> Json, facts: &mut Facts) {
        let Some(said) = self.problem_at(&wrap(json!(true)), path) else {
            _ = facts.insert(format!("{called}: true or false{required}"));
            return;
        };
        let kinds: Vec<_> = KINDS.into_iter().filter(|kind| said.contains(kind)).collect();
        assert!(!kinds.is_empty(), "{path}: `isthmus check` names other types: {said}");
        facts.extend(kinds.iter().map(|kind| format!("{called}: {kind}{required}")));
        if kinds.contains(&"text") {
            let said = self.problem_at(&wrap(json!(NOTHING)), path).unwrap_or_default();
            let words = said.split_once("must be one of ").map(|(_, words)| words.split(", ")).into_iter().flatten();
            facts.extend(words.map(|word| format!("{called}: takes {word}")));
        }
        if kinds.contains(&"a list") {
            self.add_value(&format!("{path}[0]"), &format!("{called}[]"), "", &|item| wrap(json!([item])), facts);
        }
        if kinds.contains(&"a map") {
            self.add_map(&format!("{path}."), &format!("{called}."), wrap, facts);
        }
    }

    /// Adds everything in the map whose keys begin with `path`.
    fn add_map(&self, path: &str, called: &str, wrap: &dyn Fn(Json) -> Json, facts: &mut Facts) {
        let said = self.problems(&wrap(json!({ NOTHING: true })));
        let of = |name: &str| said.iter().find(|(at, _)| *at == format!("{path}{name}")).map(|(_, said)| said.as_str());
        if of(NOTHING).is_none() {
            // A document in another language.
            facts.insert(format!("{called}*: any key"));
            return;
        }
        let known = of(NOTHING).and_then(|said| said.split_once("valid fields: "));
        let (_, known) =
            known.unwrap_or_else(|| panic!("{path}: `isthmus check` does not say what is known: {said:?}"));
        for name in known.split(", ") {
            let required = if of(name) == Some("is missing") { REQUIRED } else { "" };
            let wrap_key = |value: Json| wrap(json!({ name: value, NOTHING: true }));
            self.add_value(&format!("{path}{name}"), &format!("{called}{name}"), required, &wrap_key, facts);
        }
    }
}

/// Adds every key of every role.
pub fn add_keys(facts: &mut Facts) {
    for role in ["replicator", "site", "store"] {
        let file = File { role, dir: tempfile::tempdir().expect("make a directory") };
        facts.insert(format!("config {role}"));
        file.add_map("", &format!("config {role} "), &|whole| whole, facts);
    }
}
