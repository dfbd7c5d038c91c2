//! What only one replicator of a site can observe: the state of its links, and which incoming links a local bucket blocks.
//!
//! If a site has several replicators, each saves its observations in the journal, so that all can report them.
use isthmus_journal::{self as journal, Journal};
use isthmus_report::consistency::{Blocker, Consistency, ReplicaState};
use isthmus_report::{BlockedIncoming, LinkReport};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The prefix of the states in the journal. The name of the process follows.
const ROOT: &str = "observed/";
/// A blocked link checks its destination bucket at least every ten seconds. After this long, it is taken to be gone.
const INCOMING_SILENT: Duration = Duration::from_secs(15);
/// How often unchanged observations are saved again.
const REFRESH_MILLIS: u64 = 10_000;
/// The age at which saved observations no longer count. It allows for some clock skew between replicators.
const VALID_MILLIS: u64 = 30_000;
/// The age at which the observations of a process that has ended are deleted.
const KEPT_MILLIS: u64 = 600_000;

/// Returns how long a peer may need for the bucket checks of so many links. They take turns, and a round trip can take a second.
pub(crate) fn check_round(links: usize) -> Duration {
    Duration::from_secs(links as u64 / 20)
}

/// The state of a link's replica, whether the link sends serially, and what it waits for.
type Replica = (ReplicaState, bool, Option<Blocker>);

/// The observations of one process in the journal.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// When they were saved, in Unix milliseconds.
    at: u64,
    /// The rule and peer of each link that is running.
    running: BTreeSet<(String, String)>,
    blocked: BTreeSet<BlockedIncoming>,
    /// The replica state of each link in commit order, by `RULE/PEER`.
    replicas: BTreeMap<String, Replica>,
}

#[derive(Default)]
struct State {
    /// By peer and bucket: each blocked link, and when it last asked this process.
    blocked: BTreeMap<(String, String), (BlockedIncoming, Instant)>,
    /// What this process saved last.
    own: Saved,
    /// What the other processes have saved, by their names.
    others: BTreeMap<String, Saved>,
}

impl State {
    fn silence_max(&self) -> Duration {
        INCOMING_SILENT + check_round(self.blocked.len())
    }

    fn blocked_here(&self) -> BTreeSet<BlockedIncoming> {
        let recent = self.blocked.values().filter(|(_, at)| at.elapsed() < self.silence_max());
        recent.map(|(link, _)| link.clone()).collect()
    }

    fn valid_others(&self, now: u64) -> impl Iterator<Item = (&String, &Saved)> {
        self.others.iter().filter(move |(_, saved)| now.abs_diff(saved.at) < VALID_MILLIS)
    }
}

/// The observations of this process and of the site's other replicators.
#[derive(Default)]
pub(crate) struct Observations(Mutex<State>);

impl Observations {
    /// Records what is wrong with the bucket that a peer's link has asked for, or with `None` that nothing is.
    pub(crate) fn note_incoming(&self, peer: &str, bucket: &str, problem: Option<&str>) {
        let blocked = &mut self.0.lock().blocked;
        let key = (peer.to_owned(), bucket.to_owned());
        let link =
            |problem: &str| BlockedIncoming { peer: peer.into(), bucket: bucket.into(), message: problem.into() };
        match problem {
            Some(problem) => blocked.insert(key, (link(problem), Instant::now())),
            None => blocked.remove(&key),
        };
    }

    /// Returns the incoming links that a local bucket blocks, whichever replicator they are connected to.
    pub(crate) fn blocked_incoming(&self, now: u64) -> Vec<BlockedIncoming> {
        let state = self.0.lock();
        let mut all = state.blocked_here();
        all.extend(state.valid_others(now).flat_map(|(_, saved)| saved.blocked.iter().cloned()));
        all.into_iter().collect()
    }

    /// Whether a link runs at the process that owns it, or `None` if no other process has recently said so or denied it.
    pub(crate) fn runs_at_owner(&self, link: &LinkReport, now: u64) -> Option<bool> {
        let owner = link.owner.as_ref()?;
        let state = self.0.lock();
        let (_, saved) = state.valid_others(now).find(|(holder, _)| *holder == owner)?;
        Some(saved.running.contains(&(link.rule.clone(), link.peer.clone())))
    }

