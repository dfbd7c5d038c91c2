//! The supported items of `isthmus_rule`.
pub use isthmus_rule::{
    Brake, Destination, Dialect, Direction, FarDoc, FileRef, Filter, ForeignDoc, GRANTS_MAX, Grant, PeerDoc, Problem,
    RULES_MAX, Replicate, Rule, RuleSet, SiteDoc, StoreUserDoc, Synchronous, WINDOW_BYTES, WINDOW_VERSIONS,
    link_settings,
};
pub mod accept {
    pub use isthmus_rule::accept::{UnusableField, has_ip_host, parse_bytes, parse_duration, parse_rate};
    pub use isthmus_rule::compat::{Doc, accept};
}
pub mod allow {
    pub use isthmus_rule::allow::{Facts, Permission, Refusal, may, may_apply, may_document, returning};
}
pub mod changes {
    pub use isthmus_rule::changes::{ChangesDoc, EventsDoc};
}
pub mod check {
    pub use isthmus_rule::check::{Checked, Diagnostic, Document, Skipped, Source, Text, check};
    pub mod no_effect {
        pub use isthmus_rule::check::no_effect::REASON;
    }
}
pub mod judge {
    pub use isthmus_rule::compat::{ValidDocument, judge};
    pub use isthmus_rule::judge::{Finding, StoredDocument, judge_request};
}
pub mod migration {
    pub use isthmus_rule::migration::{Desired, DesiredPhase, IAM_EXPORT, MigrationDoc};
}
pub mod plan {
    pub use isthmus_rule::compat::snapshot::generated_rules;
    pub use isthmus_rule::plan::{Change, LinkName, LinkView, links, plan};
}
pub mod refs {
    pub use isthmus_rule::refs::{BadName, CREDENTIALS, MISSING_REASONS, Refs, TlsFiles, named, unusable};
}
pub mod request {
    pub use isthmus_rule::request::Obstacle;
    pub mod drill {
        pub use isthmus_rule::request::drill::{find_obstacle, id, plan, read_spec};
    }
    pub mod job {
        pub use isthmus_rule::request::job::{build_request, find_obstacle, narrow_prefix, read_spec};
    }
}
pub mod resource {
    pub use isthmus_rule::compat::Resource;
    pub use isthmus_rule::resource::{
        API_VERSION, FailoverDrill, Migration, Peer, REQUEST_KINDS, RULE_SET_KINDS, ReplicationJob, ReplicationRule,
        Request, Site, StoreUser, spec_schema,
    };
    pub mod changes {
        pub use isthmus_rule::resource::changes::{Changes, Sqs, Webhook};
    }
    pub mod crd {
        pub use isthmus_rule::resource::crd::{crds, yaml};
    }
    pub mod drill {
        pub use isthmus_rule::resource::drill::{
            Direction, DrillReport, DrillScope, DrillStep, DrillType, FailoverDrill, FailoverDrillSpec,
            FailoverDrillStatus, Objectives, PartitionDrill, SiteLossDrill, SwitchoverDrill, Workload,
        };
    }
    pub mod job {
        pub use isthmus_rule::resource::job::{
            Compare, JobType, ReplicationJob, ReplicationJobSpec, ReplicationJobStatus,
        };
    }
    pub mod migration {
        pub use isthmus_rule::resource::migration::{
            DesiredPhase, MigratedBucket, MigratedBucketStatus, Migration, MigrationSpec, MigrationStatus, OldStore,
        };
    }
    pub mod peer {
        pub use isthmus_rule::resource::peer::{
            Dialect, Inbound, Peer, PeerSpec, PeerStatus, PeerTls, PeerType, Probe, ReplicatorPeer, S3Peer,
        };
    }
    pub mod replication_rule {
        pub use isthmus_rule::resource::replication_rule::{
            Brake, ConditionalWrites, Destination, DestinationStatus, Filter, Forward, Mode, OnTimeout, Ordering,
            Progress, Replicate, ReplicationRule, ReplicationRuleSpec, ReplicationRuleStatus, Source, Synchronous,
            SynchronousPeers, TransferClass,
        };
    }
    pub mod shared {
        pub use isthmus_rule::resource::shared::{Bytes, CaKind, CaRef, CrlRef, Duration, NameRef, Switch};
    }
    pub mod site {
        pub use isthmus_rule::resource::site::{Listener, Site, SiteSpec, SiteStatus, Store, StoreS3};
    }
    pub mod store_user {
        pub use isthmus_rule::resource::store_user::{StoreUser, StoreUserSpec, StoreUserStatus, UserKey};
    }
}
pub mod validate {
    pub use isthmus_rule::compat::{Draft, Mismatch, validate, validate_in};
    pub use isthmus_rule::validate::{NAMESPACE, check_namespace, common_namespace, derive_uid};
}
pub mod watch_directory {
    pub use isthmus_rule::compat::snapshot::{LoadedFolder, Snapshot, read, watch};
    pub use isthmus_rule::snapshot::AcceptedSpec;
    pub use isthmus_rule::watch_directory::{list, read_text};
}
pub mod watch_folder {
    pub use super::watch_directory::{AcceptedSpec, LoadedFolder, Snapshot, list, read, read_text, watch};
}
pub mod watch_kube {
    pub use isthmus_rule::compat::snapshot::{Outputs, watch_cluster as watch};
    pub use isthmus_rule::watch_kube::{Judge, Object, ObjectId, Objects, Packed};
    pub mod cluster {
        pub use isthmus_rule::watch_kube::cluster::{Cluster, Error, KINDS, LEASE, Right, Settings, chain, rights};
    }
    pub mod managers {
        pub use isthmus_rule::watch_kube::managers::list;
    }
    pub mod secrets {
        pub use isthmus_rule::watch_kube::secrets::Secrets;
    }
    pub mod site_file {
        pub use isthmus_rule::watch_kube::site_file::apply;
    }
    pub mod written {
        pub use isthmus_rule::watch_kube::written::PEER_CAS;
    }
}
