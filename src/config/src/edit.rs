//! Adds and removes pools in the text of a configuration file, and keeps its comments and layout.
//!
//! The edits work on lines, which does not suit all YAML. Each result is therefore parsed, and dropped unless it means exactly
//! what was intended.
use anyhow::ensure;
use isthmus_support::document::{self, Node};
use serde_json::{Value, json};
use std::fs::File;
use std::ops::Range;
use std::path::Path;
use storage_core::durable;
use storage_core::text_file;
use storage_object::pools::{PoolId, SetId};
use storage_services::config::PoolSettings;

/// Formats a pool as an item of `store.pools`.
pub fn pool_entry(pool: &PoolSettings) -> String {
    let drives: Vec<String> = pool.drives.iter().map(|drive| json!(drive.to_string_lossy()).to_string()).collect();
    let parity = pool.parity.map(|parity| format!(", parity: {parity}")).unwrap_or_default();
    format!("- {{id: {}, drives: [{}]{parity}}}", pool.id, drives.join(", "))
}

/// Returns the text with one more pool, or `None` if it cannot be edited.
pub fn with_pool(text: &str, pool: &PoolSettings) -> Option<String> {
    let mut file = Lines::of(text)?;
    let mut pools = file.pools();
    pools.push(parse(&pool_entry(pool))?.to_json().get(0)?.clone());
    if let Some(last) = file.pool_items().pop() {
        file.insert_after(last, &[pool_entry(pool)]);
    } else {
        file.rewrite_pools(&pools)?;
    }
    file.finish(&[], pools)
}

/// Returns the text with a pool commented out, or `None` if it cannot be edited.
pub fn without_pool(text: &str, id: PoolId) -> Option<String> {
    let mut file = Lines::of(text)?;
    let mut pools = file.pools();
    if id == SetId::FIRST.pool {
        let keys = ["drives", "parity"];
        keys.map(|key| file.block(key)).into_iter().flatten().for_each(|block| file.comment_out(block));
        return file.finish(&keys, pools);
    }
    let position = pools.iter().position(|pool| pool["id"] == id)?;
    pools.remove(position);
    match file.pool_items().get(position) {
        Some(item) if !pools.is_empty() => file.comment_out(item.clone()),
        _ => file.rewrite_pools(&pools)?,
    }
    file.finish(&[], pools)
}

/// Returns the text with one key of a section replaced, or deleted for a null value. `None` if it cannot be edited.
pub fn with_key(text: &str, section: &str, key: &str, value: Value) -> Option<String> {
    let mut file = Lines::of(text)?;
    let mut intended = file.root.to_json();
    let keys = intended.get_mut(section)?.as_object_mut()?;
    if keys.remove(key).unwrap_or_default() == value {
        return Some(text.to_owned());
    }
    let old = file.block_in(section, key);
    if !value.is_null() {
        let last = keys.keys().filter_map(|other| file.block_in(section, other)).max_by_key(|block| block.end);
        let new = serde_saphyr::to_string(&json!({ key: value })).ok()?;
        file.insert_after(old.clone().or(last)?, &Vec::from_iter(new.lines().map(String::from)));
        keys.insert(key.to_owned(), value);
    }
    file.lines.drain(old.unwrap_or_default());
    file.text_of(&intended)
}

/// Replaces a file that still has the text `old`, atomically and durably. Its owner and mode, and links to it, stay.
pub fn replace(path: &Path, old: &str, new: &str) -> anyhow::Result<()> {
    let path = path.canonicalize()?;
    let file = File::options().write(true).open(&path)?;
    // Of two commands that run at once, the second must not undo the edit of the first.
    ensure!(file.try_lock().is_ok() && text_file::read(&path)? == old, "another program is changing it");
    let metadata = file.metadata()?;
    ensure!(!metadata.permissions().readonly(), "it is read-only");
    Ok(durable::write_keeping_owner(&path, new, &metadata)?)
}

fn parse(text: &str) -> Option<Node> {
    document::parse(text).ok()?.pop()
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

fn has_content(line: &str) -> bool {
    !line.trim().is_empty() && !line.trim_start().starts_with('#')
}

/// A file that is being edited. `root` describes the original.
struct Lines<'a> {
    original: &'a str,
    root: Node,
    lines: Vec<String>,
}

