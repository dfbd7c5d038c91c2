//! The operations whose request and reply are one JSON message each. Add every new operation of the store here.
//!
//! One entry declares an operation for the replicator's trait, for a store in the same process, for the client of a store in
//! another process, and for the server. The compiler then asks each other kind of store, such as an external one, for its answer.
//!
//! An entry has these parts, after a signature with at most one argument:
//! - `name` is the last part of the URL path. It must never change.
//! - `connect_within` is how long the client waits for a connection. It repeats the request on a new connection, so the
//!   operation must be safe to repeat.
//! - `if_unknown` is the result if the store runs a release that lacks the operation.
//! - `run` does the work, in the process of the store.
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use storage_core::{shared_buckets, team_buckets};
use storage_object::copies::{self, ReplicaCopy};
use storage_object::holds::{self, Holds};
use storage_object::locations::{self, Locations};
use storage_object::migration::{FORWARDING_OPERATION, ForwardingAnswer, ForwardingRequest};
use storage_object::passes::{self, PassStatus};
use storage_object::{Applied, Error, ObjectServices, Objects, publication, recovery_window, site_roles};
use storage_s3::provision::endpoint::{self, EndpointSettings};
use storage_s3::provision::{Provisioner, answer_sharing, answer_teams};
use storage_s3::remote_upload;
use storage_s3::serving::{self, Serving, Verdict};
use storage_services::account::sharing::share_accounts;
use storage_services::account::{Accounts, sharing};

/// How long a request waits for a connection. A store that restarts takes about a second, and the caller retries anyway.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit for the requests of a loop that must not be held up, such as a link's.
pub const BRIEF: Duration = Duration::from_secs(1);
/// The time limit for a health report. A store whose drives hang needs up to 5 s for it.
pub const HEALTH_TIMEOUT: Duration = Duration::from_secs(6);

