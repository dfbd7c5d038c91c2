//! The buckets and keys that a failover drill may use.

/// The name prefix of the temporary buckets that drills create.
pub const PREFIX: &str = "isthmus-drill-";
/// The text that the keys of a drill contain in a user's bucket, followed by the drill's ID.
pub const PLACE: &str = "isthmus-drill/";
/// The maximum size of an object that a drill writes or reads.
pub const OBJECT_BYTES_MAX: usize = 1 << 20;

/// Returns the key prefix under which drill `id` may write in a user's bucket. It begins with `prefix`.
pub fn place(prefix: &str, id: &str) -> String {
    format!("{prefix}{PLACE}{id}/")
}

/// Whether `id` is a valid drill ID. The ID becomes part of bucket names, keys and file names.
pub fn is_id(id: &str) -> bool {
    (8..=32).contains(&id.len()) && id.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit())
}

/// Whether a key, or every key with this prefix, belongs to some drill.
pub fn is_drill_key(key: &str) -> bool {
    let is_place =
        |(at, found): (usize, &str)| key[at + found.len()..].split_once('/').is_some_and(|(id, _)| is_id(id));
    key.match_indices(PLACE).any(is_place)
}