impl Lines<'_> {
    fn of(original: &str) -> Option<Lines<'_>> {
        Some(Lines { original, root: parse(original)?, lines: original.lines().map(String::from).collect() })
    }

    fn pools(&self) -> Vec<Value> {
        self.root.to_json()["store"]["pools"].as_array().cloned().unwrap_or_default()
    }

    /// Returns the lines of a key of `store` and its value.
    fn block(&self, key: &str) -> Option<Range<usize>> {
        self.block_in("store", key)
    }

    fn block_in(&self, section: &str, key: &str) -> Option<Range<usize>> {
        self.root.get(section)?.get(key)?;
        let start = (self.root.line_of(&format!("{section}.{key}")) as usize).checked_sub(1)?;
        let depth = indent(self.lines.get(start)?);
        let continues = |line: &str| indent(line) > depth || line.trim_start().starts_with(['-', ']']);
        let following = (start + 1..self.lines.len()).filter(|at| has_content(&self.lines[*at]));
        Some(start..following.take_while(|at| continues(&self.lines[*at])).last().unwrap_or(start) + 1)
    }

    /// Returns the lines of each pool, if they are a list with dashes.
    fn pool_items(&self) -> Vec<Range<usize>> {
        let block = self.block("pools").unwrap_or_default();
        let mut starts: Vec<usize> = block.clone().filter(|at| self.lines[*at].trim_start().starts_with('-')).collect();
        let depth = starts.first().map(|first| indent(&self.lines[*first]));
        starts.retain(|at| Some(indent(&self.lines[*at])) == depth);
        starts.push(block.end);
        starts.windows(2).map(|pair| pair[0]..pair[1]).collect()
    }

    /// Replaces `store.pools` with a list with dashes.
    fn rewrite_pools(&mut self, pools: &[Value]) -> Option<()> {
        let old = self.block("pools");
        let place = old.clone().or_else(|| self.block("drives"))?;
        self.comment_out(old.unwrap_or_default());
        let pools: Vec<PoolSettings> = serde_json::from_value(pools.into()).ok()?;
        if !pools.is_empty() {
            let items = pools.iter().map(|pool| format!("  {}", pool_entry(pool)));
            self.insert_after(place, &Vec::from_iter(["pools:".to_owned()].into_iter().chain(items)));
        }
        Some(())
    }

    fn insert_after(&mut self, block: Range<usize>, new: &[String]) {
        let margin = " ".repeat(indent(&self.lines[block.start]));
        self.lines.splice(block.end..block.end, new.iter().map(|line| format!("{margin}{line}")));
    }

    fn comment_out(&mut self, block: Range<usize>) {
        for line in self.lines[block].iter_mut().filter(|line| has_content(line)) {
            line.insert_str(indent(line), "# ");
        }
    }

    /// Returns the new text if its `store` has these pools, lacks the `removed` keys, and is otherwise unchanged.
    fn finish(self, removed: &[&str], pools: Vec<Value>) -> Option<String> {
        let mut intended = self.root.to_json();
        let store = intended.get_mut("store")?.as_object_mut()?;
        store.retain(|key, _| key != "pools" && !removed.contains(&key.as_str()));
        store.extend((!pools.is_empty()).then(|| ("pools".to_owned(), pools.into())));
        self.text_of(&intended)
    }

    /// Returns the new text if it has this content.
    fn text_of(self, intended: &Value) -> Option<String> {
        // JSON has no comments to keep.
        if serde_json::from_str::<Value>(self.original).is_ok() {
            return Some(format!("{intended:#}\n"));
        }
        let newline = if self.original.contains("\r\n") { "\r\n" } else { "\n" };
        let text = self.lines.join(newline) + newline;
        (parse(&text)?.to_json() == *intended).then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(id: PoolId) -> PoolSettings {
        PoolSettings { id, drives: vec!["new, \"odd\": path".into()], parity: Some(0) }
    }

    #[test]
    fn pools_come_and_go_in_every_style_and_comments_stay() {
        for original in [
            "# kept\nstore:\n  drives: [a, b]   # kept\n  parity: 1\njournal: j",
            "store:\r\n    drives:\r\n    - a # kept\r\n# kept\r\n    - b\r\n    pools: [] # kept\r\n",
            "store:\n  pools:\n  - id: 2 # kept\n    drives:\n    - c\n  # kept\n  drives: [\n    a,\n  ]\n",
            "store:\n  drives: [a]\n  pools: [{id: 2, drives: [c]}] # kept\n",
            r#"{"store": {"drives": ["a"]}}"#,
        ] {
            let added = with_pool(original, &pool(3)).expect(original);
            assert!(without_pool(&added, 3).is_some(), "{added}");
            let mut text = with_pool(&added, &pool(4)).expect(&added);
            for id in [1, 3] {
                text = without_pool(&text, id).expect(&text);
            }
            let text = with_pool(&text, &pool(5)).expect(&text);
            assert_eq!(text.matches("# kept").count(), original.matches("# kept").count(), "{text}");
        }
    }

    #[test]
    fn an_edit_that_would_change_other_keys_is_dropped() {
        let text = "store: {drives: [a], pools: [{id: 2, drives: [b]}], region: x}\njournal: j\n";
        assert_eq!([with_pool(text, &pool(3)), without_pool(text, 1), without_pool(text, 2)], [None, None, None]);
    }
}
