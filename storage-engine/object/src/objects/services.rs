//! Gives the product's other crates the services of the object layer, without adding them to the supported API.
use super::{Objects, S3Client};
use crate::background::forecast::Forecaster;
use crate::background::lifecycle::Lifecycles;
use crate::background::pools::PoolAdmin;
use crate::metadata::audit::Auditor;
use crate::metadata::bucket::Buckets;
use crate::metadata::cluster::Cluster;
use crate::metadata::completeness::CompletenessState;
use crate::metadata::feed::Feed;
use crate::metadata::freshness::LastVerdict;
use crate::metadata::packed::Packs;
use crate::metadata::problems::Problems;
use crate::metadata::quotas::Quotas;
use crate::metadata::site_roles::FailoverRoles;
use crate::metadata::system::SystemObjects;
use crate::metadata::tier::Tiers;
use crate::pool::Sets;
use crate::request::buckets::BucketAdmin;
use crate::request::coordination::Coordinator;
use crate::request::copies::Copies;
use crate::request::direct::DirectTransfers;
use crate::request::migration::Migrations;
use crate::request::operation::Operations;
use crate::request::publication::Publisher;
use crate::request::read::Reader;
use std::sync::{Arc, OnceLock};
use storage_core::clock::HlcClock;

/// Declares [`ObjectServices`], and implements each of its methods with a field of the store.
macro_rules! services {
    ($($name:ident: $service:ty = $($field:ident).+;)*) => {
        /// The services behind [`Objects`]. `storage_engine` does not re-export this trait, so it can change in any release.
        pub trait ObjectServices {
            $(fn $name(&self) -> &$service;)*
        }

        impl ObjectServices for Objects {
            $(
                #[inline]
                fn $name(&self) -> &$service {
                    &self.0.$($field).+
                }
            )*
        }
    };
}

services! {
    hlc_clock: HlcClock = clock;
    sets: Arc<Sets> = sets;
    system: Arc<SystemObjects> = system;
    auditor: Arc<Auditor> = audit;
    cluster_state: Arc<Cluster> = cluster;
    bucket_service: Arc<Buckets> = buckets;
    feed: Arc<Feed> = feed;
    tiers: Arc<Tiers> = tiers;
    packs: Arc<Packs> = packs;
    quotas: Arc<Quotas> = quotas;
    completeness_state: Arc<CompletenessState> = completeness;
    last_verdict: Arc<LastVerdict> = freshness;
    reader: Arc<Reader> = reader;
    direct_transfers: Arc<DirectTransfers> = direct;
    bucket_admin: Arc<BucketAdmin> = bucket_admin;
    coordinator: Arc<Coordinator> = coordinator;
    operations: Arc<Operations> = operations;
    publisher: Arc<Publisher> = publisher;
    copies: Arc<Copies> = copies;
    migration_service: Arc<Migrations> = migrations;
    lifecycles: Arc<Lifecycles> = lifecycles;
    pool_admin: Arc<PoolAdmin> = pools;
    forecaster: Arc<Forecaster> = forecaster;
    failover_roles: FailoverRoles = coordinator.site_roles;
    problems: Problems = problems;
    s3_client: OnceLock<S3Client> = s3_client;
}

/// Whether this site refuses to read a bucket for clients, because of a forced failover.
pub async fn refuses_reads(objects: &Objects, bucket: &str) -> bool {
    let has_window = async { !matches!(objects.bucket_service().recovery_window(bucket).await, Ok(None)) };
    !bucket.is_empty() && objects.failover_roles().refuses_reads(bucket, has_window).await
}
