//! The macro that turns the declaration of an operation into a trait's method, a client and a server, and what those need.
use super::tagged::Reply;
use crate::message::{ApiAnswer, ApiCall, UNKNOWN_OPERATION};
use async_trait::async_trait;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::marker::PhantomData;
use std::time::Duration;
use storage_object::Error;

/// Where the service `S` of a bundled store runs.
pub enum Location<'a, S> {
    ThisProcess(&'a S),
    OtherProcess(&'a dyn ApiClient),
}

/// A way to the service `S` of a bundled store. Such a type has all operations of that service.
pub trait Reaches<S>: Send + Sync {
    fn location(&self) -> Location<'_, S>;
}

/// How a request is sent to a store in another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// The request waits this long for a connection, and is repeated if one breaks. It must be safe to repeat.
    Repeated(Duration),
    /// The request is repeated likewise, but waits only briefly for a connection, and fails without an answer in this time.
    Within(Duration),
    /// The request is never repeated.
    Once,
}

/// Sends requests to a store in another process.
#[async_trait]
pub trait ApiClient: Send + Sync {
    /// Sends a request in JSON, and returns the reply.
    async fn send_json(&self, name: &str, request: Vec<u8>, delivery: Delivery) -> Result<Bytes, Error>;

    /// Sends a request with tagged fields. Returns the answer, and the messages that follow it.
    async fn send_tagged(&self, call: ApiCall, delivery: Delivery) -> Result<(ApiAnswer, Vec<Bytes>), Error>;
}

/// Whether a store has refused a request because its release lacks the operation. Any other refusal is a failure.
pub fn is_unknown_operation(error: &Error) -> bool {
    matches!(error, Error::Invalid(why) if why.contains(UNKNOWN_OPERATION))
}

/// Encodes the request or the reply of the operation `name`.
///
/// # Errors
/// [`Error::Invalid`] if JSON cannot express the value.
pub fn encode(name: &str, message: &impl Serialize) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(message).map_err(|error| Error::Invalid(format!("{name}: {error}")))
}

/// Decodes the request or the reply of the operation `name`.
///
/// # Errors
/// [`Error::Invalid`] if the message has another form.
pub fn decode<T: DeserializeOwned>(name: &str, message: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(message).map_err(|error| Error::Invalid(format!("{name}: {error}")))
}

pub(super) async fn ask_json<T: DeserializeOwned>(
    client: &dyn ApiClient,
    name: &str,
    request: Vec<u8>,
    delivery: Delivery,
) -> Result<T, Error> {
    decode(name, &client.send_json(name, request, delivery).await?)
}

pub(super) async fn ask_tagged<T: Reply>(
    client: &dyn ApiClient,
    call: ApiCall,
    delivery: Delivery,
) -> Result<T, Error> {
    let (answer, messages) = client.send_tagged(call, delivery).await?;
    T::from_answer(answer, &messages)
}

/// The arguments of an operation, as a tuple. The type makes all that they borrow outlive `'a`, which a macro cannot name.
pub(crate) struct Arguments<'a, T>(pub T, pub PhantomData<&'a T>);

