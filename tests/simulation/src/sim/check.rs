//! Invariants that the simulation checks during a run: checkpoints, reported lag and resource bounds.
use super::nulls::{has_arrived, is_null_key};
use super::oracle::covers;
use super::site::Run;
use super::world::World;
use isthmus_backend::Cursor;
use isthmus_link::{RowState, Settings, includes, to_send};
use storage_model::version::Version;

/// A link may exceed its bound by the batch that was being read.
const BATCH: u64 = 16;
/// The bound on versions taken in, as a multiple of the window.
const INTAKE_WINDOWS: u64 = 4;

impl World {
    /// Versions at `site` that the link must send to `peer` and that are not there yet, with their position in the
    /// feed.
    fn missing(&self, site: usize, peer: usize, settings: &Settings) -> impl Iterator<Item = (u64, &Version)> {
        let (here, there) = (&self.sites[site], &self.sites[peer]);
        here.store.versions().filter(move |(_, v)| {
            let held = there.store.get(&v.key, v.id);
            let is_there =
                |part: &Version| if is_null_key(&v.key) { has_arrived(&there.store, part) } else { covers(held, part) };
            held != Some(*v) && includes(settings, v) && to_send(settings, v).is_some_and(|part| !is_there(&part))
        })
    }

    /// A checkpoint never passes a version that is neither at the peer nor in a row; a floor never passes one that is
    /// not at the peer.
    pub fn check_checkpoint(&self, site: usize, peer: usize) -> Result<(), String> {
        let Some(journaled) = self.sites[site].journal.get(&peer) else { return Ok(()) };
        let is_ahead =
            |r: &isthmus_link::Row| r.state == RowState::Parked && r.reason == isthmus_link::Reason::ClockAhead;
        if let Some(row) = journaled.rows.values().find(|r| is_ahead(r)) {
            return Err(format!("{site}→{peer}: {row:?} is parked though it only waits for its time"));
        }
        let settings = self.settings(site, peer);
        let reach = journaled.checkpoint.reach.as_ref();
        let is_covered = reach.is_none_or(|r| r.existing.is_none() && r.covered.as_ref() == Some(&settings.scope()));
        // Peers cannot know what a lost disk held before they have compared.
        if self.sites[peer].is_damaged || !is_covered {
            return Ok(());
        }
        let position = |cursor: &Option<Cursor>| self.sites[site].store.position(cursor.as_ref());
        let (cursor, floor) = (position(&journaled.checkpoint.cursor), position(&journaled.checkpoint.floor));
        for (lsn, v) in self.missing(site, peer, &settings) {
            let what = if lsn <= floor {
                "floor"
            } else if lsn <= cursor && !journaled.rows.contains_key(&(v.key.clone(), v.id)) {
                "checkpoint, without a row,"
            } else {
                continue;
            };
            return Err(format!(
                "{site}→{peer}: the {what} passed {} {} at {lsn}, which is not at the peer",
                v.key, v.id
            ));
        }
        Ok(())
    }

    /// A link never reports that nothing is pending while something is, and never reports it as younger than it is.
    pub fn check_shown(&self, run: Run) -> Result<(), String> {
        let here = &self.sites[run.site];
        let Some(running) = self.runs.get(&run) else { return Ok(()) };
        let is_current = here.owners.get(&run.peer) == Some(&run.owner);
        if running.link.survey().is_some() || self.sites[run.peer].is_damaged || !is_current {
            return Ok(());
        }
        let behind = here.store.backlog(running.link.cursor(), &running.settings.interest());
        let shown = running.link.shown(self.local(run.site));
        let oldest = [shown.oldest_pending, behind.oldest_pending_since].into_iter().flatten().min();
        for (lsn, v) in self.missing(run.site, run.peer, &running.settings) {
            let where_ = || format!("{}→{}: {} {} at {lsn} is not at the peer", run.site, run.peer, v.key, v.id);
            let Some(oldest) = oldest.filter(|_| shown.pending_versions + behind.versions > 0) else {
                return Err(format!("{}, but nothing is shown as pending", where_()));
            };
            let since = here.store.pending_since(&v.key, v.id).unwrap_or(0);
            if since < oldest && !here.has_lost_feed {
                return Err(format!("{} since {since}, and {oldest} is shown as the oldest", where_()));
            }
        }
        Ok(())
    }

    /// A link never takes in more than its window allows, however much is waiting.
    pub fn check_bounds(&self, run: Run) -> Result<(), String> {
        let Some(running) = self.runs.get(&run) else { return Ok(()) };
        let shown = running.link.shown(self.local(run.site));
        let others = shown.retry_versions + shown.parked_versions + shown.existing_versions;
        let live = shown.pending_versions.saturating_sub(others);
        let most = self.options.window_versions as u64 * INTAKE_WINDOWS + BATCH;
        if live > most {
            return Err(format!("{}→{}: {live} versions are held, {most} may be", run.site, run.peer));
        }
        Ok(())
    }
}
