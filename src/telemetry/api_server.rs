//! Metrics of the Kubernetes API server connection and of leader election, read at each scrape. They exist only when
//! resources come from an API server. Registered by `role/replication.rs`.
use isthmus_report::Leadership;
use isthmus_rule::watch_kube::cluster::Cluster;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use std::fmt;
use tokio::sync::watch;

/// Source of the metrics `kube_up`, `leader` and `leader_epoch`.
pub struct ApiServerMetrics {
    pub cluster: Cluster,
    pub leadership: watch::Receiver<Leadership>,
}

impl fmt::Debug for ApiServerMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ApiServerMetrics({})", self.cluster.namespace)
    }
}

impl Collector for ApiServerMetrics {
    fn encode(&self, mut to: DescriptorEncoder) -> fmt::Result {
        let help = "1 if the Kubernetes API server can be watched; replication continues without it";
        let up = ConstGauge::new(i64::from(self.cluster.is_up()));
        up.encode(to.encode_descriptor("kube_up", help, None, MetricType::Gauge)?)?;
        let help = "1 if this process is the leader, which updates resource status and starts jobs and drills";
        let Leadership { is_ours, transitions, .. } = self.leadership.borrow().clone();
        let leads = ConstGauge::new(i64::from(is_ours));
        leads.encode(to.encode_descriptor("leader", help, None, MetricType::Gauge)?)?;
        let help = "Number of times the leader Lease changed holder, as last seen by this process";
        let epoch = ConstGauge::new(transitions);
        epoch.encode(to.encode_descriptor("leader_epoch", help, None, MetricType::Gauge)?)
    }
}
