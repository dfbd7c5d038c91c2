//! Checks that the operations on one key are linearizable, by the search of Wing and Gong.
use std::collections::HashSet;

/// The unique number of a PUT, or `None` if the key does not exist.
pub type Value = Option<u64>;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Action {
    Read(Value),
    Write(Value),
    Swap { old: Value, new: u64 },
}

/// A request, with the logical times at which it began and succeeded. Without an end, it may take effect at any later time.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub action: Action,
    pub begun: u64,
    pub ended: Option<u64>,
}

/// `history` must be sorted by `begun`.
pub fn is_linearizable(history: &[Operation]) -> bool {
    // A PUT that was neither acknowledged nor read explains nothing, and would only widen the search.
    let matters = |op: &&Operation| match (op.ended, op.action) {
        (None, Action::Write(Some(new)) | Action::Swap { new, .. }) => {
            history.iter().any(|other| other.action == Action::Read(Some(new)))
        }
        _ => true,
    };
    let mut stack = vec![((0..history.len()).filter(|at| matters(&&history[*at])).collect::<Vec<_>>(), None)];
    let mut seen = HashSet::new();
    while let Some((left, value)) = stack.pop() {
        let Some(first_end) = left.iter().filter_map(|at| history[*at].ended).min() else { return true };
        let mut has_tried_delete = false;
        for at in left.iter().take_while(|at| history[**at].begun < first_end) {
            let next = match history[*at].action {
                // Deletes without an end are interchangeable.
                Action::Write(None)
                    if history[*at].ended.is_none() && std::mem::replace(&mut has_tried_delete, true) =>
                {
                    continue;
                }
                Action::Write(new) => new,
                Action::Read(read) if read == value => value,
                Action::Swap { old, new } if old == value => Some(new),
                Action::Read(_) | Action::Swap { .. } => continue,
            };
            let state = (left.iter().copied().filter(|other| other != at).collect::<Vec<_>>(), next);
            if seen.insert(state.clone()) {
                stack.push(state);
            }
        }
    }
    false
}

#[test]
fn the_checker_allows_late_writes_but_no_stale_read_or_second_winner() {
    let op = |action, begun, ended| Operation { action, begun, ended };
    let (write, absent, present) = (Action::Write(Some(1)), Action::Read(None), Action::Read(Some(1)));
    assert!(is_linearizable(&[op(write, 0, None), op(absent, 1, Some(2)), op(present, 3, Some(4))]));
    assert!(!is_linearizable(&[op(write, 0, None), op(present, 1, Some(2)), op(absent, 3, Some(4))]));
    assert!(!is_linearizable(&[op(write, 0, Some(1)), op(absent, 2, Some(3))]));
    let create = |new| Action::Swap { old: None, new };
    assert!(!is_linearizable(&[op(create(1), 0, Some(2)), op(create(2), 1, Some(3))]));
}
