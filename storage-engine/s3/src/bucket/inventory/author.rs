//! The author of an inventory: the user who configured it. The inventory runs only while that user has permission to
//! configure it.
use super::Inventory;
use crate::handler::S3Handler;
use crate::security::access::ongoing::{self, RequestContext};
use s3s::{S3Request, S3Result, s3_error};
use serde::{Deserialize, Serialize};
use storage_model::version::Hlc;
use storage_object::Error;
use storage_services::account::Principal;

/// The contexts of all inventories of a bucket must fit into one bucket configuration.
const CONTEXT_BYTES_MAX: usize = 2 << 10;

/// The user who set an inventory configuration, with the time and context of that request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    /// The user who configured the inventory, or `None` for an anonymous client.
    principal: Option<Principal>,
    hlc: u64,
    context: RequestContext,
}

impl Author {
    /// Records the sender of an authorized request as the author of an inventory configuration.
    ///
    /// # Errors
    /// 403 if the credentials were revoked meanwhile; 400 if the context is too large to store.
    pub fn of<T>(handler: &S3Handler, request: &S3Request<T>) -> S3Result<Author> {
        let (credentials, context) = ongoing::capture(handler, request)?;
        if context.bytes() > CONTEXT_BYTES_MAX {
            return Err(s3_error!(InvalidRequest, "The request headers are too large; shorten User-Agent or Referer."));
        }
        let principal = credentials.map(|credentials| {
            let principal = handler.accounts.now().principal(&credentials, handler.objects.now_millis());
            principal.ok_or_else(|| s3_error!(AccessDenied, "Access Denied"))
        });
        Ok(Author { principal: principal.transpose()?, hlc: handler.objects.clock.present().bits(), context })
    }

    /// Checks that the author still has the permissions that setting the inventory required.
    ///
    /// # Errors
    /// [`Error::Invalid`] names what is missing. [`Error::NoSuchBucket`], [`Error::Unavailable`].
    pub(super) async fn check(
        &self,
        handler: &S3Handler,
        bucket: &str,
        id: &str,
        inventory: &Inventory,
    ) -> Result<(), Error> {
        let who = self.principal.as_ref().map_or("an anonymous client".into(), |principal| format!("user {principal}"));
        let refused =
            |why: &str| Error::Invalid(format!("{who} set it and {why}; set it again as another user, or delete it"));
        let user = self.principal.as_ref().map(|principal| {
            let user = handler.accounts.now().user_of(principal, Hlc::from_bits(self.hlc));
            user.ok_or_else(|| refused("has since been disabled or removed"))
        });
        let (user, prefix) = (user.transpose()?, inventory.folder(bucket, id));
        for (action, target) in [
            ("s3:PutInventoryConfiguration", (bucket, None)),
            ("s3:PutObject", (inventory.destination.as_str(), Some(prefix.as_str()))),
        ] {
            if !self.context.allows(handler, user.as_deref(), action, target).await? {
                return Err(refused(&format!("no longer has {action} on bucket {}", target.0)));
            }
        }
        Ok(())
    }
}
