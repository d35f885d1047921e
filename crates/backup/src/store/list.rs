//! Lists a timeline's objects, either all or for a revision range. The cost of a range does not
//! depend on the objects outside it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use object_store::ListResult;
use object_store::list::PaginatedListOptions;
use object_store::path::Path;

use super::Store;
use super::bucket::{Bucket, Pages};
use super::directory::Directory;
use crate::listing::{Entry, Listing, Sorter};
use crate::name::{ObjectKind, ObjectName};
use crate::{Nanos, Result, TimelineId};

/// The names in the first page of a range that may end early. Each further page is twice as long.
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 1000;
/// The lowest revision that is longer than the padding of names.
const UNPADDED_REVISION_MIN: i64 = 1_000_000_000_000;

/// The backend that lists the objects of a store.
#[derive(Debug)]
pub(crate) enum Lister {
    Directory(Arc<Directory>),
    Bucket(Bucket),
}

/// What a store holds outside its timelines.
#[derive(Default)]
pub(super) struct Root {
    pub(super) directories: BTreeSet<String>,
    /// The size of each object, by its name.
    pub(super) sizes: BTreeMap<String, u64>,
}

impl Root {
    fn add(&mut self, page: &ListResult, prefix: &str) {
        let name = |path: &Path| Some(path.as_ref().strip_prefix(prefix)?.to_owned());
        self.directories.extend(page.common_prefixes.iter().filter_map(name));
        let objects = page.objects.iter();
        self.sizes
            .extend(objects.filter_map(|object| Some((name(&object.location)?, object.size))));
    }
}

/// Consecutive objects of one kind.
#[derive(Clone, Debug)]
pub(crate) struct ObjectRange {
    pub(crate) kind: ObjectKind,
    /// The revisions with which their names begin.
    pub(crate) revisions: RangeInclusive<i64>,
    /// The range ends before the first object with a later time.
    pub(crate) end_time: Option<Nanos>,
    /// The listing may end after this many objects.
    pub(crate) limit: usize,
}

impl ObjectRange {
    pub(crate) fn new(kind: ObjectKind, revisions: RangeInclusive<i64>) -> Self {
        Self { kind, revisions, end_time: None, limit: usize::MAX }
    }

    pub(crate) fn all(kind: ObjectKind) -> Self {
        Self::new(kind, 0..=i64::MAX)
    }

    pub(crate) fn ending_at(self, time: Nanos) -> Self {
        Self { end_time: Some(time), ..self }
    }

    /// Splits the range where revisions gain a digit, so that the names of each part sort as
    /// numbers. It leaves out revisions below a tenth of the last, whose names would sort among the
    /// longer ones. No timeline spans that many, because a restore begins a new one.
    pub(crate) fn sorted_parts(self) -> Vec<Self> {
        let first = *self.revisions.start();
        let last = *self.revisions.end();
        if last < UNPADDED_REVISION_MIN {
            return vec![self];
        }
        let boundary = 10_i64.pow(last.ilog10());
        [first.max(last / 10 + 1)..=boundary - 1, first.max(boundary)..=last]
            .into_iter()
            .filter(|revisions| !revisions.is_empty())
            .map(|revisions| Self { revisions, ..self.clone() })
            .collect()
    }

    pub(super) fn contains(&self, name: ObjectName) -> bool {
        name.kind() == Some(self.kind)
            && self.revisions.contains(&name.revision())
            && self.end_time.is_none_or(|end_time| name.restore_point().first_seen_at <= end_time)
    }

    /// The digits of the range's first revision, unless later revisions have more digits. Their
    /// names would then not sort numerically.
    fn first_digits(&self) -> Option<String> {
        let first = format!("{:012}", self.revisions.start());
        let last = format!("{:012}", self.revisions.end());
        if first.len() == last.len() { Some(first) } else { None }
    }
}

impl Store {
    /// Lists the top level of the store. `subject` names what is wanted, for errors.
    pub(super) async fn list_root(&self, subject: &str) -> Result<Root> {
        let mut root = Root::default();
        let Lister::Bucket(bucket) = &self.clients.lister else {
            let list = self.clients.objects.list_with_delimiter(None);
            root.add(&self.request("list", subject, list).await?, "");
            return Ok(root);
        };
        let options =
            PaginatedListOptions { delimiter: Some("/".into()), ..PaginatedListOptions::default() };
        let mut pages = Pages::new(bucket, &bucket.prefix, options);
        while let Some(page) = self.request("list", subject, pages.next()).await? {
            root.add(&page, &bucket.prefix);
        }
        Ok(root)
    }

    /// Lists all objects of a timeline.
    pub(crate) async fn list(&self, id: TimelineId) -> Result<Arc<Listing>> {
        self.list_each(id, &[None]).await
    }

    /// Returns the union of two listings. The first may pass a merged segment before it is written,
    /// and its sources after they are removed.
    pub(crate) async fn list_twice(&self, id: TimelineId) -> Result<Arc<Listing>> {
        self.list_each(id, &[None, None]).await
    }