    /// Returns what the process that owns a link has recently said about its replica.
    pub(crate) fn replica_at_owner(&self, link: &LinkReport, now: u64) -> Option<Replica> {
        let owner = link.owner.as_ref()?;
        let state = self.0.lock();
        let (_, saved) = state.valid_others(now).find(|(holder, _)| *holder == owner)?;
        saved.replicas.get(&format!("{}/{}", link.rule, link.peer)).cloned()
    }

    /// Takes the observations of the other processes from the states in the journal.
    pub(crate) fn learn(&self, own_name: &str, states: &[(String, String)]) {
        let others = states.iter().filter_map(|(subject, json)| {
            let holder = subject.strip_prefix(ROOT).filter(|holder| *holder != own_name)?;
            Some((holder.to_owned(), serde_json::from_str(json).ok()?))
        });
        let others = others.collect();
        let mut state = self.0.lock();
        state.others = others;
        let silence_max = state.silence_max();
        state.blocked.retain(|_, (_, at)| at.elapsed() < silence_max);
    }

    /// Saves this process's observations if they have changed or aged, and deletes those of processes that have ended.
    pub(crate) async fn save(
        &self,
        journal: &dyn Journal,
        own_name: &str,
        links: &[LinkReport],
        replicas: Vec<Consistency>,
        now: u64,
    ) -> Result<(), journal::Error> {
        let running = links.iter().filter(|link| link.is_pushed_here() && link.is_running());
        let running = running.map(|link| (link.rule.clone(), link.peer.clone())).collect();
        let entry = |it: Consistency| (format!("{}/{}", it.rule, it.peer), (it.state, it.is_serial, it.blocker));
        let replicas = replicas.into_iter().filter(|it| it.state != ReplicaState::Unordered).map(entry).collect();
        let (saved, ended) = {
            let state = self.0.lock();
            let saved = Saved { at: state.own.at, running, replicas, blocked: state.blocked_here() };
            if saved == state.own && now.abs_diff(saved.at) < REFRESH_MILLIS {
                return Ok(());
            }
            let ended = state.others.iter().filter(|(_, other)| now.abs_diff(other.at) > KEPT_MILLIS);
            (Saved { at: now, ..saved }, ended.map(|(holder, _)| format!("{ROOT}{holder}")).collect::<Vec<_>>())
        };
        let json = serde_json::json!(saved).to_string();
        journal.set_verb_state(&format!("{ROOT}{own_name}"), Some(&json)).await?;
        self.0.lock().own = saved;
        for subject in ended {
            journal.set_verb_state(&subject, None).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use test_journal::MemoryJournal;

    #[tokio::test(start_paused = true)]
    async fn observations_reach_the_other_replicator_and_expire() {
        let journal = MemoryJournal::default();
        let [one, two]: [Observations; 2] = Default::default();
        let live = LinkReport { state: "live".into(), measured_at: 1, ..LinkReport::default() };
        let standby = LinkReport { state: "standby".into(), owner: Some("one".into()), ..LinkReport::default() };
        let seen = |now| (two.runs_at_owner(&standby, now), two.blocked_incoming(now).len());
        assert_eq!(seen(0), (None, 0));
        let skipped = Consistency { state: ReplicaState::Skipped, ..Consistency::default() };
        one.note_incoming("ams", "logs", Some("it is not versioned"));
        one.save(&journal, "one", &[live], vec![skipped], 0).await.unwrap();
        two.learn("two", &journal.verb_states().await.unwrap());
        assert_eq!((seen(0), seen(VALID_MILLIS)), ((Some(true), 1), (None, 0)));
        let replicas = [0, VALID_MILLIS].map(|now| two.replica_at_owner(&standby, now));
        assert_eq!(replicas, [Some((ReplicaState::Skipped, false, None)), None]);

        tokio::time::sleep(INCOMING_SILENT).await;
        assert_eq!(one.blocked_incoming(0), []);
        two.save(&journal, "two", &[], Vec::new(), 2 * KEPT_MILLIS).await.unwrap();
        assert_eq!(journal.verb_states().await.unwrap().len(), 1);
    }
}
