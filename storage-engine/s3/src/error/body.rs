//! The errors that can end the reading of a request's body, and their S3 error codes.
use s3s::{S3Error, s3_error};
use std::io;

/// A request waited too long for memory.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("The store's memory budget for requests is exhausted. Retry later, or send fewer large requests at once.")]
pub struct NoMemory;

impl From<NoMemory> for S3Error {
    fn from(error: NoMemory) -> S3Error {
        s3_error!(SlowDown, "{error}")
    }
}

impl From<NoMemory> for io::Error {
    fn from(error: NoMemory) -> io::Error {
        // `request::body::classify` recognises the error by its code.
        io::Error::new(io::ErrorKind::OutOfMemory, format!("NoMemory: {error}"))
    }
}

/// The error for a body of unknown length that turned out to be too small or too large.
#[derive(Clone, Copy, Debug, thiserror::Error)]
pub enum WrongSize {
    #[error("Your proposed upload is smaller than the minimum allowed object size.")]
    TooSmall,
    #[error("Your proposed upload exceeds the maximum allowed object size.")]
    TooLarge,
}

impl WrongSize {
    /// Returns the S3 error if `error` was caused by a body that is too small or too large.
    pub fn of(error: &io::Error) -> Option<S3Error> {
        let size = error.get_ref()?.downcast_ref::<WrongSize>()?;
        Some(match size {
            WrongSize::TooSmall => s3_error!(EntityTooSmall, "{size}"),
            WrongSize::TooLarge => s3_error!(EntityTooLarge, "{size}"),
        })
    }
}
