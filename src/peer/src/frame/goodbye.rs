//! Encodes the Goodbye frame: a message, and a cause code for other releases.
use super::hello::PROTOCOL_VERSION;
use storage_core::release::OldRelease;
use storage_model::wire::Fields;

/// The message with which a server answers a Hello frame that offers no protocol version that it supports.
pub(crate) fn protocol_mismatch() -> String {
    format!("this site supports only protocol version {PROTOCOL_VERSION}")
}

/// The message with which a server turns away the site `site`, whose release is too old. That site shows it in its status.
pub(crate) fn old_release(site: &str) -> String {
    format!("site {site} is refused: {}", OldRelease::UNNAMED)
}

pub(super) fn to_fields(message: &str) -> Fields {
    let mut f = Fields::default();
    f.put(1, &message);
    f.put_some(2, &(message == protocol_mismatch()).then_some("protocol"));
    f
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_protocol_mismatch_has_a_code() {
        let code = |message: &str| to_fields(message).take::<String>(2).unwrap();
        assert_eq!(code(&protocol_mismatch()).as_deref(), Some("protocol"));
        assert_eq!(code("restarting for a new protocol version"), None);
    }
}
