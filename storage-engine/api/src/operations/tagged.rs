//! Converts the arguments and results of operations to and from the tagged types [`ApiCall`](crate::message::ApiCall) and
//! [`ApiAnswer`].
use crate::message::{ApiAnswer, event_from_bytes, event_to_bytes};
use crate::{BucketInfo, LostList, PoolList, StoreHealth};
use bytes::Bytes;
use std::time::Duration;
use storage_core::feed::{Backlog, Cursor, FeedBatch};
use storage_core::worker::WorkerStatus;
use storage_model::version::Version;
use storage_model::wire;
use storage_object::migration::MigrationStatus;
use storage_object::{Applied, Body, Completeness, ConsumerUsage, Error, LifecycleAnswer, Stretch};
use storage_s3::provision::settings::ProvisionAnswer;
use storage_services::account::AccountAnswer;

/// An argument that travels in a request's field of the type `F`.
pub(super) trait Argument<'a, F> {
    fn into_field(self) -> F;
    fn from_field(field: &'a F) -> Self;
}

/// Implements [`Argument`], given the conversion in each direction.
macro_rules! arguments {
    ($($(for<$generic:ident>)? ($type:ty as $field_type:ty) { $argument:ident => $into:expr, $field:ident => $from:expr })*) => {$(
        impl<'a $(, $generic: Clone)?> Argument<'a, $field_type> for $type {
            fn into_field(self) -> $field_type {
                let $argument = self;
                $into
            }

            fn from_field($field: &'a $field_type) -> Self {
                $from
            }
        }
    )*};
}

