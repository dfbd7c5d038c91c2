//! The content types that a browser may show as an image, video or sound.

/// The only content types that an object is served with, and their file extensions. An `<img>` runs no script in an SVG file.
pub const MEDIA: [(&str, &[&str]); 12] = [
    ("image/png", &["png"]),
    ("image/jpeg", &["jpg", "jpeg"]),
    ("image/gif", &["gif"]),
    ("image/webp", &["webp"]),
    ("image/avif", &["avif"]),
    ("image/svg+xml", &["svg"]),
    ("video/mp4", &["mp4"]),
    ("video/webm", &["webm"]),
    ("audio/mpeg", &["mp3"]),
    ("audio/ogg", &["ogg"]),
    ("audio/wav", &["wav"]),
    ("audio/flac", &["flac"]),
];

/// Returns the type under which an object can be shown as an image, video or sound.
pub fn media_type(content_type: &str, key: &str) -> Option<&'static str> {
    let extension = key.rsplit_once('.').map(|(_, extension)| extension.to_ascii_lowercase()).unwrap_or_default();
    let by_type = MEDIA.iter().find(|(name, _)| content_type.starts_with(name));
    by_type.or(MEDIA.iter().find(|(_, extensions)| extensions.contains(&extension.as_str()))).map(|(name, _)| *name)
}
