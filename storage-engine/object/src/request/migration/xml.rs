//! Reads and replaces single elements in the old store's XML responses, and leaves the rest as it is. Pure.
//!
//! A `<` in text is always escaped, so searching for a tag finds only real elements.
use s3s::xml::Deserializer;

/// Returns the unparsed content of each element with this name.
pub fn elements<'a>(document: &'a str, name: &str) -> Vec<&'a str> {
    let close = format!("</{name}>");
    let open = format!("<{name}>");
    document.split(open.as_str()).skip(1).filter_map(|rest| Some(rest.split_once(close.as_str())?.0)).collect()
}

/// Returns the text of the first element with this name.
pub fn text(document: &str, name: &str) -> Option<String> {
    let element = format!("<a>{}</a>", elements(document, name).first()?);
    Deserializer::new(element.as_bytes()).named_element("a", |content| content.content::<String>()).ok()
}

/// Replaces the unparsed content of each element with this name. `None` removes the element.
pub fn replace(document: &str, name: &str, change: &dyn Fn(&str) -> Option<String>) -> String {
    let open = format!("<{name}>");
    let close = format!("</{name}>");
    let mut changed = String::with_capacity(document.len());
    let mut rest = document;
    while let Some((before, inside)) = rest.split_once(open.as_str()) {
        let Some((content, after)) = inside.split_once(close.as_str()) else { break };
        changed.push_str(before);
        if let Some(content) = change(content) {
            changed.extend([open.as_str(), content.as_str(), close.as_str()]);
        }
        rest = after;
    }
    changed + rest
}

/// Returns the name of the root element, or an empty string if the text does not begin like XML.
pub fn root(document: &str) -> &str {
    let rest = document.trim_start();
    let rest = if rest.starts_with("<?") { rest.split_once("?>").map_or("", |(_, rest)| rest) } else { rest };
    let name = rest.trim_start().strip_prefix('<').unwrap_or_default();
    name.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE: &str = "<?xml version=\"1.0\"?>\n <Error a=\"b\"><Key> a&amp;&#34;&lt;Key> </Key><Key></Key></Error>";

    #[test]
    fn text_is_unescaped_and_keeps_its_spaces() {
        assert_eq!((root(SAMPLE), text(SAMPLE, "Key").as_deref()), ("Error", Some(" a&\"<Key> ")));
    }

    #[test]
    fn fuzz_responses_of_the_old_store() {
        storage_test_support::fuzz("forwarded-xml", &[SAMPLE], |bytes| {
            let document = String::from_utf8_lossy(bytes);
            assert_eq!(replace(&document, "Key", &|content| Some(content.to_owned())), document);
            Some([root(&document).is_empty(), text(&document, "Key").is_some()])
        });
    }
}
