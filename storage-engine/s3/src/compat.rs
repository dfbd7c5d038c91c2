//! Hidden methods that were released. The product uses the functions that they call.
use crate::admin::{AdminCall, event_targets};
use crate::bucket::provision::endpoint::{EndpointSettings, endpoint_settings};
use crate::bucket::provision::{Provisioner, answer_sharing, answer_teams};
use crate::remote_upload::{Reply, Request, serve_upload};
use crate::security::access::caller::{
    AccessQuestion, Caller, Decision, check_without_bucket, confine_to, is_denied, named_folders, record_verdict,
};
use crate::server::gate::{RequestGate, serve_drills_of, sharing_failures_of};
use futures::future::BoxFuture;
use storage_core::{shared_buckets, team_buckets};
use storage_object::{Error, Objects};

#[deprecated(note = "internal to isthmus")]
impl AdminCall {
    pub fn event_targets(&self, bucket: &str) -> std::collections::BTreeMap<String, String> {
        event_targets(self, bucket)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Provisioner {
    pub fn share_buckets(
        &self,
        request: shared_buckets::Request,
    ) -> futures::future::BoxFuture<'_, Result<shared_buckets::Response, Error>> {
        answer_sharing(self, request)
    }

    pub fn team_buckets(
        &self,
        request: team_buckets::Request,
    ) -> futures::future::BoxFuture<'_, Result<team_buckets::Response, Error>> {
        answer_teams(self, request)
    }

    pub async fn endpoint(&self) -> Result<EndpointSettings, Error> {
        endpoint_settings(self).await
    }

    pub fn serve_upload(&self, request: Request) -> BoxFuture<'_, Reply> {
        serve_upload(self, request)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Caller {
    pub fn confine_to(&mut self, bucket: &str) {
        confine_to(self, bucket);
    }

    pub fn is_denied(&self, action: &str) -> bool {
        is_denied(self, action)
    }

    pub fn record_verdict(&self, verdict: &str) {
        record_verdict(self, verdict);
    }

    pub fn check_without_bucket(&self, question: &AccessQuestion) -> Decision {
        check_without_bucket(self, question)
    }

    pub fn named_folders(&self, limit: usize) -> Vec<(String, String)> {
        named_folders(self, limit)
    }
}

#[deprecated(note = "internal to isthmus")]
impl RequestGate {
    pub fn sharing_failures_of(self, other: &RequestGate) -> RequestGate {
        sharing_failures_of(self, other)
    }

    pub fn serve_drills_of(&self, objects: &Objects) {
        serve_drills_of(self, objects);
    }
}