/// Where the service `S` of a bundled store runs.
pub enum Location<'a, S> {
    ThisProcess(&'a S),
    OtherProcess(&'a dyn JsonClient),
}

/// A way to the service `S` of a bundled store. Such a type has all operations of that service.
pub trait Reaches<S>: Send + Sync {
    fn location(&self) -> Location<'_, S>;
}

/// Sends JSON requests to a store in another process.
#[async_trait]
pub trait JsonClient: Send + Sync {
    /// Returns the reply, or `None` if the store lacks the operation. The request is repeated if a connection breaks.
    async fn send(&self, name: &str, request: Vec<u8>, connect_within: Duration) -> Result<Option<Bytes>, Error>;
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

/// Defines a trait, implements it for everything that [`Reaches`] the service, and defines the server's side in a module.
macro_rules! operations {
    (
        $(#[$trait_doc:meta])*
        pub trait $trait:ident for $service:ident: $service_type:ty, served by $server:ident {$(
            $(#[$doc:meta])*
            fn $method:ident($($argument:ident: $argument_type:ty)?) -> $reply:ty {
                name: $name:expr,
                connect_within: $connect_within:expr,
                if_unknown: $if_unknown:expr,
                run: $run:expr,
            }
        )*}
    ) => {
        $(#[$trait_doc])*
        #[async_trait]
        pub trait $trait: Send + Sync {$(
            $(#[$doc])*
            async fn $method(&self $(, $argument: $argument_type)?) -> Result<$reply, Error>;
        )*}

        impl Reaches<$service_type> for $service_type {
            fn location(&self) -> Location<'_, $service_type> {
                Location::ThisProcess(self)
            }
        }

        #[async_trait]
        impl<T: Reaches<$service_type>> $trait for T {$(
            async fn $method(&self $(, $argument: $argument_type)?) -> Result<$reply, Error> {
                let client = match self.location() {
                    Location::ThisProcess(service) => return $server::$method(service $(, $argument)?).await,
                    Location::OtherProcess(client) => client,
                };

                let request = encode($name, &($($argument)?))?;
                match client.send($name, request, $connect_within).await? {
                    Some(reply) => decode($name, &reply),
                    None => Ok($if_unknown),
                }
            }
        )*}

        pub(crate) mod $server {
            use super::*;

            pub const NAMES: &[&str] = &[$($name),*];

            $(
                // Outside `async_trait`, the compiler proves only once that these futures are `Send`.
                pub fn $method(
                    $service: &$service_type $(, $argument: $argument_type)?
                ) -> BoxFuture<'_, Result<$reply, Error>> {
                    Box::pin(async move { $run })
                }
            )*

            /// Returns the encoded reply to a request, or `None` if `name` is not one of [`NAMES`].
            pub async fn answer(service: &$service_type, name: &str, request: &[u8]) -> Result<Option<Vec<u8>>, Error> {
                $(if name == $name {
                    $(let $argument = decode(name, request)?;)?
                    return encode(name, &$method(service $(, $argument)?).await?).map(Some);
                })*
                Ok(None)
            }
        }
    };
}

operations! {
    /// The operations of a store's object layer. `None` means that the store is external, or runs a release without them.
    pub trait ObjectOperations for objects: Objects, served by object_server {
        /// Returns where the drives are.
        fn locations() -> Option<Locations> {
            name: locations::OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: Ok(Some(objects.locations())),
        }

        /// Lists when the store's background passes last finished. The list is empty if the store does not report them.
        fn passes() -> Vec<PassStatus> {
            name: passes::OPERATION,
            connect_within: BRIEF,
            if_unknown: Vec::new(),
            run: Ok(objects.system().passes.list()),
        }

        /// Returns the state of the health URLs for load balancers, after applying `verdict`.
        fn serving(verdict: Option<Verdict>) -> Option<Serving> {
            name: serving::OPERATION,
            connect_within: HEALTH_TIMEOUT,
            if_unknown: None,
            run: Ok(Some(serving::exchange(objects, verdict).await)),
        }

        /// Executes a request about the forwarding of a migration.
        fn forwarding(request: ForwardingRequest) -> Option<ForwardingAnswer> {
            name: FORWARDING_OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: objects.forwarding(request).await.map(Some),
        }

        /// Reads or changes the store's copy of suspensions and engaged brakes.
        fn holds(request: holds::Request) -> Option<Holds> {
            name: holds::OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: objects.holds(request).await.map(Some),
        }

        /// Executes a request about the data in the recovery window.
        fn recovery(request: recovery_window::Request) -> Option<recovery_window::Response> {
            name: recovery_window::OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: storage_object::execute_recovery(objects, request).await.map(Some),
        }

        /// Executes a request about the roles in failover groups.
        fn failover(request: site_roles::Request) -> Option<site_roles::Groups> {
            name: site_roles::OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: Box::pin(objects.failover_roles().execute(request)).await.map(Some),
        }

        /// Changes what only this site knows about its failover groups.
        fn amend_roles(amendment: site_roles::Amendment) -> Option<site_roles::Locals> {
            name: site_roles::AMEND_OPERATION,
            connect_within: BRIEF,
            if_unknown: None,
            run: objects.failover_roles().amend(amendment).await.map(Some),
        }

        /// Stores a replica, or one of its chunks, from the local versions that it refers to.
        fn copy_replica(copy: ReplicaCopy) -> Applied {
            name: copies::REPLICA_OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: Applied::NeedsBody,
            run: objects.copies().copy_replica(copy).await,
        }

        /// Waits briefly for the publication of staged replicas.
        fn poll_publication(poll: publication::Poll) -> Option<publication::Polled> {
            name: publication::POLL_OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: objects.publisher().poll(poll).await.map(Some),
        }
    }
}

operations! {
    /// The operations on a store's buckets and S3 endpoint. `None` means that the store is external, or runs a release without
    /// them.
    pub trait BucketOperations for provisioner: Provisioner, served by bucket_server {
        /// Describes the S3 endpoint.
        fn endpoint_settings() -> Option<EndpointSettings> {
            name: endpoint::OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: storage_s3::provision::endpoint::endpoint_settings(provisioner).await.map(Some),
        }

        /// Executes a request about the buckets of teams.
        fn team_buckets(request: team_buckets::Request) -> Option<team_buckets::Response> {
            name: team_buckets::OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: answer_teams(provisioner, request).await.map(Some),
        }

        /// Executes a request about the buckets that are shared with peers.
        fn share_buckets(request: shared_buckets::Request) -> Option<shared_buckets::Response> {
            name: shared_buckets::OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: answer_sharing(provisioner, request).await.map(Some),
        }

        /// Executes another site's call on a multipart upload.
        fn serve_upload(request: remote_upload::Request) -> Option<remote_upload::Reply> {
            name: remote_upload::OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: Ok(Some(storage_s3::remote_upload::serve_upload(provisioner, request).await)),
        }
    }
}

operations! {
    /// The operations on a store's accounts. `None` means that the store runs a release without them.
    pub trait AccountOperations for accounts: Accounts, served by account_server {
        /// Executes a request about the accounts that are shared with peers.
        fn share(request: sharing::Request) -> Option<sharing::Response> {
            name: sharing::OPERATION,
            connect_within: CONNECT_TIMEOUT,
            if_unknown: None,
            run: share_accounts(accounts, request).await.map(Some),
        }
    }
}

#[cfg(test)]
mod tests;