    /// Lists the objects in some ranges. In a large directory, this may miss what another process
    /// has added.
    pub(crate) async fn list_ranges(
        &self,
        id: TimelineId,
        object_ranges: &[ObjectRange],
    ) -> Result<Arc<Listing>> {
        self.list_each(id, &Vec::from_iter(object_ranges.iter().map(Some))).await
    }

    /// `None` stands for the whole directory.
    async fn list_each(
        &self,
        id: TimelineId,
        object_ranges: &[Option<&ObjectRange>],
    ) -> Result<Arc<Listing>> {
        let mut sorter = Sorter::new(&self.scratch);
        match &self.clients.lister {
            Lister::Bucket(bucket) => {
                for object_range in object_ranges {
                    sorter = Box::pin(self.list_bucket(bucket, id, *object_range, sorter)).await?;
                }
            }
            Lister::Directory(directory) => {
                sorter =
                    Box::pin(self.list_directory(directory, id, object_ranges, sorter)).await?;
            }
        }
        Ok(self.run_blocking(|_| sorter.finish()).await?.into())
    }

    async fn list_bucket(
        &self,
        bucket: &Bucket,
        id: TimelineId,
        object_range: Option<&ObjectRange>,
        mut sorter: Sorter,
    ) -> Result<Sorter> {
        let dir = format!("{}{id}/", bucket.prefix);
        let server_side_range = if bucket.lists_ranges { object_range } else { None };
        let prefix = format!(
            "{dir}{}",
            server_side_range.map_or("", |object_range| object_range.kind.prefix())
        );
        let offset = server_side_range
            .and_then(ObjectRange::first_digits)
            .map(|digits| format!("{prefix}{digits}"));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        let sorted_range = if options.offset.is_some() { server_side_range } else { None };
        if sorted_range.is_some_and(|object_range| object_range.end_time.is_some()) {
            options.max_keys = Some(PAGE_KEYS_MIN);
        }
        let mut count = 0;
        let mut pages = Pages::new(bucket, &prefix, options);
        while let Some(page) = self.request("list", &id.to_string(), pages.next()).await? {
            let mut entries = Vec::from_iter(page.objects.iter().filter_map(|object| {
                let name = ObjectName::parse(object.location.as_ref().strip_prefix(&dir)?)?;
                Some(Entry { name, bytes: object.size })
            }));
            let last = entries.last().map(|entry| entry.name);
            entries.retain(|entry| {
                object_range.is_none_or(|object_range| object_range.contains(entry.name))
            });
            count += entries.len();
            sorter = self.sort(sorter, entries).await?;
            let has_ended = sorted_range.zip(last).is_some_and(|(object_range, last)| {
                let is_beyond = last.revision() >= *object_range.revisions.start()
                    && !object_range.contains(last);
                is_beyond || count >= object_range.limit
            });
            if has_ended {
                break;
            }
            let max_keys = &mut pages.options.max_keys;
            *max_keys = max_keys.map(|keys| (2 * keys).min(PAGE_KEYS_MAX));
        }
        Ok(sorter)
    }

    async fn list_directory(
        &self,
        directory: &Arc<Directory>,
        id: TimelineId,
        object_ranges: &[Option<&ObjectRange>],
        mut sorter: Sorter,
    ) -> Result<Sorter> {
        let mut must_scan = false;
        loop {
            let mut is_fresh = directory.prepare(id, must_scan).await;
            for object_range in object_ranges {
                if object_range.is_none() {
                    is_fresh = directory.prepare(id, true).await;
                }
                let first = object_range.map(|object_range| {
                    object_range.kind.first_name(*object_range.revisions.start())
                });
                let mut start = Some(first.map_or(Bound::Unbounded, Bound::Included));
                let mut count = 0;
                while let Some(from) = start {
                    let page = directory.lookup(self, id, from, *object_range).await?;
                    must_scan |= page.is_outdated;
                    count += page.entries.len();
                    let is_enough =
                        object_range.is_some_and(|object_range| count >= object_range.limit);
                    start = if is_enough { None } else { page.last.map(Bound::Excluded) };
                    sorter = self.sort(sorter, page.entries).await?;
                }
            }
            if is_fresh || !must_scan {
                return Ok(sorter);
            }
        }
    }

    pub(super) async fn sort(&self, mut sorter: Sorter, entries: Vec<Entry>) -> Result<Sorter> {
        #[cfg(test)]
        self.cost().add_names(entries.len());
        if entries.is_empty() {
            return Ok(sorter);
        }
        self.run_blocking(move |_| sorter.extend(entries).map(|()| sorter)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_range_are_sorted_and_hold_each_revision_of_a_timeline_once() {
        for last in [5, 999_999_999_999, 1_000_000_000_007, 6_400_000_000_000, 10_i64.pow(13)] {
            let parts = ObjectRange::new(ObjectKind::Segment, 0..=last).sorted_parts();
            assert!(parts.iter().all(|part| part.first_digits().is_some()), "{parts:?}");
            for revision in [last / 10 + 1, last / 2, last - 1, last] {
                let holders = parts.iter().filter(|part| part.revisions.contains(&revision));
                assert_eq!(holders.count(), 1, "{revision} in {parts:?}");
            }
        }
    }
}