arguments! {
    for<T> (T as T) { value => value, field => field.clone() }
    for<T> (T as Box<T>) { value => Box::new(value), field => T::clone(field) }
    for<T> (&'a T as T) { value => value.clone(), field => field }
    for<T> (Option<&'a T> as Option<T>) { value => value.cloned(), field => field.as_ref() }
    (&'a str as String) { text => text.to_owned(), field => field.as_str() }
    (Option<&'a str> as Option<String>) { text => text.map(String::from), field => field.as_deref() }
    (usize as u32) { limit => u32::try_from(limit).unwrap_or(u32::MAX), field => *field as usize }
    (Duration as u64) { wait => u64::try_from(wait.as_millis()).unwrap_or(u64::MAX), millis => Duration::from_millis(*millis) }
}

/// The data that follows the reply message in a response body.
pub(crate) enum Payload {
    Nothing,
    Messages(Box<dyn Iterator<Item = Vec<u8>> + Send>),
    Bytes(Body),
}

/// The result of an operation with tagged fields.
pub(super) trait Reply: Sized {
    /// Returns the answer and what follows it, or `None` for the result that stands for a store without the operation.
    fn into_answer(self) -> Option<(ApiAnswer, Payload)>;

    /// Reads an answer and the messages that followed it.
    fn from_answer(answer: ApiAnswer, messages: &[Bytes]) -> Result<Self, Error>;
}

/// Implements [`Reply`] for the results that fit into an answer, given the conversion in each direction.
macro_rules! replies {
    ($($type:ty { $result:pat => $into:expr, $answer:pat => $from:expr })*) => {$(
        impl Reply for $type {
            fn into_answer(self) -> Option<(ApiAnswer, Payload)> {
                let $result = self;
                Some(($into, Payload::Nothing))
            }

            fn from_answer(answer: ApiAnswer, _messages: &[Bytes]) -> Result<Self, Error> {
                match answer {
                    $answer => Ok($from),
                    other => Err(unexpected(&other)),
                }
            }
        }
    )*};
}

replies! {
    () { () => ApiAnswer::Done, ApiAnswer::Done => () }
    AccountAnswer { it => ApiAnswer::Accounts(it), ApiAnswer::Accounts(it) => it }
    Backlog { it => ApiAnswer::Backlog(it), ApiAnswer::Backlog(it) => it }
    BucketInfo { it => ApiAnswer::Bucket(it), ApiAnswer::Bucket(it) => it }
    Cursor { it => ApiAnswer::Cursor(Some(it)), ApiAnswer::Cursor(Some(it)) => it }
    LifecycleAnswer { it => ApiAnswer::Lifecycle(Box::new(it)), ApiAnswer::Lifecycle(it) => *it }
    PoolList { it => ApiAnswer::Pools(Box::new(it)), ApiAnswer::Pools(it) => *it }
    Vec<ConsumerUsage> { it => ApiAnswer::Consumers(it), ApiAnswer::Consumers(it) => it }
    Vec<MigrationStatus> { it => ApiAnswer::Migrations(it), ApiAnswer::Migrations(it) => it }
    Option<(Completeness, Cursor)> { it => ApiAnswer::Completeness(it), ApiAnswer::Completeness(it) => it }
    Option<Cursor> { it => ApiAnswer::Cursor(it), ApiAnswer::Cursor(it) => it }
    Option<MigrationStatus> { it => ApiAnswer::Migrations(Vec::from_iter(it)), ApiAnswer::Migrations(mut all) => all.pop() }
    Option<Version> { it => ApiAnswer::Version(it.map(Box::new)), ApiAnswer::Version(it) => it.map(|boxed| *boxed) }
    Option<LostList> { it => ApiAnswer::LostVersions(it?), ApiAnswer::LostVersions(it) => Some(it) }
    Option<ProvisionAnswer> { it => ApiAnswer::Provision(Box::new(it?)), ApiAnswer::Provision(it) => Some(*it) }
    Option<StoreHealth> { it => ApiAnswer::Health(it?), ApiAnswer::Health(it) => Some(it) }
    Option<Vec<WorkerStatus>> { it => ApiAnswer::Workers(it?), ApiAnswer::Workers(it) => Some(it) }
    bool {
        took_effect => ApiAnswer::Applied(if took_effect { Applied::Applied } else { Applied::Superseded }),
        ApiAnswer::Applied(applied) => applied == Applied::Applied
    }
}

impl Reply for FeedBatch {
    fn into_answer(self) -> Option<(ApiAnswer, Payload)> {
        let events = self.events.into_iter().map(|event| event_to_bytes(&event));
        Some((ApiAnswer::Changes { cursor: self.cursor, bucket: self.bucket }, Payload::Messages(Box::new(events))))
    }

    fn from_answer(answer: ApiAnswer, messages: &[Bytes]) -> Result<Self, Error> {
        let ApiAnswer::Changes { cursor, bucket } = answer else { return Err(unexpected(&answer)) };
        Ok(FeedBatch { events: decode_all(messages, event_from_bytes)?, cursor, bucket })
    }
}

impl Reply for Vec<Version> {
    fn into_answer(self) -> Option<(ApiAnswer, Payload)> {
        Some((ApiAnswer::Versions, encode_versions(self)))
    }

    fn from_answer(answer: ApiAnswer, messages: &[Bytes]) -> Result<Self, Error> {
        let ApiAnswer::Versions = answer else { return Err(unexpected(&answer)) };
        decode_all(messages, Version::from_bytes)
    }
}

impl Reply for Stretch {
    fn into_answer(self) -> Option<(ApiAnswer, Payload)> {
        Some((ApiAnswer::Stretch { through: self.through }, encode_versions(self.versions)))
    }

    fn from_answer(answer: ApiAnswer, messages: &[Bytes]) -> Result<Self, Error> {
        let ApiAnswer::Stretch { through } = answer else { return Err(unexpected(&answer)) };
        Ok(Stretch { versions: decode_all(messages, Version::from_bytes)?, through })
    }
}

/// Whether messages follow this answer until the end of the body.
pub fn has_messages(answer: &ApiAnswer) -> bool {
    matches!(answer, ApiAnswer::Changes { .. } | ApiAnswer::Versions | ApiAnswer::Stretch { .. })
}

/// The error for an answer of the wrong kind. It should not happen, because a client compares protocol versions first.
pub fn unexpected(answer: &ApiAnswer) -> Error {
    Error::Invalid(format!("unexpected response from the store: {answer:?}"))
}

fn encode_versions(versions: Vec<Version>) -> Payload {
    Payload::Messages(Box::new(versions.into_iter().map(|version| version.to_bytes())))
}

fn decode_all<T>(messages: &[Bytes], decode: fn(&[u8]) -> Result<T, wire::Error>) -> Result<Vec<T>, Error> {
    let decoded: Result<Vec<T>, _> = messages.iter().map(|message| decode(message)).collect();
    decoded.map_err(|error| Error::Invalid(format!("cannot decode the store's response: {error}")))
}
