//! Simulates a link's backfill, which rereads the change feed or compares keys with the peer.
//!
//! Comparisons use the production code (`src/link/src/reconcile.rs`, `src/link/src/project.rs`). Each request and response
//! crosses the simulated network and may be lost, and the stores may change between requests.
use super::fault::Fault;
use super::nulls::is_null_key;
use super::options::Topology;
use super::site::Run;
use super::world::{Scheduled, World};
use isthmus_backend::Cursor;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Descent, Difference, Digest, Item, KeyRange, RangeQuestion, between};
use isthmus_link::{BackfillScan, Change, Event};
use std::sync::Arc;
use storage_model::version::{Tags, Version, VersionId};

/// Changes per read of the feed, and items per compared page: small, so that several are needed.
const BATCH: usize = 16;
const PAGE_ITEMS: usize = 48;
/// The most items in one answer.
const ITEMS_MAX: usize = 20;
/// A page that gets no answer is compared again after this long.
const PAUSE_MS: u64 = 5_000;

/// How far a second reading has come.
#[derive(Debug)]
pub struct Reading {
    pub number: u64,
    survey: BackfillScan,
    page: Option<(Descent, Option<String>)>,
}

/// The peer's answer to a question.
#[derive(Clone, Debug)]
pub enum SurveyAnswer {
    Digests(Vec<Digest>),
    Items { items: Vec<Item>, is_last: bool },
}

impl World {
    /// Starts another reading for a link, or ends the current one.
    pub fn survey(&mut self, run: Run, survey: Option<BackfillScan>) {
        let running = self.running(run);
        running.surveys += 1;
        let number = running.surveys;
        running.survey = survey.map(|survey| Reading { number, survey, page: None });
        if let Some(reading) = &running.survey {
            let fault = if reading.survey.compares { Fault::Compared } else { Fault::Existing };
            self.faults.fire(fault);
            self.soon(20, Scheduled::BackfillScan { run, number });
        }
    }

    /// The reading with this number, if it is still current.
    fn reading(&mut self, run: Run, number: u64) -> Option<&mut Reading> {
        self.runs.get_mut(&run)?.survey.as_mut().filter(|reading| reading.number == number)
    }

    /// Continues a reading: the next batch of the feed, or the next page of keys.
    pub fn continue_survey(&mut self, run: Run, number: u64) -> Result<(), String> {
        let Some(reading) = self.reading(run, number) else { return Ok(()) };
        let survey = reading.survey.clone();
        let store = &self.sites[run.site].store;
        if survey.compares {
            let descent = self.page(run, &survey);
            if let Some(reading) = self.reading(run, number) {
                reading.page = Some(descent);
            }
            return self.ask(run, number);
        }
        if !store.knows(survey.cursor.as_ref()) {
            return self.expired(run);
        }
        let (events, cursor) = store.changes(survey.cursor.as_ref(), BATCH);
        let is_last = events.is_empty() || store.position(Some(&cursor)) >= store.position(Some(&survey.until));
        let changes = events.into_iter().map(|e| Change {
            version: Arc::new(e.version),
            pending_since: e.pending_since,
            traceparent: None,
        });
        self.hand_in(run, number, changes.collect(), cursor, is_last)
    }

    /// The link's cursor has expired in the store.
    pub fn expired(&mut self, run: Run) -> Result<(), String> {
        self.faults.fire(Fault::CursorExpired);
        self.running(run).is_read_due = false;
        let head = self.sites[run.site].store.head();
        self.step(run, Event::Expired { head })
    }

    /// Hands what a reading found to the link.
    fn hand_in(
        &mut self,
        run: Run,
        number: u64,
        changes: Vec<Change>,
        cursor: Cursor,
        is_last: bool,
    ) -> Result<(), String> {
        self.work += 1;
        if let Some(reading) = self.reading(run, number) {
            (reading.survey.cursor, reading.page) = (Some(cursor.clone()), None);
        }
        self.step(run, Event::Existing { changes, cursor, is_last })?;
        match self.reading(run, number) {
            Some(_) if is_last => self.running(run).survey = None,
            Some(_) => self.soon(20, Scheduled::BackfillScan { run, number }),
            None => {}
        }
        Ok(())
    }

