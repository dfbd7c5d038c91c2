//! Re-exports the supported items of the internal crates at their released paths. Each item is listed by name, so that
//! making one public in an internal crate does not add it to the API.
#![allow(deprecated, reason = "the former names of renamed items are part of the API")]

pub mod api;
pub mod object;
pub mod s3;

pub mod access {
    pub use storage_core::access::{
        AccessRequest, Acl, BUCKET_ARN, CONDITION_KEYS, Declared, DeclaredUser, EXISTING_TAG, Effect, Facts, ListKind,
        Lists, NamedPolicy, Owner, Ownership, Permission, Policy, REQUESTED_TAG, Terms, USER_ARN, User, Users, Verdict,
        canned_actions, canned_policies, decide, is_condition_key, resource, user_policy_warnings,
    };
    pub mod acl {
        pub use storage_core::access::acl::{
            Acl, GRANTS_MAX, Grant, Grantee, ListKind, Ownership, PRIVATE, Permission, PublicIgnored,
        };
    }
    pub mod action {
        pub use storage_core::access::action::{
            ADMIN, BYPASS, OF_POLICIES, READ_METRICS, is_of_object, matches, named, takes_object_arn,
        };
    }
}

pub mod account {
    pub use storage_services::account::{
        ACCOUNTS_BYTES_MAX, ACCOUNTS_CAPACITY_BYTES, AccountAnswer, AccountList, AccountRequest, Accounts, AssumeError,
        Declaration, GivenKey, Holder, KeyChange, KeyRestriction, ListedGroup, ListedKey, ListedPolicy, ListedUser,
        Made, MadeGroup, MadeKey, MadePolicy, MadeUser, ManagedAccounts, ManagedGroup, ManagedKey, ManagedPolicy,
        ManagedUser, NewKey, ReadAgain, ReadUrl, Roster, Secret, SecretError, SessionKeys, SignerError, TokenError,
        Transaction, is_valid_name,
    };
    #[doc(hidden)]
    pub use storage_services::account::{MIGRATION_SOURCE, RESOURCE_SOURCE};
    #[doc(hidden)]
    pub mod grants {
        pub use storage_services::account::grants::{
            Applied, Class, Desired, Granted, Level, Login, Message, Receipt, Refusal, Request, Response, SOURCE,
            Wanted, is_source,
        };
    }
    #[doc(hidden)]
    pub mod members {
        pub use storage_services::account::members::{MemberStatus, Poll, Request, Response, Update};
    }
    #[doc(hidden)]
    pub mod sharing {
        pub use storage_services::account::sharing::{
            Namesakes, OPERATION, Poll, Request, Response, Update, UserDigests, grantees_of_policy,
        };
    }
}

#[doc(hidden)]
pub mod bucket_pattern {
    pub use storage_core::bucket_pattern::{any_matches, matches, selects, wildcards_of};
}

pub mod clock {
    #[doc(hidden)]
    pub use storage_core::clock::poll_interval;
    pub use storage_core::clock::{
        Clock, ClockDoubt, DATE_AHEAD_MAX_MILLIS, HlcClock, ManualClock, SKEW_MAX_MILLIS, SystemClock,
    };
}

pub mod config {
    pub use storage_services::config::{
        AccessKey, AuditBucket, Broker, BucketSettings, ConsoleOidc, ConsoleSettings, EventReceiverSettings, Group,
        Invalid, KeyPlace, Limits, MEMORY_BYTES_MIN, POOL_DRIVES_MAX, PolicySettings, PoolSettings, Problem, REDACTED,
        RateLimit, RateLimits, ReadRateLimits, ReceiverKind, SECRET_BYTES_MIN, SaslMechanism, Settings,
        SubjectPolicies, TierSettings, User, WebIdentity, Webhook, check_access_key, drives_per_set, redact_url,
        scrub_days, split_user, users_of,
    };
}

#[doc(hidden)]
pub mod durable {
    pub use storage_core::durable::{
        ORDINARY, SECRET, TEMPORARY_PREFIX, create_dir, create_dir_all, create_private_dir_all, remove_dir,
        remove_dir_all, remove_file, rename, symlink, write, write_keeping_owner, write_output,
    };
}

pub mod event {
    pub use storage_services::event::{
        Destination, EventBook, EventMessage, EventReceiver, EventRegistry, EventSenders, Notifications, RuleError,
        SendRule, Wanted, receiver_of_consumer,
    };
}

