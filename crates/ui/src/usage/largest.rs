//! Finds the largest folders and keys among keys that arrive in order.
//!
//! The keys of a folder are adjacent, so only the folders around the last key have incomplete sums.
//! A complete folder either displaces the smallest row of a ranking or is forgotten. The memory
//! therefore does not depend on the number of keys, and the rankings are exact. No folder is
//! smaller than its contents, so the rows of a ranking form a tree.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::AddAssign;

use bytes::Bytes;

use super::{DEPTH_MAX, ROWS_MAX, Request, Row, Sums};
use crate::wire::Key;

impl AddAssign for Sums {
    fn add_assign(&mut self, other: Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.writes = self.writes.saturating_add(other.writes);
        self.written += other.written;
    }
}

pub(super) struct TopUsage {
    prefix_len: usize,
    max_depth: usize,
    last_key: Vec<u8>,
    /// The folders that contain the last key, outermost first.
    open_folders: Vec<Folder>,
    total: Sums,
    rankings: [Ranking; 3],
}

#[derive(Default)]
struct Folder {
    /// The length of its name, with which the last key begins.
    len: usize,
    sums: Sums,
    /// The number of its entries that may get rows.
    ranked_entries: u64,
}

impl TopUsage {
    pub(super) fn new(request: &Request) -> Self {
        let rows_max = request.rows.clamp(1, ROWS_MAX);
        let by_writes: fn(Sums) -> u64 =
            if request.history { |sums| sums.written } else { |sums| sums.writes };
        let scores: [fn(Sums) -> u64; 3] = [|sums| sums.bytes, |sums| sums.keys, by_writes];
        Self {
            prefix_len: request.prefix.len(),
            max_depth: request.depth.clamp(1, DEPTH_MAX),
            last_key: Vec::new(),
            open_folders: Vec::new(),
            total: Sums::default(),
            rankings: scores.map(|score| Ranking { score, rows_max, rows: BTreeMap::new() }),
        }
    }

    pub(super) fn add(&mut self, key: &[u8], sums: Sums) {
        while self
            .open_folders
            .last()
            .is_some_and(|folder| !key.starts_with(&self.last_key[..folder.len]))
        {
            self.close_folder();
        }
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        let start = self.open_folders.last().map_or(self.prefix_len, |folder| folder.len);
        let ends = (start..key.len()).filter(|at| key[*at] == b'/').map(|slash| slash + 1);
        let levels_left = self.max_depth - self.open_folders.len();
        self.open_folders
            .extend(ends.take(levels_left).map(|len| Folder { len, ..Folder::default() }));

        if self.open_folders.len() < self.max_depth {
            self.rank(key.len(), Kind::Key, sums);
        }
        self.add_to_folder(sums);
    }

    /// Returns the total, and the rankings by bytes, keys and writes.
    pub(super) fn finish(mut self) -> (Sums, [Vec<Row>; 3]) {
        while !self.open_folders.is_empty() {
            self.close_folder();
        }
        (self.total, self.rankings.map(Ranking::into_tree))
    }

    fn close_folder(&mut self) {
        let Some(folder) = self.open_folders.pop() else { return };
        // The row of a folder with one entry would repeat the row of that entry.
        if folder.ranked_entries != 1 {
            self.rank(folder.len, Kind::Folder, folder.sums);
        }
        self.add_to_folder(folder.sums);
    }

    fn add_to_folder(&mut self, entry: Sums) {
        let has_row = self.open_folders.len() < self.max_depth;
        match self.open_folders.last_mut() {
            Some(folder) => {
                folder.sums += entry;
                folder.ranked_entries += u64::from(has_row);
            }
            None => self.total += entry,
        }
    }

