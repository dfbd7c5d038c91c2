//! Tests how links are balanced across processes that share a journal, and when leases expire.
use super::*;
use test_journal::MemoryJournal;

/// Short terms, so that the tests wait for tenths of a second only.
const TERMS: LeaseTiming = LeaseTiming {
    lease: Duration::from_millis(900),
    renew: Duration::from_millis(300),
    patience: Duration::from_millis(200),
};

struct Process {
    claims: Arc<Claims>,
    stop: CancellationToken,
    keeper: tokio::task::JoinHandle<()>,
    /// The links it claims, as its running links would.
    wanted: Vec<WantedLink>,
    held: BTreeMap<LinkId, Arc<LinkClaim>>,
}

fn link(n: usize) -> LinkId {
    LinkId { rule: format!("r{n}"), bucket: "b".into(), peer: "p".into() }
}

impl Process {
    fn start(journal: &MemoryJournal, name: &str, links: usize) -> Process {
        let claims = Arc::new(Claims::new(Arc::new(journal.clone()), name.into(), TERMS));
        let stop = CancellationToken::new();
        let (renewing, stopped) = (claims.clone(), stop.clone());
        let keeper = tokio::spawn(async move { renewing.keep(stopped).await });
        let wanted = (0..links).map(|_| claims.want()).collect();
        Process { claims, stop, keeper, wanted, held: BTreeMap::new() }
    }

    /// Does what the links of a process do every second: claims what it does not own and gives back what is called
    /// back.
    async fn run_links(&mut self) {
        for n in 0..self.wanted.len() {
            let id = link(n);
            match self.held.get(&id).cloned() {
                Some(lease) if lease.called_back.is_cancelled() => {
                    self.held.remove(&id);
                    self.claims.free(&id, &lease).await;
                }
                Some(lease) if lease.is_held() => {}
                lost => {
                    if let Some(lease) = lost {
                        self.claims.forget(&id, lease.epoch);
                        self.held.remove(&id);
                    }
                    if let Ok(Claimed::Owned(lease)) = self.claims.claim(&id, 0).await {
                        self.held.insert(id, lease);
                    }
                }
            }
        }
    }

    fn owned(&self) -> usize {
        self.held.values().filter(|l| l.is_held()).count()
    }
}

/// Runs all processes until the condition is true. A healthy run ends far before the deadline.
async fn until(processes: &mut [&mut Process], fact: impl Fn(&[usize]) -> bool) {
    let wait = async {
        loop {
            for process in &mut *processes {
                process.run_links().await;
            }
            let owned: Vec<usize> = processes.iter().map(|p| p.owned()).collect();
            if fact(&owned) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_mins(1), wait).await.expect("the fact comes in time");
}

#[tokio::test]
async fn links_are_spread_over_the_processes_and_move_when_one_goes() {
    let journal = MemoryJournal::default();
    let mut a = Process::start(&journal, "a", 5);
    until(&mut [&mut a], |owned| owned == [5]).await;
    let mut b = Process::start(&journal, "b", 5);
    until(&mut [&mut a, &mut b], |owned| owned.iter().sum::<usize>() == 5 && owned.iter().all(|n| *n >= 2)).await;
    // A process without links does not count.
    let c = Process::start(&journal, "c", 0);
    until(&mut [&mut a, &mut b], |owned| owned.iter().sum::<usize>() == 5 && owned.iter().all(|n| *n >= 2)).await;
    // It was killed, so it gives nothing back.
    b.keeper.abort();
    let last: Vec<_> = b.held.iter().map(|(id, lease)| (id.clone(), lease.epoch)).collect();
    until(&mut [&mut a], |owned| owned == [5]).await;
    assert!(last.iter().all(|(id, old)| a.held[id].epoch > *old), "each under a new epoch");
    c.stop.cancel();
}

#[tokio::test]
async fn a_claim_that_is_not_renewed_ends_here_before_another_gets_it() {
    let journal = MemoryJournal::default();
    let mut a = Process::start(&journal, "a", 1);
    until(&mut [&mut a], |owned| owned == [1]).await;
    let lease = a.held[&link(0)].clone();
    journal.set_full(true);
    tokio::time::timeout(Duration::from_mins(1), lease.lost()).await.expect("it is lost with the journal away");
    assert!(!lease.is_held());
    journal.set_full(false);
    let other = ClaimRequest { at_least: 0, lease: TERMS.lease, patience: Duration::ZERO };
    // The claim ends in the journal later than in the process itself, never earlier.
    if let Claim::Held { by } = journal.claim(&link(0), "b", other).await.unwrap() {
        assert!(by.is_none_or(|by| by == "a"));
    }
    until(&mut [&mut a], |owned| owned == [1] || owned == [0]).await;
}

#[tokio::test]
async fn a_process_that_leaves_in_good_order_is_followed_at_once() {
    let journal = MemoryJournal::default();
    let long = LeaseTiming { lease: Duration::from_mins(10), ..TERMS };
    let a = Arc::new(Claims::new(Arc::new(journal.clone()), "a".into(), long));
    let _wanted = a.want();
    let Ok(Claimed::Owned(lease)) = a.claim(&link(0), 7).await else { panic!("it is free") };
    assert!(lease.is_held() && lease.epoch == 7);
    let b = Arc::new(Claims::new(Arc::new(journal.clone()), "b".into(), long));
    let _wanted = b.want();
    let Ok(Claimed::Elsewhere(by)) = b.claim(&link(0), 0).await else { panic!("it is a's") };
    assert_eq!(by.as_deref(), Some("a"));
    a.free(&link(0), &lease).await;
    assert!(!lease.is_held(), "what was given back is not held");
    let Ok(Claimed::Owned(next)) = b.claim(&link(0), 0).await else { panic!("it was given back") };
    assert_eq!(next.epoch, 8);
}
