//! `isthmus storage plan`: computes the erasure sets, usable space and fault tolerance of a pool, without a store.
use crate::shared::output::{self, Format, count};
use crate::shared::socket;
use isthmus_report::locations::zone_verdict;
use isthmus_rule::accept::parse_bytes;
use isthmus_rule::resource::shared::Bytes;
use isthmus_support::exit;
use serde::Serialize;
use storage_cluster::{Member, PoolLayout, Topology};
use storage_drive::open;
use storage_model::quorum::{Quorum, SetQuorum};
use storage_object::locations::Zone;
use storage_services::config::drives_per_set;

/// The largest drive. The space of a pool of them still fits into 64 bits.
const DRIVE_BYTES_MAX: f64 = 1e16;

/// Arguments of `isthmus storage plan`.
#[derive(clap::Args, Debug)]
pub struct Args {
    /// Plan for this many machines.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Plan for this many drives on each machine.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    drives: u16,
    /// Compute the space for drives of this size, such as 4TB, 7.68TB or 500GiB.
    #[arg(long, value_name = "SIZE", value_parser = drive_bytes)]
    drive_size: Option<u64>,
    /// Use this many parity shards in each erasure set. Default: what the store would choose.
    #[arg(long, value_name = "N")]
    parity: Option<u8>,
    /// Spread the machines over this many zones or racks in turn, and say what the loss of one does.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    zones: Option<u16>,
    /// Choose the output format.
    #[arg(short, long, value_enum, default_value_t = Format::Table)]
    output: Format,
}

/// How many drives in each erasure set may fail, or else how many nodes.
#[derive(Clone, Copy, Serialize)]
struct Failures {
    drives_per_set: usize,
    nodes: usize,
}

#[derive(Serialize)]
struct Plan {
    nodes: usize,
    drives_per_node: usize,
    sets: usize,
    nodes_per_set: usize,
    data_shards: usize,
    parity: usize,
    usable_percent: f64,
    raw_bytes: Option<u64>,
    usable_bytes: Option<u64>,
    /// The failures that objects with all their shards survive.
    data_survives: Failures,
    writes_continue: Failures,
    /// Set if objects get more parity while a node is down.
    data_shards_while_node_down: Option<usize>,
    /// The further losses, for objects that are written while a node is down and have not been healed yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    data_written_while_node_down_survives: Option<Failures>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    zones: Vec<Zone>,
}

/// Prints the plan. Exit code: 0, or 64 if no such pool can exist.
pub fn run(args: &Args) -> u8 {
    match plan(args) {
        Ok(plan) if args.output.is_data() => output::data(args.output, &plan),
        Ok(plan) => lines(&plan).iter().for_each(|(label, text)| say!("{}{text}", format!("{label:<14}"))),
        Err(why) => return socket::Error::Refused(why.to_string()).report(),
    }
    exit::OK
}

fn plan(args: &Args) -> anyhow::Result<Plan> {
    let (nodes, drives_per_node) = (usize::from(args.nodes), usize::from(args.drives));
    let (quorum, nodes_per_set, voters) = if nodes == 1 {
        let n = drives_per_set(drives_per_node).map_err(anyhow::Error::msg)?;
        (SetQuorum::from(Quorum { n, k: n - usize::from(open::parity(n, args.parity)?) }), 1, 1)
    } else {
        let pool = PoolLayout::new(nodes, drives_per_node, args.parity)?;
        (pool.set.quorum(), pool.set.nodes, pool.voters())
    };
    let SetQuorum { n, k, .. } = quorum;
    let (sets, per_node) = (nodes * drives_per_node / n, n / nodes_per_set);
    let failures = |drives_per_set| Failures { drives_per_set, nodes: drives_per_set / per_node };
    let writes = failures(n - quorum.write());
    let without_node = n - per_node;
    Ok(Plan {
        nodes,
        drives_per_node,
        sets,
        nodes_per_set,
        data_shards: k,
        parity: n - k,
        usable_percent: percent(k, n),
        raw_bytes: args.drive_size.map(|bytes| bytes * (sets * n) as u64),
        usable_bytes: args.drive_size.map(|bytes| bytes * (sets * k) as u64),
        data_survives: failures(n - k),
        // Writes also need a primary, which a majority of the voters elects.
        writes_continue: Failures { nodes: writes.nodes.min((voters - 1) / 2), ..writes },
        data_shards_while_node_down: quorum.adapts_code().then(|| quorum.data_shards_for(without_node)),
        data_written_while_node_down_survives: (nodes > 1)
            .then(|| failures(without_node - quorum.data_shards_for(without_node))),
        zones: args.zones.map_or(Ok(Vec::new()), |count| zones(args, count.into()))?,
    })
}

