//! Encodes and decodes the Goodbye frame: a message, and an optional cause code that older releases omit and ignore.
use super::Error;
use isthmus_report::cause::PeerCause;
use storage_model::wire::Fields;

/// The cause code for two sites that have no protocol version in common.
const PROTOCOL: &str = "protocol";

fn is_about_protocol(message: &str) -> bool {
    PeerCause::of_message(message) == PeerCause::Protocol
}

pub(super) fn to_fields(message: &str) -> Fields {
    let mut f = Fields::default();
    f.put(1, &message);
    f.put_some(2, &is_about_protocol(message).then_some(PROTOCOL));
    f
}

pub(super) fn from_fields(mut f: Fields) -> Result<String, Error> {
    let message: String = f.need(1)?;
    Ok(match f.take::<String>(2)?.as_deref() {
        Some(PROTOCOL) if !is_about_protocol(&message) => format!("incompatible protocol version: {message}"),
        _ => message,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_mismatch_survives_other_wording() {
        let message = "this site supports only protocol version 2";
        assert_eq!(from_fields(to_fields(message)).unwrap(), message);
        let mut reworded = to_fields(message);
        reworded.need::<String>(1).unwrap();
        reworded.put(1, &"other words");
        assert!(is_about_protocol(&from_fields(reworded).unwrap()));
    }
}
