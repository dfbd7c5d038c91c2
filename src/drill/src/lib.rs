//! The model of a failover drill: its plan, its steps, the writes of its test client and its RPO and RTO results. This
//! module is pure: callers pass in times and responses.
//!
//! A canary drill uses a temporary bucket at two sites, replicated in both directions and removed afterwards. A live
//! drill uses the links of existing rules and writes test objects into their buckets. `replicator/drill.rs` runs the
//! steps, and the CLI and admin socket show the resulting [`report::Report`].
#![cfg_attr(test, allow(clippy::disallowed_methods, clippy::disallowed_types))]

pub mod cost;
pub mod endpoint;
pub mod ledger;
pub mod machine;
pub mod report;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage_protocol::drill;
pub use storage_protocol::drill::{is_id, place};

/// The name prefix of a drill's temporary (canary) bucket, and of its rule's name and UID. The drill ID follows the prefix.
pub const PREFIX: &str = drill::PREFIX;
/// The maximum deadline of a drill, matching the limit on `spec.deadline` of FailoverDrill.
pub const DEADLINE_MAX_MILLIS: u64 = 3_600_000;
/// The minimum fault duration, long enough to span a few lag measurements.
pub const DURATION_MIN_MILLIS: u64 = 1_000;
/// The default time allowed for the steps before and after a drill's fault: preparing, catching up, comparing and cleaning up.
pub const BESIDE_MILLIS: u64 = 120_000;
/// The maximum number of writes in one drill. Each takes about 100 bytes of memory.
pub const WRITES_MAX: u64 = 200_000;
/// The maximum size of a test object. Small objects suffice because a drill counts versions.
pub const OBJECT_BYTES_MAX: u32 = drill::OBJECT_BYTES_MAX as u32;
/// The tolerance added to the reported lag when checking the RPO. Lag is measured twice a second, and a write takes
/// time.
pub const RPO_SLACK_MILLIS: u64 = 1_000;
/// The default recovery time objective (RTO) of a drill.
pub const RTO_MILLIS: u64 = 60_000;
/// The maximum number of rules in a live drill, matching the limit on `spec.ruleRefs` of FailoverDrill.
pub const RULES_MAX: usize = 32;
/// The most objects that a live drill's client writes into users' buckets, and the most probes, spread over the
/// drill.
const LIVE_WRITES_MAX: u64 = 200;
const LIVE_PROBES_MAX: u64 = 50;
/// Pause between two probes while the peer serves.
const PROBE_MILLIS: u64 = 500;

/// Which failure the drill simulates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "DrillType")]
pub enum Type {
    /// Replication between the sites is interrupted, and both keep serving clients.
    #[default]
    Partition,
    /// This site rejects writes and is disconnected, and the peer takes over.
    SiteLoss,
    /// A planned failover: this site rejects writes, the backlog drains, the peer takes over, and this site later
    /// resumes.
    Switchover,
}

impl Type {
    /// The drill type's name in commands, resources and reports.
    pub fn name(self) -> &'static str {
        match self {
            Type::Partition => "partition",
            Type::SiteLoss => "site-loss",
            Type::Switchover => "switchover",
        }
    }
    /// Whether this drill type is a planned failover, which must not lose any write.
    pub fn is_planned(self) -> bool {
        self == Type::Switchover
    }
}

/// The direction of replication that a partition blocks, seen from the site that runs the drill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    #[default]
    Both,
    /// Blocks replication from this site to the peer only.
    Outbound,
    /// Blocks replication from the peer to this site only.
    Inbound,
}

impl Direction {
    /// The direction's name in commands, resources and reports.
    pub fn name(self) -> &'static str {
        match self {
            Direction::Both => "both",
            Direction::Outbound => "outbound",
            Direction::Inbound => "inbound",
        }
    }
    /// Returns the traffic that this site blocks for a partition in this direction. The peer blocks the same traffic at its end.
    pub fn cut(self) -> Cut {
        Cut { outbound: self != Direction::Inbound, inbound: self != Direction::Outbound }
    }
}

/// The replication traffic that one site blocks during a drill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// Whether outgoing traffic is blocked.
    pub outbound: bool,
    /// Whether incoming traffic is blocked.
    pub inbound: bool,
}

impl Cut {
    pub const NONE: Cut = Cut { outbound: false, inbound: false };
    pub const BOTH: Cut = Cut { outbound: true, inbound: true };

    /// Returns this partition as seen from the other site.
    pub fn mirrored(self) -> Cut {
        Cut { outbound: self.inbound, inbound: self.outbound }
    }
    /// Whether at least one direction is blocked.
    pub fn is_some(self) -> bool {
        self != Cut::NONE
    }
    /// Whether exactly one direction is blocked.
    pub fn is_one_way(self) -> bool {
        self.outbound != self.inbound
    }
}

