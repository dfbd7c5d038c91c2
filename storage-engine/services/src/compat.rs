//! Hidden methods that were released. The product uses the functions that they call.
use crate::account::members::has_members;
use crate::account::sharing::{Request, Response, share_accounts};
use crate::account::{
    Accounts, Credentials, Principal, ReadAgain, Recognition, Roster, UserMark, accounts_for_term, acl_of_object,
    bearer_of, credentials_of, holder_of, mark_of, object_acl_text, principal_of, read_again, recognise, user_of,
};
use crate::event::{Audience, EventRegistry, SendRule, Wanted, can_send, listen_for, with_minio_format};
use bytes::Bytes;
use futures::stream::BoxStream;
use std::sync::Arc;
use storage_core::access::{Acl, User};
use storage_model::version::{AccessList, Hlc};
use storage_object::{Bucket, Error, Objects};

#[deprecated(note = "internal to isthmus")]
impl Accounts {
    pub fn for_term(&self, objects: Objects) -> Accounts {
        accounts_for_term(self, objects)
    }

    pub async fn read_again(&self, read: ReadAgain) {
        read_again(self, read).await;
    }

    pub fn mark_of(&self, name: &str) -> Option<UserMark> {
        mark_of(self, name)
    }

    pub fn recognise(&self, name: &str, mark: &UserMark) -> Recognition {
        recognise(self, name, mark)
    }

    pub fn has_members(&self) -> bool {
        has_members(self)
    }

    pub fn object_acl_text(&self, acl: &Acl, earlier: Option<&AccessList>) -> String {
        object_acl_text(self, acl, earlier)
    }

    pub fn object_acl(&self, list: &AccessList) -> Acl {
        acl_of_object(self, list)
    }

    pub async fn share(&self, request: Request) -> Result<Response, Error> {
        share_accounts(self, request).await
    }
}

#[deprecated(note = "internal to isthmus")]
impl Roster {
    pub fn bearer(&self, token: &str, now_millis: u64) -> Option<Arc<User>> {
        bearer_of(self, token, now_millis)
    }

    pub fn credentials(&self, access_key: &str, token: Option<&str>) -> Credentials {
        credentials_of(self, access_key, token)
    }

    pub fn holder(&self, credentials: &Credentials, now_millis: u64) -> Option<Arc<User>> {
        holder_of(self, credentials, now_millis)
    }

    pub fn principal(&self, credentials: &Credentials, now_millis: u64) -> Option<Principal> {
        principal_of(self, credentials, now_millis)
    }

    pub fn user_of(&self, principal: &Principal, stored: Hlc) -> Option<Arc<User>> {
        user_of(self, principal, stored)
    }
}

#[deprecated(note = "internal to isthmus")]
impl EventRegistry {
    pub async fn listen_for(
        &self,
        audience: Arc<dyn Audience>,
        objects: &Objects,
        buckets: Option<Vec<Bucket>>,
        region: &Arc<str>,
        wanted: Wanted,
    ) -> Result<BoxStream<'static, Bytes>, Error> {
        listen_for(self, audience, objects, buckets, region, wanted).await
    }

    pub fn with_minio_format(self, is_set: bool) -> EventRegistry {
        with_minio_format(self, is_set)
    }

    pub fn can_send(&self, rule: &SendRule) -> bool {
        can_send(self, rule)
    }
}
