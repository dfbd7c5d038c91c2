//! Hidden methods that were released. The product uses the functions that they call.
use crate::s3::distance::Distance;
use crate::s3::list::keys_after;
use crate::s3::probe::can_store;
use crate::s3::rest::{Rest, distance_of};
use crate::s3::{Error, Target, is_about_credentials, is_distant, plan_uploads, streams_bodies};

#[deprecated(note = "internal to isthmus")]
impl Target {
    pub fn is_distant(&self) -> bool {
        is_distant(self)
    }

    pub fn plan_uploads(&self) -> usize {
        plan_uploads(self)
    }

    pub fn streams_bodies(&self) -> bool {
        streams_bodies(self)
    }

    pub async fn keys_after(&self, prefix: &str, after: &str) -> Result<(Vec<String>, bool), Error> {
        keys_after(self, prefix, after).await
    }

    pub async fn can_store(&self, key: &str, prefix: &str, now_millis: u64) -> Result<bool, Error> {
        can_store(self, key, prefix, now_millis).await
    }
}

#[deprecated(note = "internal to isthmus")]
impl Error {
    pub fn is_about_credentials(&self) -> bool {
        is_about_credentials(self)
    }
}

#[deprecated(note = "internal to isthmus")]
impl Rest {
    pub fn distance(&self) -> &Distance {
        distance_of(self)
    }
}