/// The client requests that a site rejects during a drill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fence {
    #[default]
    None,
    /// The site rejects client writes.
    Writes,
    /// All requests are rejected, to simulate the loss of the site.
    All,
}

/// The test workload of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Load {
    pub writes_per_second: u32,
    pub object_bytes: u32,
    /// The percentage of writes that are deletes.
    pub delete_percent: u32,
}

impl Default for Load {
    fn default() -> Self {
        Load { writes_per_second: 20, object_bytes: 4096, delete_percent: 10 }
    }
}

/// The RPO and RTO that a drill must meet to pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Objectives {
    /// The recovery point objective: how old an unreplicated write may be when the fault is injected. With `None`, a
    /// planned drill allows no unreplicated writes, and other drills allow the reported lag plus 1 s.
    pub rpo_millis: Option<u64>,
    /// The maximum time without service (RTO).
    pub rto_millis: u64,
}

impl Default for Objectives {
    fn default() -> Self {
        Objectives { rpo_millis: None, rto_millis: RTO_MILLIS }
    }
}

/// The parameters of a drill.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DrillPlan")]
pub struct Plan {
    pub id: String,
    /// The name of the Peer resource that the drill runs against.
    pub peer: String,
    #[serde(rename = "type")]
    pub kind: Type,
    /// The direction of a partition.
    #[serde(default)]
    pub direction: Direction,
    /// How long the injected fault lasts, or how long the peer serves clients in place of this site.
    pub duration_millis: u64,
    /// The drill's time limit, measured from its start. The drill is stopped when it is reached.
    pub deadline_millis: u64,
    /// The maximum time for the backlog to drain in a switchover, or `None` to wait until the drill's deadline.
    #[serde(default)]
    pub drain_millis: Option<u64>,
    /// Whether a switchover ends with a failback to this site.
    #[serde(default = "default_true")]
    pub fails_back: bool,
    pub load: Load,
    pub objectives: Objectives,
    /// The rules that a live drill (a drill on real buckets) tests. Empty for a drill on a temporary canary bucket.
    #[serde(default)]
    pub rules: Vec<String>,
}

impl Plan {
    /// Creates a placeholder plan from a drill ID, for cleaning up after an interrupted drill.
    pub fn of_a_former_life(id: &str) -> Self {
        Plan {
            id: id.into(),
            peer: String::new(),
            kind: Type::default(),
            direction: Direction::default(),
            duration_millis: 0,
            deadline_millis: 0,
            drain_millis: None,
            fails_back: true,
            load: Load::default(),
            objectives: Objectives::default(),
            rules: Vec::new(),
        }
    }

    /// Whether this is a live drill, which uses real buckets instead of a canary bucket.
    pub fn is_live(&self) -> bool {
        !self.rules.is_empty()
    }

    /// The interval between writes of the drill's test client, in microseconds.
    pub fn write_every_micros(&self) -> u64 {
        let every = (1_000_000 / u64::from(self.load.writes_per_second.max(1))).max(1);
        if self.is_live() { every.max(self.deadline_millis * 1000 / LIVE_WRITES_MAX) } else { every }
    }

    /// The interval between test requests to the peer after it takes over, in milliseconds.
    pub fn probe_every_millis(&self) -> u64 {
        if self.is_live() { PROBE_MILLIS.max(self.duration_millis / LIVE_PROBES_MAX) } else { PROBE_MILLIS }
    }

    /// Validates the plan's ID, durations and workload.
    ///
    /// # Errors
    /// Returns a message that names the invalid value and its limit.
    pub fn check(&self) -> Result<(), String> {
        let Plan { id, duration_millis, deadline_millis, load, .. } = self;
        if !is_id(id) {
            return Err(format!("invalid drill ID {id:?}: use 8 to 32 characters from a-z and 0-9"));
        }
        if self.rules.len() > RULES_MAX {
            return Err(format!("too many rules: a live drill can use at most {RULES_MAX}"));
        }
        if self.direction != Direction::Both && self.kind != Type::Partition {
            let kind = self.kind.name();
            return Err(format!("only a partition drill has a direction; remove the direction from this {kind} drill"));
        }
        if *duration_millis < DURATION_MIN_MILLIS {
            return Err("the drill duration must be at least 1s, for example 30s".into());
        }
        if *deadline_millis > DEADLINE_MAX_MILLIS {
            return Err("the drill deadline must be at most 1h".into());
        }
        if duration_millis >= deadline_millis {
            return Err("the drill duration must be shorter than its deadline".into());
        }
        if load.writes_per_second == 0 || load.object_bytes == 0 || load.object_bytes > OBJECT_BYTES_MAX {
            return Err(
                "the drill workload needs at least one write per second and an object size from 1 byte to 1 MiB".into(),
            );
        }
        if load.delete_percent > 100 {
            return Err("delete-percent must be between 0 and 100".into());
        }
        if u64::from(load.writes_per_second).saturating_mul(deadline_millis / 1000) > WRITES_MAX {
            return Err(format!(
                "the drill would exceed {WRITES_MAX} writes; lower the write rate or shorten the deadline"
            ));
        }
        Ok(())
    }
}

