//! Serde adapters that put the binary encoding of a value into a string.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub mod version {
    use super::*;
    use storage_model::version::Version;

    pub fn serialize<S: Serializer>(version: &Version, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&STANDARD.encode(version.to_bytes()))
    }

    pub fn deserialize<'de, D: Deserializer<'de>, T: From<Version>>(from: D) -> Result<T, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(from)?).map_err(Error::custom)?;
        Version::from_bytes(&bytes).map(T::from).map_err(Error::custom)
    }
}

pub mod id {
    use super::*;
    use storage_model::version::VersionId;

    pub fn serialize<S: Serializer>(id: &VersionId, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(id)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<VersionId, D::Error> {
        String::deserialize(from)?.parse().map_err(Error::custom)
    }
}

pub mod order {
    use super::*;
    use storage_model::version::Order;
    use storage_model::wire::Fields;

    pub fn serialize<S: Serializer>(order: &Option<Order>, to: S) -> Result<S::Ok, S::Error> {
        order.as_ref().map(|order| STANDARD.encode(order.to_fields().to_bytes())).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Order>, D::Error> {
        let Some(text) = Option::<String>::deserialize(from)? else { return Ok(None) };
        let bytes = STANDARD.decode(text).map_err(Error::custom)?;
        Fields::parse(&bytes).and_then(Order::from_fields).map(Some).map_err(Error::custom)
    }
}