    /// What the link's rule compares.
    fn projection(&self, run: Run) -> Projection {
        Projection::of(&self.runs[&run].settings)
    }
    fn items(&self, site: usize, range: &KeyRange, project: impl Fn(&Version) -> Option<Item>) -> Vec<Item> {
        let held = self.sites[site].store.versions().map(|(_, v)| v).filter(|v| range.contains(&v.key));
        held.filter_map(project).collect()
    }

    /// The next page to compare; it ends after the last version of a key.
    fn page(&self, run: Run, survey: &BackfillScan) -> (Descent, Option<String>) {
        let projection = self.projection(run);
        let after = survey.cursor.as_ref().map(|cursor| String::from_utf8_lossy(&cursor.0).into_owned());
        let mut range = KeyRange { after, upto: None };
        let mut items = self.items(run.site, &range, |v| projection.item(v));
        if items.len() > PAGE_ITEMS {
            let last = items[PAGE_ITEMS - 1].key.clone();
            items.retain(|item| item.key <= last);
            range.upto = Some(last);
        }
        let end = range.upto.clone();
        (Descent::new(range, items), end)
    }

    /// Sends the next question, or finishes the page.
    fn ask(&mut self, run: Run, number: u64) -> Result<(), String> {
        let Some(reading) = self.reading(run, number) else { return Ok(()) };
        let Some((descent, _)) = &reading.page else { return Ok(()) };
        let Some(ask) = descent.ask() else { return self.finish_page(run, number) };
        // If a message is lost, the page is compared again; the old question then no longer matches.
        self.at(self.now + PAUSE_MS + 4 * self.options.delay_ms, Scheduled::AskAgain { run, number, ask: ask.clone() });
        let is_cut = self.is_parted(run.site, run.peer) || !self.sites[run.peer].is_up;
        if !is_cut && (self.is_healing || !self.rng.chance(self.options.lost)) {
            self.deliver_later(run.site, run.peer, Scheduled::Question { run, number, ask });
        }
        Ok(())
    }

    /// If no answer came, compares the page again.
    pub fn ask_again(&mut self, run: Run, number: u64, asked: &RangeQuestion) -> Result<(), String> {
        let Some(reading) = self.reading(run, number) else { return Ok(()) };
        let waits = reading.page.as_ref().is_some_and(|(descent, _)| descent.ask().as_ref() == Some(asked));
        if waits { self.continue_survey(run, number) } else { Ok(()) }
    }

    /// The peer answers with what it holds now.
    pub fn on_question(&mut self, run: Run, number: u64, ask: RangeQuestion) {
        if !self.sites[run.peer].is_up || self.is_parted(run.peer, run.site) || !self.runs.contains_key(&run) {
            return;
        }
        let projection = self.projection(run);
        let answer = match &ask {
            RangeQuestion::Digests(ranges) => {
                let digest = |range| Digest::of(&self.items(run.peer, range, |v| projection.answer(v)));
                SurveyAnswer::Digests(ranges.iter().map(digest).collect())
            }
            RangeQuestion::Items { range, behind } => {
                let mut items = self.items(run.peer, range, |v| projection.answer(v));
                items.sort();
                let is_behind = |i: &Item, b: &(String, VersionId)| (&i.key, i.version_id) > (&b.0, b.1);
                items.retain(|item| behind.as_ref().is_none_or(|b| is_behind(item, b)));
                let is_last = items.len() <= ITEMS_MAX;
                items.truncate(ITEMS_MAX);
                SurveyAnswer::Items { items, is_last }
            }
        };
        self.deliver_later(run.peer, run.site, Scheduled::SurveyAnswer { run, number, ask, answer });
    }

    /// Takes an answer, if it belongs to the open question.
    pub fn on_answer(
        &mut self,
        run: Run,
        number: u64,
        ask: &RangeQuestion,
        answer: SurveyAnswer,
    ) -> Result<(), String> {
        let Some(reading) = self.reading(run, number) else { return Ok(()) };
        let Some((descent, _)) = &mut reading.page else { return Ok(()) };
        if descent.ask().as_ref() != Some(ask) {
            return Ok(());
        }
        let fits = match answer {
            SurveyAnswer::Digests(digests) => descent.digests(&digests),
            SurveyAnswer::Items { items, is_last } => descent.items(items, is_last),
        };
        fits.map_err(|misfit| format!("{}→{}: {misfit}", run.site, run.peer))?;
        self.ask(run, number)
    }