pub mod feed {
    pub use storage_core::feed::{Backlog, Cursor, FeedBatch, FeedEvent, Interest};
    pub mod activity {
        pub use storage_core::feed::activity::{Activity, OPERATION};
    }
    pub mod backlog {
        pub use storage_core::feed::backlog::{Backlog, Interest, QuietSpan, QuietSpans};
    }
    pub mod cursor {
        pub use storage_core::feed::cursor::{DriveLog, Foreign, Position, SetLogs};
    }
    pub mod delivery {
        pub use storage_core::feed::delivery::{
            Backfill, Destination, Destinations, EXCEPTIONS_MAX, Guarantees, ObjectFilter, Progress, ReplicationStatus,
            Selection, Side, Start, Synchronous, fingerprint, status,
        };
    }
    pub mod key_order {
        pub use storage_core::feed::key_order::{Reach, keep};
    }
    pub mod merge {
        pub use storage_core::feed::merge::{Decisions, DriveTail, MergedFeed, SettledChange, UndecidedChange, merge};
    }
    pub mod sets {
        pub use storage_core::feed::sets::{PoolId, SETS_MAX, SetId, StoreCursor};
    }
    pub mod sightings {
        pub use storage_core::feed::sightings::Sightings;
    }
}

pub mod identity {
    pub use storage_core::identity::{
        CaBundle, CertificateSubject, Configs, Error, Identity, IdentityFiles, ServerCertificate, subject_of,
    };
}

pub mod lifecycle {
    pub use storage_core::lifecycle::{
        Covered, Due, Expires, Fate, History, Lifecycle, LifecycleRule, Noncurrent, Transition, TransitionMinimum,
        midnight_after,
    };
}

pub mod listen {
    pub use storage_core::listen::{
        ACCEPT_PAUSE, AbandonedRequest, Accepted, Acceptor, Activity, ConnectionSlot, ConnectionSlots, DRAIN_MAX,
        HANDSHAKE_MAX, ListeningSocket, OpenFileLimit, ReadError, SlotLimits, Stream, TimeoutStream, WatchedRequest,
        bind, http1_server, read_limited,
    };
}

pub mod metrics {
    pub use storage_core::metrics::{
        CALLER_REFUSALS, Distribution, EventCounts, FSYNC_BOUNDS, GROUP_BOUNDS, Histogram, LIFECYCLE_REMOVALS,
        LOGIN_FAILURES, Metrics, MetricsSnapshot, Times,
    };
    pub mod filters {
        pub use storage_core::metrics::filters::{ByFilter, FilterCount, FilterCounts};
    }
    pub mod kept {
        pub use storage_core::metrics::kept::{KeptBytes, KeptShards};
    }
    pub mod memory {
        pub use storage_core::metrics::memory::MemoryMetrics;
    }
}

pub mod node {
    pub use storage_node::{
        OpenOptions, Standby, StartError, StoreNode, TermStore, abandon_pools, check_files, read_pool_map,
        readable_pools,
    };
}

pub mod percent {
    pub use storage_core::percent::{decode_query, encode_component, encode_path};
}

#[doc(hidden)]
pub mod release {
    pub use storage_core::release::{name, set_commit};
}

pub mod seal {
    pub use storage_core::seal::{CustomerKey, DataKey, KeyError, KeyService, Keyring};
    pub mod block {
        pub use storage_core::seal::block::{
            DataKey, KEY_BYTES, PLAIN_BYTES, RANDOM_BYTES, SEALED_BYTES, Unopened, blocks_of, plain_bytes, sealed_bytes,
        };
    }
    pub mod customer {
        pub use storage_core::seal::customer::{CustomerKey, SALT_BYTES};
    }
    pub mod key_file {
        pub use storage_core::seal::key_file::{KeyLine, MasterKey, parse};
    }
    pub mod keyring {
        pub use storage_core::seal::keyring::{HeldKeys, KeyError, Keyring};
    }
    pub mod service {
        pub use storage_core::seal::service::{KeyService, Unopened, describe, open, open_each};
    }
}

#[doc(hidden)]
pub mod shared_buckets {
    pub use storage_core::shared_buckets::{
        Binding, BucketState, BucketStatus, ClassScope, Message, OPERATION, PeerStatus, Request, Response, Scope,
        Status,
    };
    pub mod entry {
        pub use storage_core::shared_buckets::entry::{
            Generations, Register, Setting, SharedBucket, TOMBSTONES_MAX, includes, tombstones_for, trim, union,
        };
    }
    pub mod merge {
        pub use storage_core::shared_buckets::merge::{Step, Usage, merged, next_step, reasserted};
    }
    pub mod notice {
        pub use storage_core::shared_buckets::notice::{Consent, Notice, Obstacle};
    }
    pub mod standing {
        pub use storage_core::shared_buckets::standing::{binding, kept_binding, state};
    }
    pub mod stream {
        pub use storage_core::shared_buckets::stream::{Exchange, Message, PAGE_NOTICES};
    }
}

#[doc(hidden)]
pub mod team_buckets {
    pub use storage_core::team_buckets::{
        Claim, ClaimId, Declared, Limits, OPERATION, Outcome, Reason, Refusal, Request, Response, Retention, Team,
        TeamBucket,
    };
}

pub mod trace {
    pub use storage_core::trace::{TracedWork, Tracer, install};
}

pub mod worker {
    pub use storage_core::worker::{
        Worker, WorkerError, WorkerState, WorkerStatus, Workers, fail, fail_quietly, inherit, postpone, progress,
    };
}
