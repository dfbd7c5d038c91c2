//! Forwards the released operations in both directions: the product's types implement the released traits, and [`Adopted`]
//! implements the product's.
#![allow(clippy::unused_unit, reason = "each signature in a list names its result")]
use super::traits::{Administration, Provisioning, Store};
use crate::bundled::BundledStore;
use crate::bundled::network::NetworkStore;
use crate::external;
use crate::{
    AccountAnswer, AccountRequest, Activity, Applied, Backlog, Body, BucketDocument, BucketInfo, Client, Completeness,
    ConsumerUsage, Cursor, Destinations, Error, FeedBatch, Interest, LifecycleAnswer, LifecycleQuestion, LostList,
    Pieces, Progress, ProvisionAnswer, ProvisionRequest, Readers, StoreHealth, Stretch,
};
use async_trait::async_trait;
use isthmus_report::capability::Capability;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use storage_api::{PoolList, PoolRequest};
use storage_core::worker::WorkerStatus;
use storage_core::{shared_buckets, team_buckets};
use storage_model::version::{Hlc, Version, VersionId};
use storage_object::audit::AuditEntry;
use storage_object::copies::{ReplicaCopy, Restore, Restored};
use storage_object::holds::{self, Holds};
use storage_object::locations::Locations;
use storage_object::migration::{ForwardingAnswer, ForwardingRequest, MigrationRequest, MigrationStatus};
use storage_object::passes::PassStatus;
use storage_object::{coordination, publication, recovery_window, site_roles};
use storage_s3::provision::Provisioner;
use storage_s3::provision::endpoint::EndpointSettings;
use storage_s3::remote_upload;
use storage_s3::serving::{Serving, Verdict};
use storage_services::account::Accounts;
use storage_services::account::sharing;

/// A pointer to a program's implementation of a released trait, as an implementation of the product's trait.
pub struct Adopted<P>(pub P);

/// A store of the product, as an implementation of the released trait.
pub(super) struct Exposed {
    pub inner: Arc<dyn crate::Store>,
}

/// Implements a released trait for one of the product's types, or for a type that has one in `field`.
macro_rules! expose {
    (
        $trait:ident for $type:ty $(=> $field:ident)?,
        [$({ $method:ident = $product_method:ident($($argument:ident: $argument_type:ty),*) -> $result:ty })*]
        [$({ $getter:ident($($parameter:ident: $parameter_type:ty),*) -> $value:ty })*]
    ) => {
        impl Product<dyn crate::$trait> for $type {
            fn product(&self) -> &(dyn crate::$trait + 'static) {
                &*self$(.$field)?
            }
        }

        #[async_trait]
        impl $trait for $type {
            $(async fn $method(&self $(, $argument: $argument_type)*) -> $result {
                Product::<dyn crate::$trait>::product(self).$product_method($($argument),*).await
            })*

            $(fn $getter(&self $(, $parameter: $parameter_type)*) -> $value {
                Product::<dyn crate::$trait>::product(self).$getter($($parameter),*)
            })*

            fn into_product(self: Arc<Self>) -> Option<Arc<dyn crate::$trait>> {
                Some(self$(.$field.clone())?)
            }
        }
    };
}

/// Selects the product's trait `T`, because its methods have the same names as the released ones.
trait Product<T: ?Sized> {
    fn product(&self) -> &T;
}

/// Calls [`expose`] for each type.
macro_rules! expose_all {
    ($trait:ident for [$($type:ty $(=> $field:ident)?),*], $methods:tt $getters:tt) => {
        $(expose!($trait for $type $(=> $field)?, $methods $getters);)*
    };
}

