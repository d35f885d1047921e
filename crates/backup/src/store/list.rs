//! Lists a timeline's objects, either all or for a revision range. The cost of a range does not
//! depend on the objects outside it.

use std::ops::{Bound, RangeInclusive};
use std::sync::Arc;

use object_store::list::{PaginatedListOptions, PaginatedListStore};

use super::Store;
use super::directory::Directory;
use crate::listing::{Entry, Listing, Sorter};
use crate::name::{Kind, Name};
use crate::{Nanos, Result, TimelineId};

/// The names in the first page of a span that may end early. Each further page is twice as long.
const PAGE_KEYS_MIN: usize = 16;
const PAGE_KEYS_MAX: usize = 1000;

/// The backend that lists the objects of a store.
#[derive(Debug)]
pub(crate) enum Lister {
    Directory(Arc<Directory>),
    Bucket(Bucket),
}

#[derive(Debug)]
pub(crate) struct Bucket {
    pub(crate) client: object_store::aws::AmazonS3,
    /// Empty, or with a slash at its end.
    pub(crate) prefix: String,
    /// S3 Express lists only whole directories, and in no order.
    pub(crate) lists_ranges: bool,
}

/// Consecutive objects of one kind.
#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) kind: Kind,
    /// The revisions with which their names begin.
    pub(crate) revisions: RangeInclusive<i64>,
    /// The span ends before the first object with a later time.
    pub(crate) until: Option<Nanos>,
    /// The listing may end after this many objects.
    pub(crate) limit: usize,
}

impl Span {
    pub(crate) fn new(kind: Kind, revisions: RangeInclusive<i64>) -> Self {
        Self { kind, revisions, until: None, limit: usize::MAX }
    }

    pub(crate) fn all(kind: Kind) -> Self {
        Self::new(kind, 0..=i64::MAX)
    }

    pub(crate) fn until(self, time: Nanos) -> Self {
        Self { until: Some(time), ..self }
    }

    pub(super) fn contains(&self, name: Name) -> bool {
        name.kind() == Some(self.kind)
            && self.revisions.contains(&name.revision())
            && self.until.is_none_or(|until| name.mark().reached <= until)
    }

    /// The digits of the span's first revision, unless later revisions have more digits. Their
    /// names would then not sort numerically.
    fn first_digits(&self) -> Option<String> {
        let first = format!("{:012}", self.revisions.start());
        (first.len() == format!("{:012}", self.revisions.end()).len()).then_some(first)
    }
}

impl Store {
    /// Lists all objects of a timeline.
    pub(crate) async fn list(&self, id: TimelineId) -> Result<Arc<Listing>> {
        self.list_each(id, &[None]).await
    }

    /// Returns the union of two listings. The first may pass a merged segment before it is written,
    /// and its sources after they are removed.
    pub(crate) async fn list_twice(&self, id: TimelineId) -> Result<Arc<Listing>> {
        self.list_each(id, &[None, None]).await
    }

    /// Lists the objects in some spans. In a large directory, this may miss what another process
    /// has added.
    pub(crate) async fn list_spans(&self, id: TimelineId, spans: &[Span]) -> Result<Arc<Listing>> {
        self.list_each(id, &Vec::from_iter(spans.iter().map(Some))).await
    }

    /// `None` stands for the whole directory.
    async fn list_each(&self, id: TimelineId, spans: &[Option<&Span>]) -> Result<Arc<Listing>> {
        let mut sorter = Sorter::new(&self.scratch);
        match &self.clients.lister {
            Lister::Bucket(bucket) => {
                for span in spans {
                    sorter = Box::pin(self.list_bucket(bucket, id, *span, sorter)).await?;
                }
            }
            Lister::Directory(directory) => {
                sorter = Box::pin(self.list_directory(directory, id, spans, sorter)).await?;
            }
        }
        Ok(self.compute(|_| sorter.finish()).await?.into())
    }

    async fn list_bucket(
        &self,
        bucket: &Bucket,
        id: TimelineId,
        span: Option<&Span>,
        mut sorter: Sorter,
    ) -> Result<Sorter> {
        let dir = format!("{}{id}/", bucket.prefix);
        let range = if bucket.lists_ranges { span } else { None };
        let prefix = format!("{dir}{}", range.map_or("", |span| span.kind.prefix()));
        let offset = range.and_then(Span::first_digits).map(|digits| format!("{prefix}{digits}"));
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        let sorted = if options.offset.is_some() { range } else { None };
        if sorted.is_some_and(|span| span.until.is_some()) {
            options.max_keys = Some(PAGE_KEYS_MIN);
        }
        let mut count = 0;
        loop {
            let page = bucket.client.list_paginated(Some(&prefix), options.clone());
            let page = self.request("list", &id.to_string(), page).await?;
            let mut entries = Vec::from_iter(page.result.objects.iter().filter_map(|object| {
                let name = Name::parse(object.location.as_ref().strip_prefix(&dir)?)?;
                Some(Entry { name, bytes: object.size })
            }));
            let last = entries.last().map(|entry| entry.name);
            entries.retain(|entry| span.is_none_or(|span| span.contains(entry.name)));
            count += entries.len();
            sorter = self.sort(sorter, entries).await?;
            let has_ended = sorted.zip(last).is_some_and(|(span, last)| {
                let is_beyond = last.revision() >= *span.revisions.start() && !span.contains(last);
                is_beyond || count >= span.limit
            });
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if has_ended || options.page_token.is_none() {
                return Ok(sorter);
            }
            options.offset = None;
            options.max_keys = options.max_keys.map(|keys| (2 * keys).min(PAGE_KEYS_MAX));
        }
    }

    async fn list_directory(
        &self,
        directory: &Arc<Directory>,
        id: TimelineId,
        spans: &[Option<&Span>],
        mut sorter: Sorter,
    ) -> Result<Sorter> {
        let mut must_scan = false;
        loop {
            let mut is_fresh = directory.prepare(id, must_scan).await;
            for span in spans {
                if span.is_none() {
                    is_fresh = directory.prepare(id, true).await;
                }
                let first = span.map(|span| span.kind.first_name(*span.revisions.start()));
                let mut start = Some(first.map_or(Bound::Unbounded, Bound::Included));
                let mut count = 0;
                while let Some(from) = start {
                    let page = directory.lookup(self, id, from, *span).await?;
                    must_scan |= page.is_outdated;
                    count += page.entries.len();
                    let is_enough = span.is_some_and(|span| count >= span.limit);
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
        self.compute(move |_| sorter.extend(entries).map(|()| sorter)).await
    }
}
