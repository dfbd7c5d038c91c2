//! [`Cache`]: pieces of files that were read lately. Each piece has one slot, so nothing has to be sorted by age.
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of a file, and of a piece in it.
pub type PieceId = (u64, u64);

pub struct Cache<T>(Box<[Mutex<Option<(PieceId, Arc<T>)>>]>);

impl<T> Cache<T> {
    pub fn with_slots(slots: usize) -> Self {
        Cache((0..slots).map(|_| Mutex::default()).collect())
    }

    /// The piece; `read` gets it if it is not here.
    pub fn get<E>(&self, id: PieceId, read: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        if let Some((_, piece)) = self.slot(id).as_ref().filter(|(held, _)| *held == id) {
            return Ok(piece.clone());
        }
        let piece = Arc::new(read()?);
        *self.slot(id) = Some((id, piece.clone()));
        Ok(piece)
    }

    fn slot(&self, (file, piece): PieceId) -> MutexGuard<'_, Option<(PieceId, Arc<T>)>> {
        // The pieces of one file stand side by side, so that they do not push each other out.
        let at = (file.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) + piece;
        self.0[at as usize % self.0.len()].lock().unwrap_or_else(PoisonError::into_inner)
    }
}
