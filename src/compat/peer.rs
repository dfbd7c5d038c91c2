//! The supported items of `isthmus_peer`.
pub use isthmus_peer::{Ack, Incoming, MaySend, Outgoing, Portion, Receiver};
pub mod client {
    pub use isthmus_peer::client::{Connection, Dial, DialError, Drilling, Error, PeerClient, Target};
}
pub mod connection {
    pub use isthmus_peer::connection::{
        DATA_BYTES_MAX, Ended, FrameReader, HANDSHAKE_MAX, INLINE_BYTES_MAX, Outbox, Outgoing, PING_INTERVAL,
        SENDER_SILENCE_MAX, SILENCE_MAX, Window, check, data_bytes, outbox,
    };
}
pub mod frame {
    pub use isthmus_peer::frame::{
        BUCKETS, CONTENTS, CREDIT_PER_FRAME, DECIDES, DRILLS, ENCRYPTS, Error, FEATURES_MAX, FRAME_BYTES_MAX, Frame,
        Hello, LINKS_MAX, LIVE_DRILLS, Message, ONE_WAY_DRILLS, PIECES, PIECES_MAX, PROTECTS, PROTOCOL_VERSION, Put,
        PutBody, READS, RECONCILES, RETURNS, UNDELETES, Windows, credit_cost, frame_bytes, make_room, on_stream,
        with_room_for,
    };
    pub mod bucket {
        pub use isthmus_peer::frame::bucket::{BucketAsk, BucketState};
    }
    pub mod content {
        pub use isthmus_peer::frame::content::{ASKED_BYTES_MAX, Content, ContentAsk, SPAN_BYTES_MAX, SPANS_MAX, Span};
    }
    pub mod drill {
        pub use isthmus_peer::frame::drill::{Act, DrillAsk, DrillState, LiveLink};
    }
    pub mod read {
        pub use isthmus_peer::frame::read::{READ_BYTES_MAX, ReadAnswer, ReadRequest};
    }
    pub mod reconcile {
        pub use isthmus_peer::frame::reconcile::{Answer, ITEMS_MAX, Question, RANGES_MAX};
    }
    pub mod roles {
        pub use isthmus_peer::frame::roles::{ROLES_MAX, RoleNews};
    }
    pub mod store {
        pub use isthmus_peer::frame::store::{StoreMark, StoreNews};
    }
}
pub mod server {
    pub use isthmus_peer::server::{Counters, KnownPeer, Listen, Refusal, Resolver, Server, Settings};
}
pub mod visit {
    pub use isthmus_peer::visit::{
        ASK, CALL_MAX, Channel, Host, JOIN, NoAnswer, Reception, VISIT_MAX, Visitor, ask, check, settings_for_peers,
        settings_for_strangers, settings_to_join,
    };
}