/// Puts the first node into zone 1, the second into zone 2, and so on.
fn zones(args: &Args, count: usize) -> anyhow::Result<Vec<Zone>> {
    let has_nodes = args.nodes > 1 && count <= args.nodes.into();
    anyhow::ensure!(has_nodes, "--zones needs --nodes with at least one node for each zone");
    let members: Vec<_> =
        (0..args.nodes).map(|node| Member { name: format!("n{node}"), address: format!("n{node}:1") }).collect();
    let topology = Topology::new(&members, args.drives.into(), args.parity, &[])?;
    let zone = |index: usize| {
        let mut zone = Zone::default();
        (zone.data_survives, zone.writes_continue) = topology.survives(1, |node| node % count == index);
        zone.name = (index + 1).to_string();
        zone
    };
    Ok((0..count).map(zone).collect())
}

fn percent(part: usize, whole: usize) -> f64 {
    (1_000.0 * part as f64 / whole as f64).round() / 10.0
}

fn lines(plan: &Plan) -> Vec<(&'static str, String)> {
    let Plan { nodes, sets, nodes_per_set, data_shards, parity, usable_percent, .. } = *plan;
    let width = data_shards + parity;
    let spread = if nodes == 1 {
        "on one machine".into()
    } else {
        format!("{} on each of {nodes_per_set} nodes", width / nodes_per_set)
    };
    let space = plan.usable_bytes.zip(plan.raw_bytes).map(|(usable, raw)| {
        format!(": {} ({}) of {}, before metadata and reserves", decimal(usable), output::bytes(usable), decimal(raw))
    });
    let any = |failures: Failures| {
        let of_nodes =
            if failures.nodes > 0 { format!("any {}, or ", count(failures.nodes, "node")) } else { String::new() };
        let in_each = if sets > 1 { " in each set" } else { "" };
        (failures.drives_per_set > 0)
            .then(|| format!("{of_nodes}any {}{in_each}", count(failures.drives_per_set, "drive")))
    };
    let data = any(plan.data_survives).map(|lost| format!("survives the loss of {lost}, while redundancy is full"));
    let writes = any(plan.writes_continue).map(|down| format!("continue after the loss of {down}"));
    let layout = format!("{} of {}", count(sets, "set"), count(width, "drive"));
    let mut lines = vec![
        ("Erasure sets", format!("{layout} ({data_shards} data + {parity} parity), {spread}")),
        ("Usable space", format!("{usable_percent}%{}", space.unwrap_or_default())),
        ("Data", data.unwrap_or("is lost if any drive fails".into())),
        ("Writes", writes.unwrap_or("need every drive".into())),
    ];
    if let Some(k) = plan.data_shards_while_node_down {
        let code = format!("{k} data + {} parity ({}% usable)", width - k, percent(k, width));
        lines.push(("Node down", format!("new objects are stored as {code}, and keep that size")));
        let further = plan.data_written_while_node_down_survives.and_then(any);
        lines.extend(further.map(|lost| ("", format!("they survive the further loss of {lost}"))));
    }
    lines.extend(zone_verdict(&plan.zones).map(|verdict| ("Zones", verdict)));
    lines
}

/// Formats a size in the units in which disks are sold.
fn decimal(bytes: u64) -> String {
    let units = [(1e15, "PB"), (1e12, "TB"), (1e9, "GB")];
    let (factor, unit) = units.into_iter().find(|(factor, _)| bytes as f64 >= *factor).unwrap_or((1e6, "MB"));
    format!("{:.1}{unit}", bytes as f64 / factor)
}

fn drive_bytes(text: &str) -> Result<u64, &'static str> {
    let bytes = parse_size(text).filter(|bytes| (1e6..=DRIVE_BYTES_MAX).contains(bytes));
    bytes.map(|bytes| bytes.round() as u64).ok_or("expected a size from 1MB to 10PB, such as 4TB or 500GiB")
}

/// Parses a size such as `1.5TB` or `500Gi` into bytes.
pub(crate) fn parse_size(text: &str) -> Option<f64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = unit.to_ascii_uppercase().replace('I', "i");

    // Resources write only this unit in lower case.
    let unit = match unit.strip_suffix('B').unwrap_or(&unit) {
        "K" => "k",
        other => other,
    };
    let factor = parse_bytes(&Bytes(format!("1{unit}"))).ok();
    Some(number.trim().parse::<f64>().ok()? * factor? as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_has_the_units_of_resources_in_any_case() {
        for (text, bytes) in [("7", 7.0), ("2k", 2e3), ("2 KB", 2e3), ("2kib", 2048.0), ("1.5TB", 1.5e12)] {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        assert_eq!(parse_size("2 parsecs"), None);
    }
}
