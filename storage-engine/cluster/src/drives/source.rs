//! [`NodeSource`]: the directory of a slot on some node, as the healer uses it.
use super::drive::NodeDrive;
use super::link::{Link, Links};
use super::message::{Reply, Request, SourceOp};
use std::sync::Arc;
use std::time::Duration;
use storage_drive::OpenError;
use storage_drive::interface::{Drive, DriveMirror, JoinPlan, SlotSource};
use tokio::runtime::Handle;
use tokio::time::timeout;
use uuid::Uuid;

/// How long an operation on a directory may take. It blocks a thread on this node meanwhile.
const OPERATION_MAX: Duration = Duration::from_mins(1);

pub(super) struct NodeSource {
    pub links: Arc<Links>,
    pub slot: usize,
    pub runtime: Handle,
}

impl NodeSource {
    fn node(&self) -> usize {
        self.slot / self.links.placement.layout.drives_per_node
    }

    pub fn error(&self, reply: Reply) -> OpenError {
        let can_be_filled = matches!(&reply, Reply::Vacant(vacancy) if vacancy.can_be_filled);
        let node = self.links.placement.network.name(self.node());
        OpenError::OnNode { node, why: reply.into_reason(), can_be_filled }
    }

    async fn ask(&self, op: SourceOp) -> Result<(Arc<Link>, Reply), OpenError> {
        let link = self.links.current.borrow()[self.node()].clone();
        let link = link.map_err(|why| self.error(Reply::Gone(why.to_string())))?;
        // A drive saves the member list together with its new epoch.
        link.send_members();
        let reply = timeout(OPERATION_MAX, link.ask(Request::Source { slot: self.slot, op })).await;
        Ok((link, reply.unwrap_or_else(|_| Reply::Gone("the drive's directory does not answer".into()))))
    }

    /// Checks the drive against the member list, fences it, and returns it.
    pub async fn attach(&self) -> Result<Arc<dyn Drive>, OpenError> {
        let list = self.links.members.list().expect("sources are created after the member list is settled");
        // Shards have checksums, and only count once the primary has committed them, so any drive will do for them.
        let expected = if self.links.is_for_shards { Default::default() } else { list.places[self.slot] };
        self.admit(SourceOp::Open { expected, epoch: list.epoch }).await
    }

    async fn admit(&self, op: SourceOp) -> Result<Arc<dyn Drive>, OpenError> {
        let (link, opened) = match self.ask(op).await? {
            (link, Reply::Opened(opened)) => (link, *opened),
            (_, other) => return Err(self.error(other)),
        };
        let (incarnation, handle) = (opened.incarnation, opened.report.handle);
        let drive = NodeDrive::new(link, self.slot, opened);
        let drive = drive.filter(|drive| {
            self.links.is_for_shards || self.links.members.admit(self.slot, incarnation, handle, drive.head())
        });
        let drive = drive.ok_or_else(|| self.error(Reply::Gone("the drive has been closed".into())))?;
        Ok(Arc::new(drive))
    }
}

impl SlotSource for NodeSource {
    fn open(&self) -> Result<Arc<dyn Drive>, OpenError> {
        self.runtime.block_on(self.attach())
    }

    /// Whether the slot's directory still has the drive. This is true unless its node says otherwise, because the drives of a
    /// node that does not answer go offline anyway.
    fn holds(&self, incarnation: Option<Uuid>) -> bool {
        !matches!(self.runtime.block_on(self.ask(SourceOp::Holds(incarnation))), Ok((_, Reply::Flag(false))))
    }

    fn check_vacancy(&self) -> Result<(), OpenError> {
        match self.runtime.block_on(self.ask(SourceOp::CheckVacancy))?.1 {
            Reply::Done => Ok(()),
            other => Err(self.error(other)),
        }
    }

    fn make(&self, plan: JoinPlan) -> Result<Arc<dyn Drive>, OpenError> {
        self.runtime.block_on(self.admit(SourceOp::Make(plan)))
    }

    fn clean(&self) {
        if !matches!(self.runtime.block_on(self.ask(SourceOp::Clean)), Ok((_, Reply::Done))) {
            tracing::warn!(
                drive = self.slot,
                "Cannot remove the files of a replaced drive. Delete its replaced/ directory."
            );
        }
    }

    fn announce(&self, incarnation: Uuid) {
        self.links.members.announce(self.slot, incarnation);
        self.links.all().iter().for_each(|link| link.send_members());
    }
}