/// Connects a released trait to the product's trait of the same name. Its methods are listed under the product's trait that
/// declares them, which may be a supertrait.
///
/// `renamed` gives a released name and then the product's. An operation that was added later has no released method. Write its
/// whole method into `later`, with the answer of a store that lacks it.
macro_rules! bridge {
    (
        $trait:ident for $types:tt;
        $($product:ident {
            asynchronous { $(async fn $method:ident($($argument:ident: $argument_type:ty),*) -> $result:ty;)* }
            renamed { $(async fn $old:ident = $new:ident($($input:ident: $input_type:ty),*) -> $output:ty;)* }
            synchronous { $(fn $getter:ident($($parameter:ident: $parameter_type:ty),*) -> $value:ty;)* }
            later { $($later:tt)* }
        })*
    ) => {
        expose_all!(
            $trait for $types,
            [$(
                $({ $method = $method($($argument: $argument_type),*) -> $result })*
                $({ $old = $new($($input: $input_type),*) -> $output })*
            )*]
            [$($({ $getter($($parameter: $parameter_type),*) -> $value })*)*]
        );

        $(
            #[async_trait]
            impl<P: Deref<Target: $trait> + Send + Sync> crate::$product for Adopted<P> {
                $(async fn $method(&self $(, $argument: $argument_type)*) -> $result {
                    $trait::$method(&*self.0 $(, $argument)*).await
                })*

                $(async fn $new(&self $(, $input: $input_type)*) -> $output {
                    $trait::$old(&*self.0 $(, $input)*).await
                })*

                $(fn $getter(&self $(, $parameter: $parameter_type)*) -> $value {
                    $trait::$getter(&*self.0 $(, $parameter)*)
                })*

                $($later)*
            }
        )*
    };
}

