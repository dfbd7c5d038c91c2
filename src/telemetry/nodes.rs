//! Metrics on the nodes of a store that spans several, as one of them sees them.
use super::metrics::{add, counter};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::Gauge;
use std::fmt;
use storage_cluster::ClusterHandle;
use storage_object::cluster::NodeRole::{Down, Follower, Primary, ReadOnly, Refused, Removed, Unknown, Waiting};

/// Writes the series. The label is `member`, because Kubernetes scrape configurations often set `node` themselves.
pub(super) fn encode(cluster: &ClusterHandle, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let report = cluster.report();
    let mut roles = to.encode_descriptor("store_node_role", "1 for the node's current role", None, Gauge)?;
    for node in &report.nodes {
        for role in [Primary, Follower, ReadOnly, Waiting, Refused, Down, Removed, Unknown] {
            let labels = [("member", node.name.as_str()), ("role", role.name())];
            roles.encode_family(&labels)?.encode_gauge(&i64::from(node.role == role))?;
        }
    }
    let mut problems = to.encode_descriptor("store_node_problems", "Problems of the node", None, Gauge)?;
    for node in &report.nodes {
        problems.encode_family(&[("member", node.name.as_str())])?.encode_gauge(&(node.problems.len() as i64))?;
    }
    let help = "Problems of the store that belong to no single node";
    to.encode_descriptor("store_cluster_problems", help, None, Gauge)?.encode_gauge(&(report.problems.len() as i64))?;
    let help = "1 if this node is the primary or reaches it";
    to.encode_descriptor("store_has_primary", help, None, Gauge)?.encode_gauge(&i64::from(report.primary.is_some()))?;
    let help = "A number that increases with every takeover";
    to.encode_descriptor("store_term", help, None, Gauge)?.encode_gauge(&report.term.cast_signed())?;
    let help = "S3 requests that another node has answered for this one";
    add(&mut counter(to, "store_forwarded_requests", help)?, &[], cluster.forwarded_requests())
}