fn default_true() -> bool {
    true
}

/// Checks that the operator confirmed a live drill: the rule names in `given` must match the drill's rules in `asked`.
///
/// # Errors
/// Returns a message that lists the names to confirm.
pub fn confirmed(asked: &[String], given: &[String]) -> Result<(), String> {
    let sorted = |names: &[String]| names.iter().cloned().collect::<std::collections::BTreeSet<_>>();
    if sorted(asked) == sorted(given) {
        return Ok(());
    }
    Err(format!("a live drill affects client traffic; confirm it by name: {}", asked.join(",")))
}

/// Returns the name of a drill's temporary (canary) bucket. The bucket's rule uses the same text as its name and UID.
pub fn canary(id: &str) -> String {
    format!("{PREFIX}{id}")
}

/// Whether a bucket is the temporary canary bucket of a drill.
pub fn is_canary(bucket: &str) -> bool {
    bucket.strip_prefix(PREFIX).is_some_and(is_id)
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn plan(kind: Type) -> Plan {
        Plan {
            id: "0123456789ab".into(),
            peer: "ams".into(),
            kind,
            direction: Direction::Both,
            duration_millis: 30_000,
            deadline_millis: 150_000,
            drain_millis: None,
            fails_back: true,
            load: Load::default(),
            objectives: Objectives::default(),
            rules: Vec::new(),
        }
    }

    #[test]
    fn a_live_drill_is_confirmed_by_name_and_writes_little() {
        let names = |names: &[&str]| names.iter().map(|n| n.to_string()).collect::<Vec<_>>();
        let rules = names(&["orders", "logs"]);
        assert_eq!(confirmed(&rules, &names(&["logs", "orders"])), Ok(()));
        for given in [names(&[]), names(&["orders"]), names(&["orders", "logs", "more"])] {
            assert!(confirmed(&rules, &given).unwrap_err().contains("orders,logs"), "{given:?}");
        }
        let live = Plan { rules, ..plan(Type::Partition) };
        assert_eq!((live.write_every_micros(), live.probe_every_millis()), (750_000, 600));
        assert_eq!(plan(Type::Partition).write_every_micros(), 50_000);
        let refused = |change: fn(&mut Plan)| {
            let mut plan = live.clone();
            change(&mut plan);
            plan.check().unwrap_err()
        };
        assert!(refused(|p| p.rules = vec!["r".into(); RULES_MAX + 1]).contains("32"));
    }

    #[test]
    fn a_plan_that_cannot_be_kept_is_refused_with_what_to_write() {
        let good = plan(Type::Partition);
        assert_eq!(good.check(), Ok(()));
        let refused = |change: &dyn Fn(&mut Plan)| {
            let mut plan = good.clone();
            change(&mut plan);
            plan.check().unwrap_err()
        };
        assert!(refused(&|p| p.id = "../../etc".into()).contains("invalid drill ID"));
        assert!(refused(&|p| (p.kind, p.direction) = (Type::SiteLoss, Direction::Inbound)).contains("direction"));
        assert!(refused(&|p| p.duration_millis = 10).contains("30s"));
        assert!(refused(&|p| p.deadline_millis = 3_600_001).contains("1h"));
        assert!(refused(&|p| p.duration_millis = p.deadline_millis).contains("shorter"));
        assert!(refused(&|p| p.load.writes_per_second = 0).contains("one write per second"));
        assert!(refused(&|p| p.load.object_bytes = OBJECT_BYTES_MAX + 1).contains("1 MiB"));
        assert!(refused(&|p| p.load.delete_percent = 101).contains("between 0 and 100"));
        assert!(refused(&|p| p.load.writes_per_second = 2000).contains("200000"));
    }

    #[test]
    fn a_cut_at_one_side_is_its_mirror_at_the_other() {
        let table = [
            (Direction::Both, Cut::BOTH, Cut::BOTH),
            (Direction::Outbound, Cut { outbound: true, inbound: false }, Cut { outbound: false, inbound: true }),
            (Direction::Inbound, Cut { outbound: false, inbound: true }, Cut { outbound: true, inbound: false }),
        ];
        for (direction, here, there) in table {
            assert_eq!((direction.cut(), direction.cut().mirrored()), (here, there), "{direction:?}");
            assert_eq!(here.is_one_way(), direction != Direction::Both);
        }
    }

    #[test]
    fn only_a_drills_own_bucket_is_a_canary() {
        assert!(is_canary(&canary("0123456789ab")));
        for other in
            ["orders", "isthmus-drill-", "isthmus-drill-a", "isthmus-drill-0123456-", "xisthmus-drill-01234567"]
        {
            assert!(!is_canary(other), "{other}");
        }
    }
}
