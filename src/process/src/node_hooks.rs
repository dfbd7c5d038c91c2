//! [`NodeHooks`]: what a replicator does differently on one of several nodes.
use anyhow::anyhow;
use async_trait::async_trait;
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use isthmus_admin::operations::RouteGroup;
use isthmus_admin::setup::LocalSite;
use isthmus_admin::setup::message::Answer;
use isthmus_admin::site_files::active::ActiveFiles;
use isthmus_config::setup::node::members;
use isthmus_peer::visit::{Reception, Visitor};
use isthmus_replicator::error::AdminError;
use std::sync::Arc;
use storage_cluster::ClusterHandle;
use storage_cluster::replicator::ReplicatorNode;

#[derive(Clone, Default)]
pub(crate) struct NodeHooks {
    pub handle: Option<ClusterHandle>,
    /// The site's files, which must be in the store before a change to them is reported.
    pub files: Option<Arc<ActiveFiles>>,
}

impl NodeHooks {
    /// Makes each command wait until the store has saved the site's files.
    pub fn saving_files(&self, routes: Router) -> Router {
        if self.files.is_some() { routes.layer(from_fn_with_state(self.clone(), answer)) } else { routes }
    }

    /// Makes the requests of other sites wait until the store has saved the site's files, and tells those sites about all nodes.
    pub fn reception(&self, local_site: Arc<LocalSite>) -> Arc<dyn Reception> {
        Arc::new(NodeReception(self.clone(), local_site))
    }

    async fn save(&self) -> anyhow::Result<()> {
        let Some(files) = &self.files else { return Ok(()) };
        files.save(Vec::new()).await.map_err(|error| anyhow!("the change may not have reached the store: {error:#}"))
    }
}

async fn answer(State(hooks): State<NodeHooks>, request: Request, next: Next) -> Response {
    let is_change = !request.method().is_safe();
    let response = next.run(request).await;
    if is_change
        && let Err(why) = hooks.save().await
        && response.status().is_success()
    {
        return RouteGroup::Store.respond(Err::<(), _>(AdminError::Unavailable(why.to_string())));
    }
    response
}

struct NodeReception(NodeHooks, Arc<LocalSite>);

#[async_trait]
impl Reception for NodeReception {
    async fn answer(&self, visitor: Visitor, question: Vec<u8>) -> Vec<u8> {
        let answer = self.1.answer(visitor, question).await;
        let saved = self.0.save().await;
        saved.map_or_else(|why| serde_json::json!(Answer::Refused(why.to_string())).to_string().into(), |()| answer)
    }

    fn endpoints(&self) -> Vec<String> {
        let mut nodes = self.0.handle.as_ref().map(ClusterHandle::replicator_nodes).unwrap_or_default();
        nodes.sort_by_key(|node| !node.is_up);
        let port_of = |node: &ReplicatorNode| node.state.as_ref()?.peer_port;
        let usual_port = nodes.iter().find_map(port_of);
        let endpoint = |node: &ReplicatorNode| {
            // A node that is down most likely returns with the port of the others, unless they share a machine.
            let is_alone =
                nodes.iter().filter(|other| members::host(&other.member) == members::host(&node.member)).count() == 1;
            let port = port_of(node).or(usual_port.filter(|_| is_alone))?;
            Some(format!("{}:{port}", node.member.address.rsplit_once(':')?.0))
        };
        nodes.iter().filter(|node| !node.is_removed).filter_map(endpoint).collect()
    }
}
