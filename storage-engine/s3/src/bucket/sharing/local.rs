//! Reads one bucket name of this store as a notice, and reads a peer's notice in terms of this store's users.
use super::{expiry, values};
use crate::bucket::{inventory, setting};
use crate::handler::S3Handler;
use serde_json::{Value, json};
use std::sync::Arc;
use storage_core::restrictions::Received;
use storage_core::shared_buckets::entry::{Register, Setting, SharedBucket};
use storage_core::shared_buckets::notice::Notice;
use storage_object::bucket::sharing::StoredName;
use storage_object::bucket::state::{Sharing, StoredBucket};
use storage_object::{DocumentKind, Error};
use storage_services::account::{Recognition, Roster, UserMark};

/// One bucket name as it was last read.
#[derive(Default)]
pub struct Local {
    pub name: String,
    pub stored: StoredName,
    /// The parts of the notice that are the same for every peer.
    pub notice: Notice,
    /// The buckets to which this one's inventory reports go.
    pub reports_to: Vec<String>,
    /// The number of the last change in the activity log that the read is sure to have seen.
    pub seen: u64,
}

impl Local {
    pub async fn read(handler: &S3Handler, name: &str) -> Result<Arc<Local>, Error> {
        let seen = handler.objects.sets.activity.last();
        let stored = Box::pin(handler.objects.buckets.stored_name(name)).await?;
        let mut notice = Notice { tombstones: stored.tombstones.clone(), ..Notice::default() };
        notice.declared.extend(handler.objects.quotas.is_quota_declared(name).then_some(Setting::Quota));
        if let Some(held) = &stored.held {
            notice.local_id = held.bucket.id.0.as_simple().to_string();
            notice.keep = Some(held.keep_setting());
            notice.claimed = held.claim().map(|claim| claim.declared.clone());
            notice.declared.extend(notice.claimed.iter().flatten().copied());
            notice.origin = held.team().map(|_| handler.objects.origin().as_str().to_owned());
            let mut bucket = shared_bucket(handler, held, &stored, &notice.local_id);
            let users = bucket.settings.iter().flat_map(|(setting, value)| values::grantees(*setting, value));
            notice.users = users.map(|user| (user.clone(), mark(handler, &user))).collect();
            // The roster is taken after the marks, so that a new user's mark never stands for a former user.
            note_former_users(&handler.accounts.now(), held, &stored, &mut bucket);
            notice.bucket = Some(bucket);
        }
        let inventories = stored.documents.get(&DocumentKind::Inventories).and_then(|it| it.document.text.as_deref());
        let reports_to = inventory::destinations(inventories).into_iter().filter(|other| other != name).collect();
        Ok(Arc::new(Local { name: name.into(), stored, notice, reports_to, seen }))
    }

    /// Whether the bucket has a recovery window, and so takes the permanent deletes of its peers.
    pub fn is_recoverable(&self) -> bool {
        self.sharing().is_some_and(|sharing| sharing.recovery.is_some())
    }

    /// Returns the restrictions that the bucket has from other sites.
    pub fn received(&self) -> Received {
        Received::parse(
            self.stored.documents.get(&DocumentKind::Restrictions).and_then(|it| it.document.text.as_deref()),
        )
    }

    /// Changes the restrictions from other sites, and returns whether that took a write.
    pub async fn change_received(
        &self,
        handler: &S3Handler,
        change: &(dyn Fn(&mut Received) + Sync),
    ) -> Result<bool, Error> {
        let changed = |mut received: Received| {
            change(&mut received);
            received
        };
        let before = self.received();
        if changed(before.clone()) == before {
            return Ok(false);
        }

        let edit = |held: Option<&str>| Some(changed(Received::parse(held)).to_text());
        Box::pin(handler.book.change(&handler.objects, &self.name, DocumentKind::Restrictions, &edit)).await?;
        Ok(true)
    }

    /// Returns the bucket's record of being shared, if it has ever been.
    pub fn sharing(&self) -> Option<&Sharing> {
        self.stored.held.as_ref()?.sharing.as_deref()
    }
}

/// Returns the mark by which a peer recognises a user, or null if there is no such user.
pub fn mark(handler: &S3Handler, user: &str) -> Value {
    json!(handler.accounts.mark_of(user))
}

fn shared_bucket(handler: &S3Handler, held: &StoredBucket, stored: &StoredName, id: &str) -> SharedBucket {
    let unshared = Sharing { ids: [(id.to_owned(), 0)].into(), ..Sharing::default() };
    let sharing = held.sharing.as_deref().unwrap_or(&unshared);
    let mut bucket = SharedBucket { ids: sharing.ids.clone(), ..SharedBucket::default() };
    let register = |setting: Setting, (hlc, origin): (u64, String), text: Option<String>| {
        let digest = values::digest_of(setting, text.as_deref());
        Register { hlc, origin, digest, text, ..Register::default() }
    };
    for setting in setting::FIELDS {
        let text = match setting {
            Setting::Team => held.team().map(|team| json!(team).to_string()),
            _ => setting::field(handler, &held.bucket, setting),
        };
        let stamp = sharing.stamps.get(&setting).cloned();
        if text.is_some() || stamp.is_some() {
            bucket.settings.insert(setting, register(setting, stamp.unwrap_or_default(), text));
        }
    }
    bucket.settings.extend(sharing.owner.clone().map(|owner| (Setting::Owner, owner)));
    for (setting, kind, _) in setting::DOCUMENTS {
        let Some(found) = stored.documents.get(&kind) else { continue };
        let text = match found.document.text.clone() {
            Some(text) if setting == Setting::Expiry => expiry::without_transitions(&text).unwrap_or(Some(text)),
            text => text,
        };
        let stamp = (found.document.stamp.hlc.bits(), found.document.stamp.origin.as_str().to_owned());
        bucket.settings.insert(setting, found.as_sent.clone().unwrap_or_else(|| register(setting, stamp, text)));
    }
    bucket
}

fn note_former_users(roster: &Roster, held: &StoredBucket, stored: &StoredName, bucket: &mut SharedBucket) {
    for (setting, value) in &mut bucket.settings {
        let kind = if *setting == Setting::Acl { DocumentKind::Acl } else { DocumentKind::Policy };
        for user in values::grantees(*setting, value) {
            let is_former = match stored.documents.get(&kind) {
                _ if *setting == Setting::Owner => roster.recreated.owner(&held.bucket) != held.bucket.owner,
                found => found.is_some_and(|it| roster.recreated.meant_earlier_user(&user, it.document.stamp.hlc)),
            };
            if is_former && !value.unmatched.contains(&user) {
                value.former.insert(user);
            }
        }
    }
}

/// Returns a peer's notice in which every user is unmatched who is not known to be the same user here.
pub fn translated(handler: &S3Handler, theirs: &Notice) -> Notice {
    let is_same = |user: &str| {
        let mark = theirs.users.get(user).and_then(|mark| serde_json::from_value::<UserMark>(mark.clone()).ok());
        mark.is_some_and(|mark| handler.accounts.recognise(user, &mark) == Recognition::Same)
    };
    let mut notice = theirs.clone();
    for (setting, value) in notice.bucket.iter_mut().flat_map(|bucket| &mut bucket.settings) {
        let mut unmatched = values::grantees(*setting, value);
        unmatched.retain(|user| value.excludes(user) || !is_same(user));
        value.unmatched = unmatched;
        value.former.clear();
    }
    notice
}
