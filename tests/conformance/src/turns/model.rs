//! Draws the changes to a file, and keeps the rows that the file must then have.
//!
//! Most changes go to one large bucket, which grows at its end and loses whole ranges, as etcd's
//! bucket of keys does. The other buckets are many, nested, and mostly small enough to lie inline.
//! Keys and names begin with a number, so that they mingle.

use std::collections::BTreeMap;

use fastrand::Rng;

const LARGE: &str = "key";
/// About how many bytes the large bucket holds at most. The others hold a small part of that.
const LARGE_BYTES: usize = 300_000;
/// The number of digits with which a key begins.
const DIGITS: usize = 7;
/// The length of all keys in etcd's bucket of keys.
const REVISION_BYTES: usize = 17;
/// How many different buckets there can be inside another.
const NAMES: usize = 30;
/// The fill percents: the default, etcd's for ascending keys, and that of `bbolt compact`.
const FILLS: [f64; 5] = [0.5, 0.5, 0.9, 0.9, 1.0];

/// A part of a transaction. A path is the names of nested buckets, with slashes between them.
pub(super) enum Change {
    /// Changes a bucket, which is made if it is missing.
    Edit { path: String, fill: f64, edits: Vec<Edit> },
    /// Deletes a bucket that exists.
    Drop(String),
}

pub(super) enum Edit {
    Put(String, String),
    Delete(String),
    Sequence(u64),
}

#[derive(Default)]
struct Bucket {
    sequence: u64,
    rows: BTreeMap<String, Row>,
}

enum Row {
    Value(String),
    Bucket(Bucket),
}

pub(super) struct Model {
    pub(super) page_bytes: u32,
    /// The usual length of a key. Long keys make deep trees of few rows.
    key_bytes: usize,
    /// The usual length of a value.
    value_bytes: usize,
    random: Rng,
    root: Bucket,
}

impl Model {
    pub(super) fn new(mut random: Rng) -> Self {
        let page_bytes = [1024, 1024, 1024, 4096][random.usize(..4)];
        let page = page_bytes as usize;
        let key_bytes = [REVISION_BYTES, page / 16, page / 8, page / 4][random.usize(..4)];
        let value_bytes = [10, page / 8, page / 3, page][random.usize(..4)];
        Self { page_bytes, key_bytes, value_bytes, random, root: Bucket::default() }
    }

    /// All rows, in the form that `conformance/releases/turns` describes.
    pub(super) fn list(&self) -> String {
        let mut text = String::new();
        self.root.list(&mut text);
        text
    }

    /// Draws a transaction with at least one change, and applies it to the model.
    pub(super) fn random_commit(&mut self) -> Vec<Change> {
        let rows_max = LARGE_BYTES / (self.key_bytes + self.value_bytes).max(150);
        let mut changes = Vec::new();
        let count = self.random.usize(1..=3);
        while changes.len() < count {
            match self.random.u8(..20) {
                0..13 => changes.push(self.edit(LARGE.to_owned(), rows_max)),
                13..17 => {
                    let path = self.random_path();
                    changes.push(self.edit(path, rows_max / 10));
                }
                17 => {
                    let outer = self.random_parent();
                    for number in 0..self.random.usize(..=NAMES) {
                        changes.push(self.edit(format!("{outer}{}", self.name(number)), 2));
                    }
                }
                _ => changes.extend(self.drop_buckets()),
            }
        }
        changes
    }

    /// The beginning of the paths of the buckets in one place.
    fn random_parent(&mut self) -> String {
        match self.random.u8(..4) {
            0 => String::new(),
            1 => format!("{LARGE}/"),
            2 => format!("{}/", self.name(0)),
            _ => format!("{}/{}/", self.name(0), self.name(1)),
        }
    }

    fn random_path(&mut self) -> String {
        let number = self.random.usize(..3);
        self.random_parent() + &self.name(number)
    }

    fn name(&self, number: usize) -> String {
        format!("{:0DIGITS$}{}", number * 40, "b".repeat(1 + self.key_bytes * (number % 3)))
    }

    /// Deletes some or most of the buckets in one place.
    fn drop_buckets(&mut self) -> Vec<Change> {
        let outer = self.random_parent();
        let chance = [0.2, 0.9][self.random.usize(..2)];
        let mut bucket = &mut self.root;
        for name in outer.split_terminator('/') {
            let Some(Row::Bucket(inner)) = bucket.rows.get_mut(name) else { return Vec::new() };
            bucket = inner;
        }
        let mut changes = Vec::new();
        bucket.rows.retain(|name, row| {
            let is_dropped = matches!(row, Row::Bucket(_)) && self.random.f64() < chance;
            if is_dropped {
                changes.push(Change::Drop(format!("{outer}{name}")));
            }
            !is_dropped
        });
        changes
    }

