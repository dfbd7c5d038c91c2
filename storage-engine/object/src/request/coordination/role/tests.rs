//! Tests the role protocol with views that are delayed, reordered and repeated.
mod automatic;

use super::*;

const SITES: [&str; 3] = ["fra", "ams", "waw"];

/// Three sites. The links are reduced to whether one site has all of another's writes.
struct Mesh {
    members: Vec<Members>,
    roles: Vec<Role>,
    now: u64,
}

impl Mesh {
    /// Creates sites that all name `fra`, and lets them agree.
    fn new() -> Mesh {
        Mesh::naming("fra")
    }

    fn naming(named: &str) -> Mesh {
        let members = |own: &&str| Members {
            own: (*own).into(),
            named: named.into(),
            peers: SITES.iter().filter(|site| *site != own).map(|site| (*site).into()).collect(),
            ..Members::default()
        };
        let roles = vec![Role::new(Durable::default(), 0); SITES.len()];
        let mut mesh = Mesh { members: SITES.iter().map(members).collect(), roles, now: 0 };
        mesh.settle(&[0, 1, 2]);
        mesh
    }

    fn view(&self, site: usize) -> RoleView {
        self.roles[site].view(&self.members[site])
    }

    fn tell(&mut self, from: usize, to: usize, view: Option<RoleView>) {
        self.roles[to].hear(&self.members[to], SITES[from], view, true, self.now);
    }

    /// Lets these sites exchange their views, without any of them draining.
    fn talk(&mut self, sites: &[usize]) {
        for _ in 0..3 {
            for (&from, &to) in sites.iter().flat_map(|a| sites.iter().map(move |b| (a, b))).filter(|(a, b)| a != b) {
                self.tell(from, to, Some(self.view(from)));
            }
        }
    }

    /// Lets these sites exchange their views and drain.
    fn settle(&mut self, sites: &[usize]) {
        self.talk(sites);
        sites.iter().for_each(|site| self.roles[*site].durable.is_drained = true);
        self.talk(sites);
    }

    fn command(&mut self, at: usize, to: &str, is_forced: bool) -> anyhow::Result<RoleTerm> {
        self.roles[at].move_to(&self.members[at], to, is_forced, self.now)
    }

    fn restart(&mut self, site: usize) {
        self.roles[site] = Role::new(self.roles[site].durable.clone(), self.now);
    }

    fn deciders(&self) -> Vec<&'static str> {
        SITES.into_iter().zip(&self.roles).filter(|(_, role)| role.is_deciding).map(|(site, _)| site).collect()
    }
}

#[test]
fn the_role_follows_the_resources_only_when_all_agree_and_all_have_drained() {
    let mut mesh = Mesh::new();
    for site in [1, 0] {
        mesh.members[site].named = "ams".into();
        mesh.settle(&[0, 1, 2]);
        assert_eq!(mesh.deciders(), ["fra"]);
    }
    assert_eq!(mesh.roles[0].status(&mesh.members[0], 0).disagreeing, [("waw".into(), "fra".into())].into());
    mesh.members[2].named = "ams".into();
    mesh.talk(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.settle(&[0, 1]);
    assert_eq!((mesh.deciders(), mesh.view(1).waits_for), (vec![], ["waw".into()].into()));
    mesh.settle(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), ["ams"]);
}

#[test]
fn a_command_overrides_the_resources_until_they_have_followed_it() {
    let mut mesh = Mesh::new();
    mesh.command(0, "ams", false).unwrap();
    mesh.settle(&[0, 1, 2]);
    mesh.settle(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), ["ams"]);
    for named in ["ams", "fra"] {
        mesh.members.iter_mut().for_each(|members| members.named = named.into());
        mesh.settle(&[0, 1, 2]);
        assert_eq!(mesh.deciders(), [named]);
    }
}

#[test]
fn only_force_passes_over_a_silent_site_which_stops_when_it_returns() {
    let mut mesh = Mesh::new();
    assert!(mesh.command(1, "ams", true).unwrap_err().to_string().contains("no site has been unreachable"));
    mesh.now += SILENT_AFTER_MILLIS;
    mesh.talk(&[1, 2]);
    assert!(mesh.command(1, "ams", false).unwrap_err().to_string().contains("site fra is unreachable"));
    assert_eq!(mesh.command(1, "ams", true).unwrap().excused, ["fra".into()].into());
    mesh.settle(&[1, 2]);
    assert_eq!(mesh.deciders(), ["fra", "ams"], "this is the risk of force");
    assert!(mesh.roles[1].durable.deposed.contains("fra"));
    mesh.settle(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), ["ams"]);
    assert!(mesh.roles[1].durable.deposed.is_empty());
}

#[test]
fn a_restarted_site_decides_only_after_it_has_heard_from_all_and_is_complete() {
    let mut mesh = Mesh::new();
    mesh.restart(0);
    mesh.talk(&[0, 1]);
    let view = Some(mesh.view(2));
    mesh.roles[0].hear(&mesh.members[0], "waw", view, false, 0);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.talk(&[0, 2]);
    assert_eq!(mesh.deciders(), ["fra"]);
}

#[test]
fn a_site_without_the_option_stops_the_deciding_site_until_it_has_drained_again() {
    let mut mesh = Mesh::new();
    mesh.tell(1, 0, None);
    assert_eq!(mesh.roles[0].status(&mesh.members[0], 0).without_option, ["ams".into()].into());
    mesh.roles[1].resume(0);
    mesh.talk(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), [""; 0]);
    mesh.settle(&[0, 1, 2]);
    assert_eq!(mesh.deciders(), ["fra"]);
}

#[test]
fn removing_the_deciding_site_from_the_rules_does_not_replace_it() {
    let mut mesh = Mesh::new();
    for members in &mut mesh.members[1..] {
        members.peers.remove("fra");
        members.named = "ams".into();
    }
    mesh.now += SILENT_AFTER_MILLIS;
    mesh.settle(&[1, 2]);
    assert_eq!(mesh.deciders(), ["fra"]);
}

#[test]
fn without_force_two_sites_never_decide_and_one_does_in_the_end() {
    for seed in 1..=300_u64 {
        let mut state = seed;
        let mut below = |bound: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        let (mut mesh, mut sent) = (Mesh::new(), Vec::new());
        for _ in 0..400 {
            let (site, other) = (below(3), below(3));
            mesh.now += below(100) as u64;
            match below(20) {
                0 => mesh.members[site].named = SITES[other].into(),
                1 => drop(mesh.command(site, SITES[other], false)),
                2 => mesh.restart(site),
                3..=5 => mesh.roles[site].durable.is_drained = true,
                6..=11 => sent.push((site, mesh.view(site))),
                _ if sent.is_empty() => {}
                // Mostly a recent view, and sometimes any earlier one.
                pick => {
                    let back = below(if pick == 12 { sent.len() } else { sent.len().min(4) });
                    let (from, view) = sent[sent.len() - 1 - back].clone();
                    mesh.tell(from, site, Some(view));
                }
            }
            assert!(mesh.deciders().len() <= 1, "seed {seed}: {:?}", mesh.roles);
        }
        mesh.settle(&[0, 1, 2]);
        mesh.settle(&[0, 1, 2]);
        assert_eq!(mesh.deciders().len(), 1, "seed {seed}: {:?}", mesh.roles);
    }
}
