//! Counts the versions that differ at the peer because the rule excludes them.
//!
//! The bucket is compared a second time as if the rule replicated everything. Only versions that the real rule treats
//! differently are counted, and nothing is sent.
use super::Comparison;
use crate::outbound::compare::reconcile::items::{ItemReader, Project};
use crate::outbound::compare::reconcile::{Error, Sides};
use crate::outbound::send::far_end::FarEnd;
use crate::outbound::walk::{Policy, Step, Walk};
use async_trait::async_trait;
use futures::TryStreamExt;
use isthmus_link::project::Projection;
use isthmus_link::reconcile::{Difference, Item, KeyRange};
use std::collections::BTreeSet;
use std::sync::Arc;
use storage_model::version::{Version, VersionId};

/// Versions per page. Only pages with an excluded version are compared, so small ones cost less.
const PAGE_ITEMS: usize = 2_048;

/// The policy that counts the excluded versions which differ at the peer.
struct ExcludedVersions<'a> {
    link: &'a Comparison,
    /// The link's sides, as if the rule excluded nothing.
    sides: Sides,
    /// Reads the versions that the rule compares differently or not at all.
    excluded: ItemReader,
}

#[async_trait]
impl Policy for ExcludedVersions<'_> {
    type Found = u64;
    type Error = Error;

    async fn page(&mut self, rest: &KeyRange) -> Result<Step<u64>, Error> {
        // Only pages with an excluded version are compared, so a bucket without any costs no request to the peer.
        let Some(first) = self.excluded.next(rest).await? else { return Ok(Step::through(0, None)) };
        self.link.wait_while_paused().await;
        let mut page = self.sides.page(rest.after.clone(), PAGE_ITEMS).await?;
        while !page.range.contains(&first.key) {
            page = self.sides.page(page.range.upto, PAGE_ITEMS).await?;
        }

        // The items of the excluded versions replace those that the page has for them.
        let mut items = vec![first];
        while let Some(item) = self.excluded.next(&page.range).await? {
            items.push(item);
        }
        let places: BTreeSet<_> = items.iter().map(|item| (item.key.clone(), item.version_id)).collect();
        page.items.retain(|item| !places.contains(&(item.key.clone(), item.version_id)));
        page.items.extend(items);

        let last_key = page.range.upto.clone();
        let mut count = 0;
        for difference in self.sides.compare(page).await? {
            let (key, id) = difference.place();
            let is_excluded = places.contains(&(key.to_owned(), id));
            if is_excluded && self.link.is_visible(&difference, key, id).await? {
                count += 1;
            }
        }
        Ok(Step::through(count, last_key))
    }
}

impl Comparison {
    /// Counts the versions that differ at the peer only because the rule does not replicate them, or does not replicate a
    /// later change such as their permanent delete. Returns `None` for an external S3 target, where this cannot be
    /// determined.
    ///
    /// # Errors
    /// Any [`Error`]; the number is unknown then.
    pub(super) async fn count_excluded(&self, sides: &Sides) -> Result<Option<u64>, Error> {
        if !matches!(*sides.line.borrow(), Some(FarEnd::Site(_))) {
            return Ok(None);
        }
        let rule = &sides.projection;
        let everything = rule.without_exclusions();
        match self.count_beyond(rule, everything.clone()).await {
            // The peer's grant covers only the prefix, so it has none of the other keys from this site.
            Err(Error::Refused(_)) if !rule.prefix.is_empty() => {
                let within = self.count_beyond(rule, Projection { prefix: rule.prefix.clone(), ..everything.clone() });
                Ok(Some(within.await? + self.count_outside(&rule.prefix, everything).await?))
            }
            counted => counted.map(Some),
        }
    }

    /// Counts the versions that differ under `wide` and that `rule` compares differently or not at all.
    async fn count_beyond(&self, rule: &Arc<Projection>, wide: Projection) -> Result<u64, Error> {
        let sides = Sides { projection: Arc::new(wide), ..self.sides() };
        let rule = rule.clone();
        let wide = sides.projection.clone();
        let project: Project = Arc::new(move |version| wide.excluded_by(&rule, version));
        let excluded = ItemReader::new(self.store.clone(), &self.bucket, &sides.projection.prefix, project);

        let mut pages = Walk::new(ExcludedVersions { link: self, sides, excluded }).pages();
        let mut count = 0;
        while let Some(in_page) = pages.try_next().await? {
            count += in_page;
        }
        Ok(count)
    }

    /// Whether clients can see a difference. They cannot if a version was written and deleted here and never reached the peer.
    async fn is_visible(&self, difference: &Difference, key: &str, id: VersionId) -> Result<bool, Error> {
        if !matches!(difference, Difference::OnlyHere { .. }) {
            return Ok(true);
        }
        let is_of_others = |version: &Version| {
            // The record that deletes a null version is this site's own, and names the deleted one as its base.
            let written =
                version.birth.as_ref().and_then(|b| if id.is_null() { b.base.as_ref() } else { Some(&b.order) });
            written.is_some_and(|order| order.origin != self.settings.own_origin)
        };
        let version = self.store.stat(&self.bucket, key, id).await?;
        Ok(version.is_some_and(|version| version.purged().is_none() || is_of_others(&version)))
    }

    /// Counts the live versions outside `prefix` that `everything` would send.
    async fn count_outside(&self, prefix: &str, everything: Projection) -> Result<u64, Error> {
        let prefix = prefix.to_owned();
        let outside: Project = Arc::new(move |version: &Version| -> Option<Item> {
            let is_outside = version.is_live() && !version.key.starts_with(&prefix);
            everything.item(version).filter(|item| is_outside && item.hash.is_some())
        });

        let mut reader = ItemReader::new(self.store.clone(), &self.bucket, "", outside);
        let mut count = 0;
        while reader.next(&KeyRange::default()).await?.is_some() {
            count += 1;
        }
        Ok(count)
    }
}
