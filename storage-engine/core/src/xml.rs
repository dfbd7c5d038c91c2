//! Guards against what the XML parser of `s3s` skips without an error. Pure.
//!
//! It skips CDATA sections, attributes, and text where it expects elements. Each can empty the filter of a lifecycle rule, which
//! then applies to the whole bucket. It also skips whatever follows the first digits of a number, so `1y` becomes one day.
use quick_xml::Reader;
use quick_xml::escape::partial_escape;
use quick_xml::events::{BytesStart, Event};
use std::borrow::Cow;

const CDATA: (&str, &str) = ("<![CDATA[", "]]>");
/// The markup within which a CDATA section does not begin: comments and processing instructions.
const OPAQUE: [(&str, &str); 2] = [("<!--", "-->"), ("<?", "?>")];
/// The elements whose text the parser would skip, each with the child in which their text most likely belongs.
const WITHOUT_TEXT: [(&str, &str); 9] = [
    ("AbortIncompleteMultipartUpload", "DaysAfterInitiation"),
    ("And", "Prefix"),
    ("Expiration", "Days"),
    ("Filter", "Prefix"),
    ("NoncurrentVersionExpiration", "NoncurrentDays"),
    ("NoncurrentVersionTransition", "NoncurrentDays"),
    ("Object", "VersionId"),
    ("Rule", "Prefix within Filter, or ID"),
    ("Tag", "Key, followed by Value"),
];
/// The elements of settings that contain a number.
#[rustfmt::skip]
const NUMBERS: [&str; 11] = [
    "Days", "DaysAfterInitiation", "MaxAgeSeconds", "Minutes", "NewerNoncurrentVersions", "NoncurrentDays",
    "ObjectSizeGreaterThan", "ObjectSizeLessThan", "Priority", "Size", "Years",
];
/// How much of a value an error repeats.
const QUOTED_CHARS_MAX: usize = 40;

/// Replaces each CDATA section with escaped text. Errors of syntax are left to the parser.
pub fn without_cdata(xml: &str) -> Cow<'_, str> {
    if !xml.contains(CDATA.0) {
        return xml.into();
    }

    let mut rewritten = String::with_capacity(xml.len());
    let mut rest = xml;
    while let Some(start) = rest.find('<') {
        rewritten.push_str(&rest[..start]);
        rest = &rest[start..];
        let Some((open, close)) = OPAQUE.into_iter().chain([CDATA]).find(|(open, _)| rest.starts_with(open)) else {
            rewritten.push('<');
            rest = &rest[1..];
            continue;
        };

        let Some((content, after)) = rest[open.len()..].split_once(close) else { break };
        if open == CDATA.0 {
            rewritten.push_str(&partial_escape(content));
        } else {
            rewritten.extend([open, content, close]);
        }
        rest = after;
    }
    (rewritten + rest).into()
}

/// Checks that the parser would not skip text or an attribute that limits a setting. Errors of syntax are left to the parser.
///
/// # Errors
/// A message that names the element.
pub fn check_text(xml: &[u8]) -> Result<(), String> {
    let mut reader = Reader::from_reader(xml);
    let mut open: Vec<Content> = Vec::new();
    // The text since the last tag. Comments and references split it into several events.
    let mut text = String::new();
    loop {
        let Ok(event) = reader.read_event() else { return Ok(()) };
        let is_tag = matches!(event, Event::Start(_) | Event::Empty(_) | Event::End(_));
        if is_tag {
            open.last().map_or(Ok(()), |content| content.check(&text))?;
            text.clear();
        }

        // Clients differ in the attributes of the root element, which limit nothing.
        if let Event::Start(start) | Event::Empty(start) = &event
            && !open.is_empty()
        {
            check_attributes(start)?;
        }

        match event {
            Event::Start(start) => open.push(Content::of(start.name().into_inner())),
            Event::End(_) => _ = open.pop(),
            Event::Text(part) => text.push_str(&part),
            Event::CData(part) => text.push_str(&part),
            // No named entity is a digit or white space.
            Event::GeneralRef(reference) => text.push(reference.resolve_char_ref().ok().flatten().unwrap_or('&')),
            Event::Eof => return Ok(()),
            _ => {}
        }
    }
}

/// Checks that an element has no attribute of its own. Only a grantee has one in S3.
fn check_attributes(start: &BytesStart<'_>) -> Result<(), String> {
    let element = start.name().into_inner();
    let is_about_namespaces = |name: &str| name == "xmlns" || name.contains(':');
    let mut attributes = start.attributes();
    let mut names = attributes.with_checks(false).map(|attribute| attribute.map(|parsed| parsed.key.into_inner()));
    if element == "Grantee" || names.all(|name| name.is_ok_and(is_about_namespaces)) {
        return Ok(());
    }

    let element: String = element.escape_debug().take(QUOTED_CHARS_MAX).collect();
    Err(format!(
        "The element {element} cannot have attributes. Write each value between tags, as in <Prefix>tmp/</Prefix>."
    ))
}

