//! Tests the moves of a role for which no rule names a site.
use super::{Mesh, SITES};
use crate::request::coordination::role::{Demand, Durable, SILENT_AFTER_MILLIS};
use std::collections::BTreeSet;

const ALL: [usize; 3] = [0, 1, 2];

impl Mesh {
    /// Creates sites of which `fra` has got the first conditional write.
    fn claimed() -> Mesh {
        let mut mesh = Mesh::naming("");
        mesh.claim(0);
        mesh.settle(&ALL);
        mesh
    }

    fn claim(&mut self, site: usize) {
        self.roles[site].claim(&self.members[site], self.now);
    }

    fn follow(&mut self, site: usize, demand: &Demand) {
        self.roles[site].follow_demand(&self.members[site], demand, self.now);
    }

    /// Lets `fra` decide one write of each of these sites, five seconds apart.
    fn ask(&mut self, askers: &[&str]) {
        let mut demand = Demand::default();
        for asker in askers {
            self.now += 5_000;
            demand.note(asker, self.now);
            self.talk(&ALL);
            self.follow(0, &demand);
        }
        self.settle(&ALL);
    }

    fn unlink(&mut self, a: usize, b: usize) {
        self.members[a].peers.remove(SITES[b]);
        self.members[b].peers.remove(SITES[a]);
    }
}

#[test]
fn no_site_has_a_term_before_the_first_write_and_concurrent_claims_have_one_winner() {
    let mut mesh = Mesh::naming("");
    assert!(mesh.roles.iter().all(|role| role.durable.term.is_none()));
    mesh.claim(0);
    mesh.claim(1);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.settle(&ALL);
    assert_eq!(mesh.deciders(), ["fra"]);
}

#[test]
fn the_role_moves_only_after_one_other_site_has_asked_for_a_while() {
    let mut mesh = Mesh::claimed();
    mesh.ask(&["ams", "ams", "ams", "ams", "fra", "ams", "ams", "waw", "ams"]);
    assert_eq!(mesh.deciders(), ["fra"]);

    mesh.members[2].lagging = ["ams".into()].into();
    mesh.ask(&["ams"; 5]);
    assert_eq!(mesh.deciders(), ["fra"], "the backlog would stall the handover");

    mesh.members[2].lagging.clear();
    mesh.ask(&["ams"; 5]);
    assert_eq!(mesh.deciders(), ["ams"]);
}

#[test]
fn a_site_without_the_role_is_not_waited_for_even_after_a_restart() {
    let mut mesh = Mesh::naming("");
    mesh.claim(0);
    mesh.settle(&[0, 1]);
    assert_eq!(mesh.deciders(), [""; 0], "a site that has not answered is still waited for");

    mesh.tell(2, 0, None);
    assert_eq!(mesh.deciders(), ["fra"]);
    mesh.restart(0);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.talk(&[0, 1]);
    assert_eq!(mesh.deciders(), ["fra"]);
    assert_eq!(mesh.roles[0].status(&mesh.members[0], 0).independent, ["waw".into()].into());
}

#[test]
fn one_answer_without_a_view_does_not_pass_over_the_deciding_site() {
    let mut mesh = Mesh::claimed();
    mesh.tell(0, 1, None);
    assert_eq!(mesh.roles[1].durable.outsiders, BTreeSet::new());
    mesh.now += SILENT_AFTER_MILLIS;
    mesh.tell(0, 1, None);
    assert_eq!(mesh.roles[1].durable.outsiders, ["fra".into()].into());
}

#[test]
fn a_site_that_reaches_another_only_through_a_relay_passes_the_role_to_the_relay() {
    let mut mesh = Mesh::naming("");
    mesh.unlink(0, 2);
    mesh.claim(0);
    mesh.settle(&ALL);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.follow(0, &Demand::default());
    mesh.settle(&ALL);
    assert_eq!(mesh.deciders(), ["ams"]);
}

#[test]
fn the_role_leaves_a_site_once_every_other_site_has_removed_it() {
    let mut mesh = Mesh::claimed();
    for (remover, decides) in [(1, false), (2, true)] {
        mesh.unlink(0, remover);
        mesh.talk(&[1, 2]);
        mesh.follow(1, &Demand::default());
        mesh.settle(&[1, 2]);
        assert_eq!(mesh.roles[1].is_deciding, decides);
    }
}

#[test]
fn the_only_active_site_needs_no_other_site() {
    let mut mesh = Mesh::naming("");
    mesh.members[1].is_only_active = true;
    assert!(mesh.roles[1].decides_alone(&mesh.members[1], 0));

    let mut mesh = Mesh::claimed();
    mesh.members[1].is_only_active = true;
    assert!(!mesh.roles[1].decides_alone(&mesh.members[1], 0), "the term of fra must end first");
    mesh.claim(1);
    assert!(mesh.roles[1].decides_alone(&mesh.members[1], 0));
    mesh.settle(&ALL);
    assert_eq!(mesh.deciders(), ["ams"]);
}

#[test]
fn the_golden_role_with_an_outsider_is_read_and_written() {
    let golden = r#"{"term":null,"is_drained":false,"has_started":false,"deposed":[],"outsiders":["waw"]}"#;
    let durable = Durable { outsiders: ["waw".into()].into(), ..Durable::default() };
    assert_eq!(serde_json::from_str::<Durable>(golden).unwrap(), durable);
    assert_eq!(serde_json::to_string(&durable).unwrap(), golden);
}
