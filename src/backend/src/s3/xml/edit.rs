//! Edits and writes the XML of bucket configurations. A tree keeps unknown elements, unlike a typed parser, so that a
//! vendor's extension is noticed instead of dropped. Pure.
use super::Element;
use quick_xml::escape::escape;
use std::fmt;

impl Element {
    pub(crate) fn new(name: &str, text: &str) -> Element {
        Element { name: name.into(), text: text.into(), children: Vec::new() }
    }

    /// Returns the children with this name.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// Returns the first element at a path such as `Rule/DefaultRetention`.
    pub(crate) fn find(&self, path: &str) -> Option<&Element> {
        path.split('/').try_fold(self, Element::child)
    }

    /// Returns the text at a path, which is empty if there is no such element.
    pub(crate) fn text(&self, path: &str) -> &str {
        self.find(path).map_or("", |element| &element.text)
    }

    /// Returns the time at a path in Unix milliseconds, or 0 if there is none.
    pub(crate) fn millis(&self, path: &str) -> u64 {
        self.text(path).parse::<jiff::Timestamp>().map_or(0, |time| time.as_millisecond().try_into().unwrap_or(0))
    }

    pub(crate) fn child_mut(&mut self, name: &str) -> Option<&mut Element> {
        self.children.iter_mut().find(|child| child.name == name)
    }

    /// Removes the first child with this name.
    pub(crate) fn take(&mut self, name: &str) -> Option<Element> {
        let index = self.children.iter().position(|child| child.name == name)?;
        Some(self.children.remove(index))
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = if self.children.is_empty() { self.text.as_str() } else { "" };
        write!(f, "<{}>{}", self.name, escape(text))?;
        self.children.iter().try_for_each(|child| write!(f, "{child}"))?;
        write!(f, "</{}>", self.name)
    }
}
