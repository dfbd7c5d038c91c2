//! The supported items of `storage_api`.
pub use storage_api::{
    BucketInfo, DeadBytes, DrainReport, DrillReply, DrillRequest, DriveHealth, LostEntry, LostList, PieceRequest,
    PoolList, PoolReport, PoolRequest, RemoteAnswer, RemoteRead, SetReport, ShownCertificate, StoreHealth,
};
pub mod bucket {
    pub use storage_api::bucket::BucketInfo;
}
pub mod drill {
    pub use storage_api::drill::{OBJECT_BYTES_MAX, PREFIX, check_scope, is_id, place};
}
pub mod framing {
    pub use storage_api::framing::{MESSAGE_BYTES_MAX, MessageReader, append, framed};
}
pub mod health {
    pub use storage_api::health::{DeadBytes, DriveHealth, ShownCertificate, StoreHealth};
}
pub mod lost {
    pub use storage_api::lost::{LostEntry, LostList};
}
pub mod message {
    pub use storage_api::message::{
        AUDIT_HEADER, AUDIT_OPERATION, ApiAnswer, ApiCall, ApiReply, ApiRequest, ERROR_TRAILER, PATH_PREFIX,
        PROTOCOL_VERSION, UNKNOWN_OPERATION, error_from_bytes, error_to_bytes, event_from_bytes, event_to_bytes,
        status_of,
    };
    pub mod drill {
        pub use storage_api::message::drill::{DrillReply, DrillRequest};
    }
    pub mod piece {
        pub use storage_api::message::piece::PieceRequest;
    }
    pub mod remote {
        pub use storage_api::message::remote::{RemoteAnswer, RemoteRead};
    }
}
pub mod pool_admin {
    pub use storage_api::pool_admin::{PoolList, PoolRequest};
}
pub mod pools {
    pub use storage_api::pools::{DrainReport, PoolReport, SetReport};
}
pub mod remote {
    pub use storage_api::remote::RemoteReads;
}
pub mod serve {
    pub use storage_api::serve::{
        ApiServer, ApiSettings, FRAME_BYTES, KEEP_ALIVE, REQUESTS_MAX, SILENCE_MAX, STREAM_WINDOW_BYTES,
    };
}