/// What an element may contain.
enum Content {
    Elements { name: &'static str, likely_child: &'static str },
    Number { name: &'static str },
    Anything,
}

impl Content {
    fn of(element: &str) -> Self {
        if let Some((name, likely_child)) = WITHOUT_TEXT.into_iter().find(|(name, _)| *name == element) {
            return Self::Elements { name, likely_child };
        }
        NUMBERS.into_iter().find(|name| *name == element).map_or(Self::Anything, |name| Self::Number { name })
    }

    fn check(&self, text: &str) -> Result<(), String> {
        match self {
            Self::Elements { name, likely_child } if !text.trim().is_empty() => {
                Err(format!("The element {name} cannot contain text. Put it in an element such as {likely_child}."))
            }
            // The parser accepts white space only after a number.
            Self::Number { name } if text.trim_end().parse::<i64>().is_err() => {
                let quoted: String = text.chars().take(QUOTED_CHARS_MAX).collect();
                Err(format!("The element {name} must be a whole number without a unit or spaces, but is {quoted:?}."))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use s3s::xml::Deserializer;

    const SAMPLE: &str = "<?p <![CDATA[?><a><!-- <![CDATA[ -->x<![CDATA[<!--&]]]><![CDATA[]]>y</a>";

    fn text_of(xml: &[u8]) -> Option<String> {
        Deserializer::new(xml).named_element("a", |element| element.content()).ok()
    }

    #[test]
    fn a_section_begins_only_outside_other_markup() {
        assert_eq!(text_of(without_cdata(SAMPLE).as_bytes()).unwrap(), "x<!--&]y");
    }

    #[test]
    fn a_section_without_an_end_is_left_to_the_parser() {
        assert_eq!(text_of(without_cdata("<a>x<![CDATA[y</a>").as_bytes()), None);
    }

    #[test]
    fn a_filter_may_contain_elements_and_white_space() {
        assert_eq!(check_text(b"<Filter>&#13;\n <And><Prefix>a&amp;</Prefix> </And><!-- b --></Filter>"), Ok(()));
        for content in
            ["a", "&amp;", "<![CDATA[a]]>", "<Prefix/>a", "a<Prefix/>", "<Tag>a</Tag>", "<And><Tag></Tag>a</And>"]
        {
            assert!(check_text(format!("<Filter>{content}</Filter>").as_bytes()).is_err(), "{content}");
        }
    }

    #[test]
    fn only_attributes_that_limit_nothing_are_accepted() {
        let check = |content: &str| check_text(format!(r#"<Root version="1">{content}</Root>"#).as_bytes());
        for content in [r#"<Filter xmlns=""><Prefix xml:space="preserve"/></Filter>"#, r#"<Grantee type="Group"/>"#] {
            assert_eq!(check(content), Ok(()), "{content}");
        }
        for content in
            [r#"<Filter Prefix="a"/>"#, "<Filter a/>", r#"<Prefix value="a"></Prefix>"#, r#"<Object VersionId="1"/>"#]
        {
            assert!(check(content).is_err_and(|why| why.contains("cannot have attributes")), "{content}");
        }
    }

    #[test]
    fn a_number_is_whole_or_refused() {
        let check = |days: &str| check_text(format!("<Days>{days}</Days>").as_bytes());
        for days in ["30", "-1", "30\n", "3<!-- c -->0", "&#51;0", "<![CDATA[30]]>"] {
            assert_eq!(check(days), Ok(()), "{days}");
        }
        for days in ["1y", "3,650", "1.5", "1e3", "3 650", "6 months", "1<!-- c -->y", "1&amp;", " 7"] {
            assert!(check(days).is_err_and(|why| why.contains("Days must be a whole number")), "{days}");
        }
    }

    #[test]
    fn fuzz_xml_guards() {
        storage_test_support::fuzz(
            "xml-guards",
            &[SAMPLE, "<Filter><And>&#32;a</And></Filter>", "<Days>1&#48;</Days>", "<a><b xmlns='' c='d'/></a>"],
            |bytes| {
                let xml = String::from_utf8_lossy(bytes);
                (text_of(without_cdata(&xml).as_bytes()).is_some(), check_text(bytes).is_ok())
            },
        );
    }

    proptest! {
        #[test]
        fn a_section_is_read_as_its_text(text in r"(<|>|&|amp;|\]|<!--|-->|<\?|<!\[CDATA\[|é|a| |\r|\n){0,12}") {
            prop_assume!(!text.contains(CDATA.1));
            let xml = format!("<a><![CDATA[{text}]]></a>");
            prop_assert_eq!(text_of(without_cdata(&xml).as_bytes()), Some(text));
        }
    }
}
