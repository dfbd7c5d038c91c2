//! The openraft type configuration, and short names for the types derived from it.

use openraft::{EmptyNode, EntryPayload};
use serde_json::Value;

openraft::declare_raft_types!(pub(crate) Types: D = Value, R = (), Node = EmptyNode);

type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;

pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Entry = openraft::Entry<LeaderId, EntryPayload<Value, Membership>>;
pub(crate) type Membership = openraft::Membership<u64, EmptyNode>;
pub(crate) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(crate) type Snapshot = openraft::Snapshot<LeaderId, Membership, Option<Value>>;
