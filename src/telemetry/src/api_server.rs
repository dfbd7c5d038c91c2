//! Metrics of the Kubernetes API server connection and of leader election, read at each scrape. They exist only when
//! resources come from an API server. Registered by `process/replication.rs`.
use super::samples::Samples;
use isthmus_report::Leadership;
use isthmus_rule::watch_kube::cluster::Cluster;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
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
    fn encode(&self, to: DescriptorEncoder) -> fmt::Result {
        let mut all = Samples::default();
        let Leadership { is_ours, transitions, .. } = self.leadership.borrow().clone();
        all.set("kube_up", &[], self.cluster.is_up());
        all.set("leader", &[], is_ours);
        all.set("leader_epoch", &[], transitions);
        all.encode(to)
    }
}