/// Expands to the part of an operation that depends on its encoding.
macro_rules! wire {
    (json_name json($name:expr $(; $($field:ident: $type:ty),*)?)) => { Some($name) };
    (json_name tagged $form:tt) => { None };

    // The future of a client's request.
    (ask json($name:expr), $client:ident, $delivery:expr, ($($argument:ident)?)) => {
        ask_json($client, $name, encode($name, &($($argument)?))?, $delivery)
    };
    (ask json($name:expr; $($field:ident: $type:ty),*), $client:ident, $delivery:expr, $arguments:tt) => {
        ask_json($client, $name, encode($name, &($(Argument::<$type>::into_field($field),)*))?, $delivery)
    };
    (ask tagged($variant:ident), $client:ident, $delivery:expr, ($($argument:ident)*)) => {
        ask_tagged($client, ApiCall::$variant { $($argument: Argument::into_field($argument)),* }, $delivery)
    };

    // A statement that returns the reply if the JSON request is for this operation.
    (answer_json json($name:expr), $asked:ident, $request:ident, $run:expr, ($($argument:ident)?)) => {
        if $asked == $name {
            $(let $argument = decode($asked, $request)?;)?
            let reply = $run.await?;
            return encode($asked, &reply).map(Some);
        }
    };
    (answer_json json($name:expr; $($field:ident: $type:ty),*), $asked:ident, $request:ident, $run:expr, $arguments:tt) => {
        if $asked == $name {
            let ($($field,)*): ($($type,)*) = decode($asked, $request)?;
            $(let $field = Argument::from_field(&$field);)*
            let reply = $run.await?;
            return encode($asked, &reply).map(Some);
        }
    };
    (answer_json tagged $($other:tt)*) => {};

    // A statement that returns the answer if the call with tagged fields is for this operation.
    (answer_tagged tagged($variant:ident), $call:ident, $run:expr, ($($argument:ident)*)) => {
        if let ApiCall::$variant { $($argument,)* .. } = $call {
            $(let $argument = Argument::from_field($argument);)*
            return $run.await.map(Reply::into_answer);
        }
    };
    (answer_tagged json $($other:tt)*) => {};
}

/// Defines a trait, implements it for everything that [`Reaches`] the service, and defines the server's side in a module.
macro_rules! operations {
    (
        $(#[$trait_doc:meta])*
        pub trait $trait:ident for $service:ident: $service_type:ty, served by $server:ident {$(
            $(#[$doc:meta])*
            fn $method:ident($($argument:ident: $argument_type:ty),*) -> $reply:ty {
                wire: $encoding:ident $form:tt,
                send: $delivery:expr,
                run: $run:expr,
            }
        )*}
    ) => {
        $(#[$trait_doc])*
        #[async_trait]
        pub trait $trait: Send + Sync {$(
            $(#[$doc])*
            async fn $method(&self $(, $argument: $argument_type)*) -> Result<$reply, Error>;
        )*}

        impl Reaches<$service_type> for $service_type {
            fn location(&self) -> Location<'_, $service_type> {
                Location::ThisProcess(self)
            }
        }

        #[async_trait]
        impl<T: Reaches<$service_type>> $trait for T {$(
            async fn $method(&self $(, $argument: $argument_type)*) -> Result<$reply, Error> {
                let client = match self.location() {
                    Location::ThisProcess(service) => {
                        return $server::$method(service, Arguments(($($argument,)*), PhantomData)).await;
                    }
                    Location::OtherProcess(client) => client,
                };

                wire!(ask $encoding $form, client, $delivery, ($($argument)*)).await
            }
        )*}

        pub(crate) mod $server {
            use super::*;

            /// Lists the names of the operations with JSON messages.
            pub fn json_names() -> impl Iterator<Item = &'static str> {
                [$(wire!(json_name $encoding $form)),*].into_iter().flatten()
            }

            $(
                // Outside `async_trait`, the compiler proves only once that these futures are `Send`.
                pub(super) fn $method<'a>(
                    $service: &'a $service_type,
                    Arguments(($($argument,)*), _): Arguments<'a, ($($argument_type,)*)>,
                ) -> BoxFuture<'a, Result<$reply, Error>> {
                    Box::pin(async move { $run })
                }
            )*

            /// Returns the encoded reply to a request, or `None` if `name` is not one of [`json_names`].
            pub async fn answer_json(service: &$service_type, name: &str, request: &[u8]) -> Result<Option<Vec<u8>>, Error> {
                $(wire! {
                    answer_json $encoding $form, name, request,
                    self::$method(service, Arguments(($($argument,)*), PhantomData)), ($($argument)*)
                })*
                Ok(None)
            }

            /// Returns the answer to a call, or `None` if the service lacks the operation.
            pub async fn answer_tagged(service: &$service_type, call: &ApiCall) -> Result<Option<(ApiAnswer, Payload)>, Error> {
                $(wire! {
                    answer_tagged $encoding $form, call,
                    self::$method(service, Arguments(($($argument,)*), PhantomData)), ($($argument)*)
                })*
                Ok(None)
            }
        }
    };
}
