//! Guards against what the XML parser of `s3s` skips without an error. Pure.
//!
//! It skips CDATA sections, and text where it expects elements. Either can empty the filter of a lifecycle rule, which then
//! applies to the whole bucket.
use quick_xml::Reader;
use quick_xml::escape::partial_escape;
use quick_xml::events::Event;
use std::borrow::Cow;

const CDATA: (&str, &str) = ("<![CDATA[", "]]>");
/// The markup within which a CDATA section does not begin: comments and processing instructions.
const OPAQUE: [(&str, &str); 2] = [("<!--", "-->"), ("<?", "?>")];
/// The elements that select everything if they are empty, each with the child in which their text most likely belongs.
const WITHOUT_TEXT: [(&str, &str); 4] = [
    ("Filter", "Prefix"),
    ("And", "Prefix"),
    ("NoncurrentVersionExpiration", "NoncurrentDays"),
    ("NoncurrentVersionTransition", "NoncurrentDays"),
];

/// Replaces each CDATA section with escaped text. Errors of syntax are left to the parser.
pub fn without_cdata(xml: &str) -> Cow<'_, str> {
    if !xml.contains(CDATA.0) {
        return xml.into();
    }
    let rewritten = rewrite(xml.as_bytes());
    String::from_utf8_lossy(&rewritten).into_owned().into()
}

/// Like [`without_cdata`], and also repairs comments that an editor has saved in another encoding. Returns `None` if the
/// document needs neither.
pub fn readable(xml: &[u8]) -> Option<Vec<u8>> {
    let is_readable = str::from_utf8(xml).is_ok_and(|text| !text.contains(CDATA.0));
    (!is_readable).then(|| rewrite(xml))
}

fn rewrite(mut rest: &[u8]) -> Vec<u8> {
    let mut rewritten = Vec::with_capacity(rest.len());
    while let Some((&byte, after_byte)) = rest.split_first() {
        let begun = OPAQUE.into_iter().chain([CDATA]).find(|(open, _)| rest.starts_with(open.as_bytes()));
        let Some((open, close)) = begun else {
            rewritten.push(byte);
            rest = after_byte;
            continue;
        };

        let inside = &rest[open.len()..];
        let Some(end) = inside.windows(close.len()).position(|bytes| bytes == close.as_bytes()) else { break };
        let content = &inside[..end];
        let replacement = match str::from_utf8(content) {
            Ok(text) if open == CDATA.0 => partial_escape(text).into_owned(),
            // Text is never guessed. The parser refuses it.
            Err(_) if open == CDATA.0 => break,
            _ => [open, &String::from_utf8_lossy(content), close].concat(),
        };
        rewritten.extend(replacement.as_bytes());
        rest = &inside[end + close.len()..];
    }
    rewritten.extend(rest);
    rewritten
}

/// Checks that no element which limits a rule contains text directly. Errors of syntax are left to the parser.
///
/// # Errors
/// A message that names the element with text.
pub fn check_misplaced_text(xml: &[u8]) -> Result<(), String> {
    let mut reader = Reader::from_reader(xml);
    let mut open = Vec::new();
    loop {
        let is_text = match reader.read_event() {
            Ok(Event::Start(start)) => {
                open.push(WITHOUT_TEXT.into_iter().find(|(name, _)| *name == start.name().into_inner()));
                false
            }
            Ok(Event::End(_)) => {
                open.pop();
                false
            }
            Ok(Event::Text(text)) => !text.trim().is_empty(),
            Ok(Event::CData(text)) => !text.trim().is_empty(),
            Ok(Event::GeneralRef(reference)) => {
                !matches!(reference.resolve_char_ref(), Ok(Some(c)) if c.is_whitespace())
            }
            Ok(Event::Eof) | Err(_) => return Ok(()),
            Ok(_) => false,
        };
        if is_text && let Some(Some((name, child))) = open.last() {
            return Err(format!("The element {name} cannot contain text. Put it in an element such as {child}."));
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
    fn another_encoding_is_tolerated_only_in_comments() {
        let read = |xml: &[u8]| text_of(&readable(xml).unwrap());
        assert_eq!(read(b"<a><!-- f\xfcr -->x</a>").unwrap(), "x");
        for refused in [&b"<a>f\xfcr</a>"[..], b"<a><![CDATA[f\xfcr]]></a>", b"<a>x<![CDATA[y</a>"] {
            assert_eq!(read(refused), None, "{}", refused.escape_ascii());
        }
    }

    #[test]
    fn a_filter_may_contain_elements_and_white_space() {
        assert_eq!(
            check_misplaced_text(b"<Filter>&#13;\n <And><Prefix>a&amp;</Prefix> </And><!-- b --></Filter>"),
            Ok(())
        );
        for content in ["a", "&amp;", "<![CDATA[a]]>", "<Prefix/>a", "<And><Tag></Tag>a</And>"] {
            assert!(check_misplaced_text(format!("<Filter>{content}</Filter>").as_bytes()).is_err(), "{content}");
        }
    }

    #[test]
    fn fuzz_xml_guards() {
        storage_test_support::fuzz("xml-guards", &[SAMPLE, "<Filter><And>&#32;a</And></Filter>"], |bytes| {
            (readable(bytes).is_some_and(|xml| text_of(&xml).is_some()), check_misplaced_text(bytes).is_ok())
        });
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
