//! A strict parser for S3's XML responses. It keeps the order of elements and the whitespace in their text.
mod edit;

use crate::s3::Error;
use quick_xml::events::{BytesStart, Event};

/// The maximum nesting depth of a document. No S3 response nests deeper.
const DEPTH_MAX: usize = 16;
/// Bounds the memory of a document. A page of 1,000 versions has about 20,000 elements.
const ELEMENTS_MAX: usize = 250_000;

/// An XML element without its attributes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Element {
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
}

impl Element {
    /// Parses a complete document whose root element has one of the names in `roots`.
    pub fn parse(bytes: &[u8], roots: &[&str]) -> Result<Element, Error> {
        let root = read(bytes).filter(|root| roots.contains(&root.name.as_str()));
        root.ok_or_else(|| Error::Unreadable(format!("expected a complete XML document of the type {}", roots[0])))
    }

    /// Parses a complete document with any root element. An empty body gives an empty element.
    pub fn parse_any(bytes: &[u8]) -> Result<Element, Error> {
        let root = if bytes.trim_ascii().is_empty() { Some(Element::default()) } else { read(bytes) };
        root.ok_or_else(|| Error::Unreadable("expected a complete XML document".into()))
    }

    /// Returns the trimmed text of the elements with this name, at any depth.
    pub fn texts(&self, name: &str) -> Vec<String> {
        if self.name == name {
            return vec![self.text.trim().into()];
        }
        self.children.iter().flat_map(|child| child.texts(name)).collect()
    }

    /// Returns the first child with this name.
    pub fn child(&self, name: &str) -> Option<&Element> {
        self.children.iter().find(|child| child.name == name)
    }

    /// Returns the text of the first child with this name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.child(name).map(|child| child.text.as_str())
    }

    /// Converts the text of a required child.
    pub fn need<T>(&self, name: &str, convert: impl FnOnce(&str) -> Option<T>) -> Result<T, Error> {
        self.get(name).and_then(convert).ok_or_else(|| Error::Unreadable(format!("{} has no valid {name}", self.name)))
    }
}

fn read(bytes: &[u8]) -> Option<Element> {
    let named = |tag: &BytesStart<'_>| Element { name: tag.local_name().into_inner().into(), ..Element::default() };
    let mut reader = quick_xml::Reader::from_str(str::from_utf8(bytes).ok()?);
    reader.config_mut().expand_empty_elements = true;
    let mut parents = Vec::new();
    let mut current = Element::default();
    let mut count = 0;
    while parents.len() <= DEPTH_MAX && count <= ELEMENTS_MAX {
        match reader.read_event().ok()? {
            Event::Start(tag) => parents.push(std::mem::replace(&mut current, named(&tag))),
            Event::End(_) => {
                let child = std::mem::replace(&mut current, parents.pop()?);
                current.children.push(child);
                count += 1;
            }
            Event::Text(text) => current.text.push_str(&text),
            Event::CData(text) => current.text.push_str(&text),
            Event::GeneralRef(name) => match name.resolve_char_ref().ok()? {
                Some(character) => current.text.push(character),
                None => current.text.push_str(quick_xml::escape::resolve_xml_entity(&name)?),
            },
            Event::Eof => return current.children.pop().filter(|_| parents.is_empty() && current.children.is_empty()),
            _ => {}
        }
    }
    None
}