    /// Changes a bucket, and keeps it below about `rows_max` rows.
    fn edit(&mut self, path: String, rows_max: usize) -> Change {
        let mut root = std::mem::take(&mut self.root);
        let bucket = path.split('/').fold(&mut root, Bucket::inner);
        let is_value = |(_, row): &(&String, &Row)| matches!(row, Row::Value(_));
        let keys: Vec<&String> = bucket.rows.iter().filter(is_value).map(|(key, _)| key).collect();
        let edits = self.random_edits(&keys, rows_max.saturating_sub(keys.len()));
        for edit in &edits {
            match edit {
                Edit::Put(key, value) => {
                    bucket.rows.insert(key.clone(), Row::Value(value.clone()));
                }
                Edit::Delete(key) => drop(bucket.rows.remove(key)),
                Edit::Sequence(number) => bucket.sequence = *number,
            }
        }
        self.root = root;
        Change::Edit { path, fill: FILLS[self.random.usize(..FILLS.len())], edits }
    }

    /// Draws edits of a bucket that has these keys, and can take `capacity` more.
    fn random_edits(&mut self, keys: &[&String], capacity: usize) -> Vec<Edit> {
        let next = keys.last().and_then(|key| key[..DIGITS].parse().ok()).unwrap_or(0) + 1;
        let many = self.random.usize(..=capacity);
        let few = self.random.usize(1..=8);
        let choice = if keys.is_empty() { 0 } else { self.random.u8(..20) };
        match choice {
            0..5 => (next..next + many).map(|number| self.put(number)).collect(),
            5..7 => {
                let mut put_anywhere = || {
                    let number = self.random.usize(..next);
                    self.put(number)
                };
                (0..many / few).map(|_| put_anywhere()).collect()
            }
            7..9 => self.pick(keys, few).map(|key| Edit::Put(key, self.value())).collect(),
            9..12 => self.pick(keys, few).map(Edit::Delete).collect(),
            12..18 => self.delete_most_keys(keys),
            18 => keys.iter().map(|key| Edit::Delete((*key).clone())).collect(),
            _ => vec![Edit::Sequence(self.random.u64(..))],
        }
    }

    fn pick(&mut self, keys: &[&String], count: usize) -> std::vec::IntoIter<String> {
        let pick = |_| keys[self.random.usize(..keys.len())].clone();
        (0..count).map(pick).collect::<Vec<_>>().into_iter()
    }

    /// Deletes a range of keys but for a few, which leaves branches with few children or none.
    fn delete_most_keys(&mut self, keys: &[&String]) -> Vec<Edit> {
        let from_max = if self.random.bool() { keys.len() } else { keys.len().min(5) };
        let from = self.random.usize(..from_max);
        let to = self.random.usize(from..keys.len());
        let survival = [0.0, 0.01, 0.03, 0.1, 0.4][self.random.usize(..5)];
        let deleted = keys[from..=to].iter().filter(|_| self.random.f64() >= survival);
        deleted.map(|key| Edit::Delete((*key).clone())).collect()
    }

    fn put(&mut self, number: usize) -> Edit {
        let bytes = match self.key_bytes {
            REVISION_BYTES => REVISION_BYTES,
            usual => self.skewed(usual),
        };
        let key = format!("{number:0DIGITS$}") + &"k".repeat(bytes.saturating_sub(DIGITS));
        Edit::Put(key, self.value())
    }

    fn value(&mut self) -> String {
        let bytes = self.skewed(self.value_bytes);
        self.random.alphanumeric().to_string().repeat(bytes)
    }

    /// A length that is mostly near the usual one, and sometimes tiny or that of several pages.
    fn skewed(&mut self, usual: usize) -> usize {
        match self.random.u8(..100) {
            0..75 => self.random.usize(usual / 2..=usual),
            75..90 => self.random.usize(..10),
            90..99 => self.random.usize(usual..usual * 3),
            _ => self.random.usize(..self.page_bytes as usize * 4),
        }
    }
}

impl Bucket {
    /// The bucket of this name, which is made if it is missing.
    fn inner(&mut self, name: &str) -> &mut Self {
        match self.rows.entry(name.to_owned()).or_insert_with(|| Row::Bucket(Self::default())) {
            Row::Bucket(inner) => inner,
            Row::Value(_) => unreachable!("names and keys have different letters"),
        }
    }

    fn list(&self, text: &mut String) {
        for (key, row) in &self.rows {
            text.push_str(key);
            text.push(' ');
            match row {
                Row::Value(value) => text.push_str(value),
                Row::Bucket(inner) => {
                    text.push_str(&format!("{{ {}\n", inner.sequence));
                    inner.list(text);
                    text.push('}');
                }
            }
            text.push('\n');
        }
    }
}
