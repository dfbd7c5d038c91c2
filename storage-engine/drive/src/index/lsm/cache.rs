//! [`Cache`]: a set-associative cache of SSTable blocks and index pages. Each entry belongs to one small set, so no
//! global LRU list is needed.
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;

/// A cache key: the file number of an SSTable, and the number of a block or index page in that file.
pub type PieceId = (u64, u64);

/// The number of entries in one set of the cache. With only one, collisions would keep a quarter of the pages out of a
/// cache that has room for all.
const WAYS: usize = 8;

pub struct Cache<T> {
    sets: Box<[Mutex<Set<T>>]>,
}

struct Set<T> {
    /// An entry moves forward by one place with each hit, and the last one is evicted.
    held: [Option<(PieceId, Arc<T>)>; WAYS],
    /// The last block or page that was read for this set and not cached.
    passed: Option<PieceId>,
}

impl<T> Set<T> {
    fn find(&mut self, id: PieceId) -> Option<Arc<T>> {
        let at = self.held.iter().position(|way| matches!(way, Some((held, _)) if *held == id))?;
        let ahead = at.saturating_sub(1);
        self.held.swap(at, ahead);
        self.held[ahead].as_ref().map(|(_, piece)| piece.clone())
    }

    fn free_way(&self) -> Option<usize> {
        self.held.iter().position(Option::is_none)
    }
}

impl<T> Cache<T> {
    pub fn with_slots(slots: usize) -> Self {
        let empty = |_| Mutex::new(Set { held: Default::default(), passed: None });
        Cache { sets: (0..slots.div_ceil(WAYS)).map(empty).collect() }
    }

    /// Returns the cached entry, or loads it with `read`.
    ///
    /// An entry only evicts another after two consecutive misses for its set. Scans and random reads therefore leave
    /// hot entries alone, and keep reusing a few buffers that stay in the CPU cache.
    pub fn get<E>(&self, id: PieceId, read: impl FnOnce() -> Result<T, E>) -> Result<Arc<T>, E> {
        let mut set = self.set(id);
        if let Some(piece) = set.find(id) {
            return Ok(piece);
        }
        let is_kept = set.passed.replace(id) == Some(id) || set.free_way().is_some();
        drop(set);
        let piece = Arc::new(read()?);
        if is_kept {
            let mut set = self.set(id);
            // Another thread may have read it meanwhile.
            if set.find(id).is_none() {
                let way = set.free_way().unwrap_or(WAYS - 1);
                set.held[way] = Some((id, piece.clone()));
            }
        }
        Ok(piece)
    }

    /// Drops the entries of a file that has been deleted.
    pub fn evict(&self, file: u64) {
        for set in &self.sets {
            for way in &mut set.lock().held {
                way.take_if(|((of, _), _)| *of == file);
            }
        }
    }

    fn set(&self, (file, piece): PieceId) -> MutexGuard<'_, Set<T>> {
        // The pages of one file get consecutive sets, so that they do not evict each other.
        let at = (file.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) + piece;
        self.sets[at as usize % self.sets.len()].lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_stays_until_another_is_read_twice_in_a_row() {
        let (cache, mut read) = (Cache::with_slots(WAYS), Vec::new());
        for piece in (1..=8).chain([20, 30, 20, 8, 40, 40, 40, 8, 7]) {
            let found = cache.get((0, piece), || {
                read.push(piece);
                Ok::<_, ()>(piece)
            });
            assert_eq!(found, Ok(piece.into()));
        }
        assert_eq!(read[WAYS..], [20, 30, 20, 40, 40, 7]);
    }

    #[test]
    fn the_pages_of_many_files_rarely_collide_while_there_is_room() {
        let cache = Cache::with_slots(2_048);
        let pages = || (1..=20).flat_map(|file| (0..80).map(move |page| (file * file, page)));
        pages().for_each(|id| assert_eq!(cache.get(id, || Ok::<_, ()>(id)), Ok(id.into())));
        let missing = pages().filter(|id| cache.get(*id, || Err(())) != Ok((*id).into())).count();
        assert!(missing < 100, "{missing} of 1,600");
    }

    #[test]
    fn evicting_a_file_frees_its_entries_and_no_others() {
        let cache = Cache::with_slots(1_024);
        let entries = [(1, 0), (1, 1), (2, 0)].map(|id| Arc::downgrade(&cache.get(id, || Ok::<_, ()>(id)).unwrap()));
        cache.evict(1);
        assert_eq!(entries.map(|entry| entry.upgrade().is_some()), [false, false, true]);
    }
}