    /// Offers the first `len` bytes of the last key to each ranking.
    fn rank(&mut self, len: usize, kind: Kind, sums: Sums) {
        for ranking in &mut self.rankings {
            ranking.offer(&self.last_key[..len], kind, sums);
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Folder,
    Key,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RankKey {
    score: Reverse<u64>,
    name: Bytes,
    kind: Kind,
}

struct Ranking {
    score: fn(Sums) -> u64,
    rows_max: usize,
    /// The largest first. On a tie, a folder comes before its contents.
    rows: BTreeMap<RankKey, Sums>,
}

impl Ranking {
    fn offer(&mut self, name: &[u8], kind: Kind, sums: Sums) {
        let score = Reverse((self.score)(sums));
        if score.0 == 0 {
            return;
        }
        if self.rows.len() == self.rows_max {
            let last = self.rows.keys().next_back();
            if last
                .is_some_and(|last| (last.score, &last.name[..], last.kind) < (score, name, kind))
            {
                return;
            }
            self.rows.pop_last();
        }
        self.rows.insert(RankKey { score, name: Bytes::copy_from_slice(name), kind }, sums);
    }

    fn into_tree(self) -> Vec<Row> {
        // Each row with its path: the ranks of the folders that contain it, and then its own.
        let mut rows: Vec<(Vec<usize>, Row)> = Vec::new();
        for (RankKey { name, kind, .. }, sums) in self.rows {
            let parent = rows.iter().rfind(|(_, row)| row.folder && name.starts_with(&row.key.0));
            let mut path = parent.map(|(path, _)| path.clone()).unwrap_or_default();
            let row = Row { key: Key(name), folder: kind == Kind::Folder, level: path.len(), sums };
            path.push(rows.len());
            rows.push((path, row));
        }
        rows.sort_by(|(a, _), (b, _)| a.cmp(b));
        rows.into_iter().map(|(_, row)| row).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::{Request, Row, Sums, TopUsage};

    fn measure(keys: &BTreeMap<String, usize>, request: &Request) -> (Sums, [Vec<Row>; 3]) {
        let mut largest = TopUsage::new(request);
        for (key, size) in keys {
            let bytes = (key.len() + size) as u64;
            largest.add(key.as_bytes(), Sums { keys: 1, bytes, writes: 2, written: 3 });
            assert!(largest.rankings.iter().all(|ranking| ranking.rows.len() <= request.rows));
        }
        largest.finish()
    }

    fn lines(rows: &[Row]) -> Vec<String> {
        let line =
            |row: &Row| format!("{}{} {}", " ".repeat(row.level), row.text(), row.sums.bytes);
        rows.iter().map(line).collect()
    }

    #[test]
    fn the_largest_rows_form_a_tree() {
        let keys =
            [("/r/a/1", 4), ("/r/a/2", 14), ("/r/b", 96), ("/r/c/d/1", 42), ("/r/c/d/2", 62)];
        let keys = keys.map(|(key, size)| (key.to_owned(), size)).into();
        let (total, [rows, ..]) =
            measure(&keys, &Request { prefix: "".into(), depth: 9, rows: 6, history: false });
        assert_eq!(total, Sums { keys: 5, bytes: 250, writes: 10, written: 15 });
        assert_eq!(
            lines(&rows),
            ["/r/ 250", " /r/c/d/ 120", "  /r/c/d/2 70", "  /r/c/d/1 50", " /r/b 100", " /r/a/ 30"]
        );
        let (_, [rows, ..]) =
            measure(&keys, &Request { prefix: "/r/".into(), depth: 1, rows: 6, history: false });
        assert_eq!(lines(&rows), ["/r/c/ 120", "/r/b 100", "/r/a/ 30"]);
    }

    #[test]
    fn a_short_ranking_has_the_largest_rows_with_exact_sums() {
        let mut random = fastrand::Rng::with_seed(3);
        for _ in 0..50 {
            let mut key = || {
                let name = (0..random.usize(1..7)).map(|_| ['.', '/', '/', 'a'][random.usize(..4)]);
                (name.collect::<String>(), random.usize(..3))
            };
            let keys: BTreeMap<_, _> = std::iter::repeat_with(&mut key).take(80).collect();
            let ranking = |rows| {
                let (_, [rows, ..]) =
                    measure(&keys, &Request { prefix: "".into(), depth: 4, rows, history: false });
                rows
            };
            let all = ranking(1000);
            let short = ranking(7);
            for row in &all {
                let name = row.text();
                let has =
                    |key: &String| if row.folder { key.starts_with(&name) } else { *key == name };
                let sizes =
                    keys.iter().filter(|(key, _)| has(key)).map(|(key, size)| key.len() + size);
                assert_eq!(row.sums.bytes, sizes.sum::<usize>() as u64, "{name}");
            }
            let outermost = all.iter().filter(|row| row.level == 0);
            assert_eq!(outermost.map(|row| row.sums.keys).sum::<u64>(), keys.len() as u64);
            let sizes = |rows: &[Row]| {
                let mut sizes = Vec::from_iter(rows.iter().map(|row| row.sums.bytes));
                sizes.sort_unstable();
                sizes.reverse();
                sizes
            };
            assert_eq!(sizes(&short), sizes(&all)[..7]);
            assert!(
                BTreeSet::from_iter(lines(&short)).is_subset(&BTreeSet::from_iter(lines(&all)))
            );
        }
    }
}