    /// A page is finished: the link takes in what the peer lacks.
    fn finish_page(&mut self, run: Run, number: u64) -> Result<(), String> {
        let Some(reading) = self.reading(run, number) else { return Ok(()) };
        let Some((descent, end)) = reading.page.take() else { return Ok(()) };
        let until = reading.survey.until.clone();
        let changes = self.lacking(run, descent.differences());
        let is_last = end.is_none();
        let cursor = end.map_or(until, |key| Cursor(key.into_bytes().into()));
        self.hand_in(run, number, changes, cursor, is_last)
    }

    /// The versions that differ, as this site holds them. What only the peer has is never fetched.
    fn lacking(&self, run: Run, differences: Vec<Difference>) -> Vec<Change> {
        let store = &self.sites[run.site].store;
        let held = differences.into_iter().filter_map(|difference| match difference {
            Difference::OnlyHere { key, version_id, .. } | Difference::Unlike { key, version_id, .. } => {
                store.get(&key, version_id)
            }
            Difference::OnlyThere { .. } => None,
        });
        let change = |v: &Version| Change {
            version: Arc::new(v.clone()),
            pending_since: v.max_hlc().millis(),
            traceparent: None,
        };
        held.map(change).collect()
    }

    /// A comparison finds no null version that the peer lacks, in whichever form each side holds it.
    pub fn check_nulls_compare_equal(&self, run: Run) -> Result<(), String> {
        let projection = self.projection(run);
        let sorted = |mut items: Vec<Item>| {
            items.retain(|item| is_null_key(&item.key));
            items.sort();
            items
        };
        let here = sorted(self.items(run.site, &KeyRange::default(), |v| projection.item(v)));
        let there = sorted(self.items(run.peer, &KeyRange::default(), |v| projection.answer(v)));
        // Without permanent deletes, or with tags from a site that reaches one side only, the two differ by design.
        let must_match = self.options.topology != Topology::Filtered;
        // So does a tag that the receiver of a one-way link has changed.
        let is_retagged = |difference: &Difference| {
            let (peer, is_unlike) = (&self.sites[run.peer], matches!(difference, Difference::Unlike { .. }));
            let mut tags = peer.store.versions_of(difference.place().0).filter_map(|version| version.tags.as_ref());
            let is_own = |tags: &Tags| tags.stamp.origin == peer.origin;
            !self.options.is_whole() && (is_unlike || difference.place().1.is_null()) && tags.any(is_own)
        };
        match between(&here, &there).into_iter().find(|difference| must_match && !is_retagged(difference)) {
            Some(difference) => {
                let held = |site: usize| self.sites[site].store.versions_of(difference.place().0).collect::<Vec<_>>();
                Err(format!("{}→{}: {difference:?}: {:?} and {:?}", run.site, run.peer, held(run.site), held(run.peer)))
            }
            None => Ok(()),
        }
    }

    /// Compares the whole bucket and sends what differs, like `verify --repair`; returns how many versions that was.
    pub fn repair(&mut self, run: Run) -> Result<usize, String> {
        let projection = self.projection(run);
        let range = KeyRange::default();
        let mut descent = Descent::new(range.clone(), self.items(run.site, &range, |v| projection.item(v)));
        while let Some(ask) = descent.ask() {
            let there = |range: &KeyRange| self.items(run.peer, range, |v| projection.answer(v));
            let fits = match ask {
                RangeQuestion::Digests(ranges) => {
                    descent.digests(&ranges.iter().map(|r| Digest::of(&there(r))).collect::<Vec<_>>())
                }
                RangeQuestion::Items { range, .. } => {
                    let mut items = there(&range);
                    items.sort();
                    descent.items(items, true)
                }
            };
            fits.map_err(|misfit| misfit.to_string())?;
        }
        let changes = self.lacking(run, descent.differences());
        for change in &changes {
            self.push(run, super::network::NO_PUSH, &change.version)?;
        }
        Ok(changes.len())
    }
}
