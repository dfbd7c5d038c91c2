//! The S3 side of a [direct transfer](storage_object::direct), on the node that has the client's connection.
//!
//! These functions must run in the task of that connection, because they use its memory account.
pub use super::server::rates::allowance::{Allowance, AllowanceRequest, AllowanceSource, keep_to_limits};

use super::request::body::{incoming, object_data, outgoing};
use super::request::{checksum, dropped};
use super::security::auth;
use super::server::budget::Account;
use super::server::codec;
use super::server::host::Domains;
use super::server::pace::{PACE_LIMIT, paced_body};
use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Method, Request, Uri};
use s3s::auth::SimpleAuth;
use s3s::route::S3Route;
use s3s::{Body, S3, S3Request, S3Response, S3Result};
use std::io;
use storage_object::direct::{ReadOrder, WriteOrder, WrittenBody};
use storage_object::{Error, Objects};
use storage_services::account::Accounts;
use tokio::sync::mpsc;

/// Charges a transfer's memory to the access key of its request. The primary verifies the key before it orders a transfer.
pub fn note_sender(request: &Parts) {
    Account::note_user(auth::access_key(request));
}

/// Starts the download of an order. Returns `None` if its first bytes cannot be read.
pub fn download(objects: &Objects, order: ReadOrder) -> BoxFuture<'_, Option<Body>> {
    Box::pin(async move { outgoing(&objects.direct.open_ordered(&order)?, order.range).await.ok().map(Body::from) })
}

/// Returns the secret key with which a request claims to be signed. Its chunks cannot be verified without it.
pub fn secret_of(accounts: &Accounts, request: &Parts, now_millis: u64) -> Option<String> {
    accounts.now().secret(auth::access_key(request), now_millis)
}

/// Verifies and stores the body of a request that the primary has authorized. Returns `None`, without reading the body, if
/// this node cannot do that.
pub fn upload<'a>(
    objects: &'a Objects,
    domains: &'a [String],
    request: Request<UnsyncBoxBody<Bytes, io::Error>>,
    secret: Option<String>,
    order: WriteOrder,
) -> BoxFuture<'a, Option<Result<WrittenBody, Error>>> {
    Box::pin(async move {
        let (mut head, body) = request.into_parts();
        auth::note_session_token(&mut head);
        auth::sort_signed_headers(&mut head.headers);
        dropped::put_back(&mut head, true);
        let (verified, mut receive) = mpsc::channel(1);
        let mut service = codec::builder(NoOperations);
        service.set_host(Domains::new(domains));
        service.set_auth(
            secret.map_or_else(SimpleAuth::new, |secret| SimpleAuth::from_single(auth::access_key(&head), secret)),
        );
        service.set_route(Verified(verified));
        let body = Body::http_body_unsync(paced_body(body, PACE_LIMIT).0);
        service.build().call(Request::from_parts(head, body)).await.ok()?;
        let S3Request { input, headers, trailing_headers, .. } = receive.try_recv().ok()?;
        let (claims, announced) = checksum::expect(&headers, trailing_headers).ok()?;
        if claims.trailer.is_some() != order.has_trailer {
            return None;
        }
        let body = incoming(Some(input.into()), order.size_bytes, announced);
        objects.direct.store_ordered(order, claims, object_data(body)).await
    })
}

struct NoOperations;

impl S3 for NoOperations {}

/// Takes a request out of `s3s` after its signature is verified. Its body then decodes and verifies itself as it is read.
struct Verified(mpsc::Sender<S3Request<Body>>);

#[async_trait::async_trait]
impl S3Route for Verified {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, _: &mut Extensions) -> bool {
        true
    }

    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        drop(self.0.try_send(request));
        Ok(S3Response::new(Body::empty()))
    }
}
