//! The supported items of `isthmus_replicator`.
pub use isthmus_replicator::Replicator;
pub mod accepted_documents {
    pub use isthmus_replicator::state::accepted_documents::{AcceptedDocuments, load as restore};
}
pub mod admin {
    pub use isthmus_replicator::admin::{PAGE, VerifyQuery, VersionQuery, local, public};
    pub mod accounts {
        pub use isthmus_replicator::compat::stores::account_routes as routes;
    }
    pub mod commands {
        pub use isthmus_replicator::admin::commands::Refused;
    }
    pub mod explain {}
    pub mod history {
        pub use isthmus_replicator::admin::history::History;
    }
    pub mod page {
        pub use isthmus_replicator::admin::page::{Door, routes};
    }
    pub mod suspend {
        pub use isthmus_replicator::admin::suspend::{Subject, Suspensions};
    }
    pub mod verbs {
        pub use isthmus_replicator::admin::verbs::Refused;
    }
}
pub mod compare {
    pub mod answer {
        pub use isthmus_replicator::compat::compare::answer;
    }
    pub mod buckets {
        pub use isthmus_replicator::outbound::compare::buckets::BucketWatcher;
    }
    pub mod content {
        pub use isthmus_replicator::compat::compare::{answer_content as answer, read_content as read};
    }
    pub mod job {}
    pub mod proof {
        pub use isthmus_replicator::outbound::compare::proof::{Pace, Proof};
    }
    pub mod reconcile {
        pub use isthmus_replicator::compat::compare::Sides;
        pub use isthmus_replicator::outbound::compare::reconcile::{Error, Page};
        pub mod lacking {
            pub use isthmus_replicator::outbound::compare::reconcile::lacking::{Lacking, VersionPlace};
        }
        pub mod walk {
            pub use isthmus_replicator::outbound::compare::reconcile::items::{ItemReader as Walk, Project};
        }
    }
    pub mod verify {
        pub use isthmus_replicator::compat::compare::{Comparison, verify as run};
    }
}
pub mod drill {
    pub use isthmus_replicator::compat::receiver::Drills;
}
pub mod elsewhere {}
pub mod event_settings {
    pub use isthmus_replicator::outbound::event_settings::resolve;
}
pub mod health {}
pub mod import {
    pub use isthmus_replicator::outbound::import::{Difference, Error, Frozen, Import, Progress, Proof, endpoint};
}
pub mod read {
    pub mod lend {
        pub use isthmus_replicator::compat::stores::lend;
        pub use isthmus_replicator::inbound::read::lend::PeerReader;
    }
    pub mod neighbour {
        pub use isthmus_replicator::inbound::read::neighbour::Neighbours;
    }
    pub mod remote_store {
        pub use isthmus_replicator::compat::stores::proxy_reads as answer;
    }
}
pub mod receive {
    pub use isthmus_replicator::compat::receiver::SiteReceiver;
    pub mod stale_pieces {
        pub use isthmus_replicator::compat::forget;
    }
}
pub mod refill {
    pub use isthmus_replicator::outbound::refill::{LinkLosses, Losses, Refill, knows_store};
}
pub mod resources {
    pub use isthmus_replicator::compat::stores::SiteResources;
}
pub mod run {
    pub use isthmus_replicator::outbound::run::{Command, Ended, RunningLink, consumer_name, link_of_consumer};
    pub mod existing {
        pub use isthmus_replicator::outbound::run::existing::{Error, Surveyed, read};
    }
    pub mod feed {
        pub use isthmus_replicator::outbound::run::feed::BATCH;
    }
    pub mod owner {
        pub use isthmus_replicator::compat::stores::own;
        pub use isthmus_replicator::outbound::run::owner::{LinkPath, labels};
    }
    pub mod question {
        pub use isthmus_replicator::outbound::run::question::LinkQuestion;
    }
    pub mod recreated {}
    pub mod removal {}
}
pub mod send {
    pub mod attempts {}
    pub mod claim {
        pub use isthmus_replicator::outbound::send::claim::{Claimed, Claims, LinkClaim, Terms, WantedLink};
    }
    pub mod endpoint {
        pub use isthmus_replicator::outbound::send::endpoint::endpoint;
    }
    pub mod far_end {
        pub use isthmus_replicator::outbound::send::far_end::{Far, FarEnd};
    }
    pub mod foreign {
        pub use isthmus_replicator::outbound::send::foreign::{End, give_up, push};
        pub mod align {
            pub use isthmus_replicator::outbound::send::foreign::align::{Ours, Theirs, markers};
        }
        pub mod compare {
            pub use isthmus_replicator::compat::compare::{Here, compare_target_page as page};
            pub use isthmus_replicator::outbound::send::foreign::compare::{Error, PAGE_MAX, items};
        }
        pub mod gate {
            pub use isthmus_replicator::compat::stores::Gate;
        }
    }
    pub mod import {
        pub use isthmus_replicator::outbound::send::import::{
            Difference, Error, Frozen, Importer, Kind, Memory, Proof, Remote,
        };
    }
    pub mod limits {
        pub use isthmus_replicator::outbound::send::limits::{JobLimit, LinkLimits, SiteLimits};
    }
    pub mod line {
        pub use isthmus_replicator::outbound::send::line::{ConnectionState, Line, Standing, keep};
    }
    pub mod push {
        pub use isthmus_replicator::outbound::send::push::{Pushed, Route, consumer_name, link_name, link_of_consumer};
    }
}
pub mod store_users {
    pub use isthmus_replicator::compat::bring;
}
