//! Keeps `isthmus replicate` from giving a bucket to namesakes: unrelated users who have the same name at the other site.
//!
//! Only the site that runs the command sends digests of its users, so a peer cannot ask for any.
use super::Message;
use super::Users;
use crate::setup::error::Error;
use crate::setup::replication::half::Half;
use crate::setup::{bytes, unexpected};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use storage_s3::provision::settings::{BucketSettings, Copyable};
use storage_services::account::sharing::{Namesakes, Request, Response, UserDigests, grantees_of_policy};

/// Asks a peer which of these users have namesakes there.
#[derive(Serialize, Deserialize)]
pub struct Comparison {
    bucket: String,
    users: UserDigests,
    /// Whether the peer should apply the result to the object ACLs that it receives.
    applies_to_acls: bool,
}

/// The response to a [`Comparison`].
#[derive(Default, Serialize, Deserialize)]
pub struct Compared {
    namesakes: Namesakes,
    /// Whether an offer would create the bucket at the peer.
    would_create: bool,
}

impl Half<'_> {
    /// Checks that no namesake becomes the owner of a new bucket, or gains from a copied policy. `offered` are the settings
    /// that go to the peer, and `pulled` those that come from it.
    ///
    /// # Errors
    /// [`Error::Conflict`], which names the user.
    pub(in crate::setup) async fn check_namesakes(
        &self,
        is_new_here: bool,
        offered: Option<&BucketSettings>,
        pulled: &BucketSettings,
    ) -> Result<(), Error> {
        let policies = offered.into_iter().chain([pulled]).filter_map(|it| it.texts.get(&Copyable::Policy));
        let grantees = BTreeSet::from_iter(policies.flat_map(|text| grantees_of_policy(text)));
        let source = if is_new_here { Some(pulled) } else { offered };
        let owner = source.and_then(|it| it.owner.as_ref()).filter(|it| it.is_recorded).map(|it| &it.name);
        let found = self.compare_users(Some(grantees.iter().chain(owner).cloned().collect())).await?;
        let is_namesake = |name: &&String| found.namesakes.get(*name) == Some(&true);
        let (name, role, alternative) = match (owner.filter(is_namesake), grantees.iter().find(is_namesake)) {
            (Some(name), _) if is_new_here || found.would_create => {
                (name, "owns", "let that user create the bucket at both sites")
            }
            (_, Some(name)) => (name, "is named in the policy of", "do not copy the policy"),
            _ => return Ok(()),
        };
        Err(Error::Conflict(format!(
            "user {name:?} {role} bucket {}, but the users of that name here and at {} have no key in common, so an \
             unrelated user could gain access. If they are the same user, give them the same key with `isthmus key \
             add`, or {alternative}. Otherwise replace one with a user of another name",
            self.bucket, self.peer.name
        )))
    }

    /// Makes both sites ignore their namesakes in each other's object ACLs. Returns a description of each change here.
    pub(in crate::setup) async fn separate_namesakes(&self) -> Result<Vec<String>, Error> {
        let names = self.record_namesakes(self.compare_users(None).await?.namesakes).await?;
        let peer = &self.peer.name;
        Ok(names.iter().map(|name| format!("ACL exception for {name} (a different user at {peer})")).collect())
    }

    /// Compares the named users, or all of them for the sake of ACLs. Finds nothing if a store is external.
    async fn compare_users(&self, names: Option<BTreeSet<String>>) -> Result<Compared, Error> {
        let Half { local, peer, bucket } = self;
        let mut all = Compared::default();
        let applies_to_acls = names.is_none();
        let Some(Response::Digests(batches)) = self.ask_store(Request::Digest { names }).await? else { return Ok(all) };
        for users in batches {
            let question = Message::CompareUsers(Comparison { bucket: (*bucket).into(), users, applies_to_acls });
            let answer = local.exchange(peer, bytes(&question)).await?;
            let Ok(Message::UsersCompared(compared)) = serde_json::from_slice(&answer) else {
                return Err(unexpected(&answer, &peer.name));
            };
            all.namesakes.extend(compared.namesakes);
            all.would_create = compared.would_create;
        }
        Ok(all)
    }

    async fn record_namesakes(&self, namesakes: Namesakes) -> Result<Vec<String>, Error> {
        match self.ask_store(Request::Separate { peer: self.peer.site_id.clone(), namesakes }).await? {
            Some(Response::Separated(names)) => Ok(names),
            _ => Ok(Vec::new()),
        }
    }

    async fn ask_store(&self, request: Request) -> Result<Option<Response>, Error> {
        if self.local.user_state.accounts.is_some() { self.local.users().share(request).await } else { Ok(None) }
    }
}

impl Users<'_> {
    /// Answers a peer's comparison. A peer that neither shares the bucket nor may create it learns nothing; its command
    /// then needs one at this site, which compares the users itself.
    pub(super) async fn answer_comparison(self, peer: &str, asked: Comparison) -> Result<Compared, Error> {
        let half = self.local.replication().half(peer, &asked.bucket)?;
        let side = half.read().await?;
        let mut compared = Compared::default();
        let would_create = side.bucket.is_none() && half.peer.offers;
        if side.is_suspended || !(would_create || side.is_shared()) {
            return Ok(compared);
        }
        if asked.users.has_keys() {
            self.wait_to_compare().await;
        }
        if let Some(Response::Namesakes(namesakes)) = half.ask_store(Request::Compare { users: asked.users }).await? {
            compared = Compared { namesakes, would_create };
        }
        if asked.applies_to_acls && side.is_shared() {
            half.record_namesakes(compared.namesakes.clone()).await?;
        }
        Ok(compared)
    }
}