bridge! {
    Store for [BundledStore, NetworkStore, external::ExternalStore, Exposed => inner];
    Store {
        asynchronous {
            async fn prepare(bucket: &str, version: &Version) -> Result<Option<Version>, Error>;
            async fn read_version(bucket: &str, key: &str, id: VersionId) -> Result<Body, Error>;
            async fn apply_version(bucket: &str, version: Version, body: Option<Body>, traceparent: Option<String>)
                -> Result<Applied, Error>;
            async fn versions_of(bucket: &str, key: &str) -> Result<Vec<Version>, Error>;
            async fn keep_versions(bucket: &str, object_lock: bool) -> Result<(), Error>;
            async fn coordinate(request: coordination::Request, body: Option<Body>)
                -> Result<(coordination::Reply, Option<Body>), Error>;
            async fn restore_version(restore: Restore, body: Option<Body>) -> Result<Restored, Error>;
            async fn stage_replica(stage: publication::Stage, body: Option<Body>) -> Result<Applied, Error>;
        }
        renamed {
            async fn restore_data = repair_data(bucket: &str, key: &str, id: VersionId, body: Body) -> Result<(), Error>;
        }
        synchronous {
            fn capabilities() -> &'static [Capability];
            fn pieces() -> Option<&dyn Pieces>;
            fn readers() -> Option<&dyn Readers>;
            fn client() -> Option<&dyn Client>;
            fn external() -> Option<&external::ExternalStore>;
            fn audit(entry: AuditEntry) -> ();
            fn trouble() -> Option<String>;
            fn has_tls_failed() -> bool;
            fn session() -> Option<u64>;
        }
        later {}
    }
    ObjectOperations {
        asynchronous {
            async fn bucket(name: &str) -> Result<BucketInfo, Error>;
            async fn changes(bucket: &str, cursor: Option<&Cursor>, limit: usize) -> Result<FeedBatch, Error>;
            async fn head(bucket: &str) -> Result<Cursor, Error>;
            async fn stat(bucket: &str, key: &str, id: VersionId) -> Result<Option<Version>, Error>;
            async fn versions_since(bucket: &str, key: &str, since: Option<Hlc>) -> Result<Vec<Version>, Error>;
            async fn list_versions(bucket: &str, after: Option<(String, VersionId)>, limit: usize)
                -> Result<Vec<Version>, Error>;
            async fn stretch(bucket: &str, prefix: &str, after: Option<&str>, limit: usize) -> Result<Stretch, Error>;
            async fn register(bucket: &str, consumer: &str, keeps_versioning: bool) -> Result<Option<Cursor>, Error>;
            async fn commit(bucket: &str, consumer: &str, cursor: &Cursor, floor: &Cursor) -> Result<(), Error>;
            async fn commit_progress(bucket: &str, consumer: &str, place: Option<(Cursor, Cursor)>, progress: Progress)
                -> Result<(), Error>;
            async fn activity(token: &str, wait: Duration) -> Result<Option<Activity>, Error>;
            async fn set_destinations(destinations: Destinations) -> Result<(), Error>;
            async fn deregister(bucket: &str, consumer: &str) -> Result<(), Error>;
            async fn consumers() -> Result<Vec<ConsumerUsage>, Error>;
            async fn lifecycle(question: &LifecycleQuestion) -> Result<LifecycleAnswer, Error>;
            async fn backlog(bucket: &str, cursor: Option<&Cursor>, interest: &Interest) -> Result<Backlog, Error>;
            async fn join_document(bucket: &str, document: BucketDocument) -> Result<bool, Error>;
            async fn health() -> Result<Option<StoreHealth>, Error>;
            async fn completeness(result: Option<(Completeness, Cursor)>) -> Result<Option<(Completeness, Cursor)>, Error>;
            async fn administer_pools(request: PoolRequest) -> Result<PoolList, Error>;
            async fn workers() -> Result<Option<Vec<WorkerStatus>>, Error>;
            async fn lost_versions(after: Option<&str>) -> Result<Option<LostList>, Error>;
            async fn migration(bucket: &str, request: MigrationRequest) -> Result<Option<MigrationStatus>, Error>;
            async fn migrations() -> Result<Vec<MigrationStatus>, Error>;
            async fn locations() -> Result<Option<Locations>, Error>;
            async fn serving(verdict: Option<Verdict>) -> Result<Option<Serving>, Error>;
            async fn passes() -> Result<Vec<PassStatus>, Error>;
            async fn forwarding(request: ForwardingRequest) -> Result<Option<ForwardingAnswer>, Error>;
            async fn holds(request: holds::Request) -> Result<Option<Holds>, Error>;
            async fn amend_roles(amendment: site_roles::Amendment) -> Result<Option<site_roles::Locals>, Error>;
            async fn failover(request: site_roles::Request) -> Result<Option<site_roles::Groups>, Error>;
            async fn copy_replica(copy: ReplicaCopy) -> Result<Applied, Error>;
            async fn poll_publication(poll: publication::Poll) -> Result<Option<publication::Polled>, Error>;
        }
        renamed {
            async fn recovery = recovery_window(request: recovery_window::Request)
                -> Result<Option<recovery_window::Response>, Error>;
        }
        synchronous {}
        later {}
    }
}

bridge! {
    Administration for [Accounts, NetworkStore];
    Administration {
        asynchronous {
            async fn administer(request: AccountRequest) -> Result<AccountAnswer, Error>;
            async fn share(request: sharing::Request) -> Result<Option<sharing::Response>, Error>;
        }
        renamed {}
        synchronous {}
        later {}
    }
}

bridge! {
    Provisioning for [Provisioner, NetworkStore, external::ExternalStore];
    Provisioning {
        asynchronous {
            async fn provision(request: ProvisionRequest) -> Result<Option<ProvisionAnswer>, Error>;
            async fn serve_upload(request: remote_upload::Request) -> Result<Option<remote_upload::Reply>, Error>;
            async fn endpoint_settings() -> Result<Option<EndpointSettings>, Error>;
            async fn team_buckets(request: team_buckets::Request) -> Result<Option<team_buckets::Response>, Error>;
            async fn share_buckets(request: shared_buckets::Request) -> Result<Option<shared_buckets::Response>, Error>;
        }
        renamed {}
        synchronous {}
        later {}
    }
}
