//! Rewrites headers that S3 accepts but s3s would refuse: dates in other formats, invalid ranges, lists of ETags and UTF-8. Pure.
//!
//! Such a header is converted to the format that s3s reads, removed if S3 ignores it, or moved to a reserved header that no client can
//! send.
//!
//! Source: RFC 9110, sections 5.6.7 (dates), 13.1 (conditions) and 14.2 (Range); Amazon S3 API Reference, GetObject.
use hyper::header::{EXPIRES, HeaderName, HeaderValue};
use hyper::{HeaderMap, Method};
use jiff::fmt::strtime;
use s3s::dto::{ETagCondition, Range, Timestamp, TimestampFormat};

/// The internal header that carries an `If-Match` condition with several ETags.
pub const IF_MATCH: &str = "x-isthmus-if-match";
pub const IF_NONE_MATCH: &str = "x-isthmus-if-none-match";
/// The content headers whose value may be UTF-8, each with the internal header that carries such a value.
const IN_UTF8: [(&str, &str); 4] = [
    ("cache-control", "x-isthmus-cache-control"),
    ("content-disposition", "x-isthmus-content-disposition"),
    ("content-language", "x-isthmus-content-language"),
    ("content-type", "x-isthmus-content-type"),
];

/// The headers of conditional requests whose values are dates.
const DATES: [&str; 4] = [
    "if-modified-since",
    "if-unmodified-since",
    "x-amz-copy-source-if-modified-since",
    "x-amz-copy-source-if-unmodified-since",
];
/// The date formats that `s3s` does not read: a one-digit day, RFC 850, and asctime.
const FORMS: [&str; 3] = ["%a, %d %b %Y %H:%M:%S GMT", "%A, %d-%b-%y %H:%M:%S GMT", "%a %b %e %H:%M:%S %Y"];

/// How a header must be rewritten for `s3s`.
#[derive(Debug, PartialEq, Eq)]
enum Change {
    Leave,
    Write(String),
    Remove,
    Move(&'static str),
}

/// Whether a header must be rewritten, because S3 accepts it with this HTTP method but `s3s` would refuse it.
pub fn is_needed(method: &Method, headers: &HeaderMap) -> bool {
    changes(method, headers).next().is_some()
}

/// Changes the headers so that s3s accepts them.
pub fn apply(method: &Method, headers: &mut HeaderMap) {
    let all: Vec<_> = changes(method, headers).collect();
    for (name, change) in all {
        let value = headers.remove(name);
        let (name, value) = match change {
            Change::Leave | Change::Remove => continue,
            Change::Write(text) => (name, HeaderValue::try_from(text).ok()),
            Change::Move(to) => (to, value),
        };
        headers.extend(value.map(|value| (HeaderName::from_static(name), value)));
    }
}

fn changes(method: &Method, headers: &HeaderMap) -> impl Iterator<Item = (&'static str, Change)> {
    // A write with a list of entity tags is refused: S3 has no such condition.
    let of_method: &[&str] = match *method {
        Method::GET | Method::HEAD => &["range", "if-match", "if-none-match"],
        _ => &[],
    };
    let names = of_method.iter().copied().chain(DATES);
    let change = |name| {
        let text = headers.get(name)?.to_str().ok()?;
        let change = change(name, text);
        (change != Change::Leave).then_some((name, change))
    };
    let is_utf8 = |value: &HeaderValue| str::from_utf8(value.as_bytes()).is_ok_and(|text| !text.is_ascii());
    let of_content = if method.is_safe() { &[][..] } else { &IN_UTF8 };
    let moved = of_content.iter().filter(move |(name, _)| headers.get(*name).is_some_and(is_utf8));
    let moved = moved.map(|(name, to)| (*name, Change::Move(to)));
    // Moving a header keeps only its first value.
    let repeated = headers.get_all(EXPIRES).iter().nth(1).map(|_| ("expires", Change::Move("expires")));
    names.filter_map(change).chain(moved).chain(repeated)
}

/// Returns the name under which the client has sent a header.
pub fn sent_name(name: &str) -> &str {
    name.strip_prefix("x-isthmus-").unwrap_or(name)
}

/// Returns the content headers that were moved because they are not ASCII, under their own names.
pub fn in_utf8(headers: &HeaderMap) -> impl Iterator<Item = (String, String)> {
    let text = |moved: &str| String::from_utf8(headers.get(moved)?.as_bytes().into()).ok();
    IN_UTF8.iter().filter_map(move |(name, moved)| Some(((*name).to_owned(), text(moved)?)))
}

fn change(name: &str, text: &str) -> Change {
    let is_date = || Timestamp::parse(TimestampFormat::HttpDate, text).is_ok();
    match name {
        "range" if Range::parse(text).is_err() => Change::Remove,
        "if-match" if is_list(text) => Change::Move(IF_MATCH),
        "if-none-match" if is_list(text) => Change::Move(IF_NONE_MATCH),
        _ if DATES.contains(&name) && !is_date() => date(text).map_or(Change::Remove, Change::Write),
        _ => Change::Leave,
    }
}

fn is_list(text: &str) -> bool {
    text.contains(',') && tags(text).is_some()
}

/// Parses a list of ETags and removes their quotes. Returns `None` if the text is not such a list.
pub fn tags(list: &str) -> Option<Vec<String>> {
    let one = |tag: &str| tag.trim().parse::<ETagCondition>().ok()?.into_etag().map(|tag| tag.value().to_owned());
    list.split(',').map(one).collect()
}

fn date(text: &str) -> Option<String> {
    let read = |form: &&str| strtime::parse(form, text).ok()?.to_datetime().ok();
    let date = FORMS.iter().find_map(read)?;
    Some(date.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_s3_takes_is_made_readable_and_the_rest_stays() {
        for (name, text, expected) in [
            ("range", "bytes=2-3", Change::Leave),
            ("range", "bytes=0-1,4-5", Change::Remove),
            ("range", "bytes=5-2", Change::Remove),
            ("range", "items=0-1", Change::Remove),
            ("if-none-match", "\"a\"", Change::Leave),
            ("if-none-match", "*", Change::Leave),
            ("if-none-match", "\"a\", W/\"b\"", Change::Move(IF_NONE_MATCH)),
            (
                "if-modified-since",
                "Fri, 1 Sep 2023 01:01:01 GMT",
                Change::Write("Fri, 01 Sep 2023 01:01:01 GMT".into()),
            ),
            (
                "if-modified-since",
                "Friday, 01-Sep-23 01:01:01 GMT",
                Change::Write("Fri, 01 Sep 2023 01:01:01 GMT".into()),
            ),
            ("if-modified-since", "Fri Sep  1 01:01:01 2023", Change::Write("Fri, 01 Sep 2023 01:01:01 GMT".into())),
            ("if-modified-since", "0", Change::Remove),
        ] {
            assert_eq!(change(name, text), expected, "{name}: {text}");
        }
        assert_eq!(tags("\"a\", W/\"b\"").unwrap(), ["a", "b"]);
    }
}
