//! Splits the drives of a pool into equal erasure sets. Pure.
use super::SETS_MAX;
use storage_drive::DRIVES_MAX;

/// The fewest drives in each of several sets, and the fewest nodes that a set spans if the pool has as many.
const WIDTH_MIN: usize = 4;

/// How the drives of a pool form its erasure sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SetShape {
    pub sets: usize,
    /// The number of nodes that one set spans.
    pub nodes: usize,
    /// The drives that one set has on each of its nodes.
    pub drives_per_node: usize,
}

/// Returns the equal sets that span the most nodes, and then have the most drives, or `None` if there are no such sets. Drives
/// are formatted by this result, so it must never change.
pub fn split_into_sets(nodes: usize, drives_per_node: usize) -> Option<SetShape> {
    let drives = nodes.checked_mul(drives_per_node).filter(|drives| *drives > 0)?;
    let divisors = |of: usize, most: usize| (1..=most).rev().filter(move |part| of.is_multiple_of(*part));
    let mut shapes = divisors(nodes, DRIVES_MAX).flat_map(|nodes| {
        let shape = move |each| SetShape { sets: drives / (nodes * each), nodes, drives_per_node: each };
        divisors(drives_per_node, DRIVES_MAX / nodes).map(shape)
    });
    shapes.find(|shape| {
        let is_wide = shape.nodes >= nodes.min(WIDTH_MIN) && drives / shape.sets >= drives.min(WIDTH_MIN);
        is_wide && shape.sets <= SETS_MAX
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_span_as_many_nodes_as_possible() {
        let split = |nodes, each| split_into_sets(nodes, each).map(|s| (s.sets, s.nodes, s.drives_per_node));
        let pools = [(1, 1), (1, 16), (1, 24), (4, 4), (4, 8), (8, 4), (6, 4), (20, 1)];
        let sets = [(1, 1, 1), (1, 1, 16), (2, 1, 12), (1, 4, 4), (2, 4, 4), (2, 8, 2), (2, 6, 2), (2, 10, 1)];
        assert_eq!(pools.map(|(nodes, each)| split(nodes, each)), sets.map(Some));
        for (nodes, each) in [(0, 4), (1, 17), (1, 34), (17, 4), (1, 528), (usize::MAX, 2)] {
            assert_eq!(split(nodes, each), None, "{nodes} x {each}");
        }
    }
}
