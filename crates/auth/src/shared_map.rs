//! A persistent ordered map: a copy-on-write B-tree whose clones share structure.
//!
//! Readers keep the users and roles of their revision, so each change is made to a clone. In this
//! B-tree, that copies only the nodes on the path to the changed key.

use std::sync::Arc;

/// A value of a [`SharedMap`].
pub(crate) trait Value: Clone {
    /// The order by which [`SharedMap::select`] skips nodes. By default, all values have the same
    /// rank.
    fn ranks_above(&self, _other: &Self) -> bool {
        false
    }
}

impl<T> Value for Arc<T> {}

/// A map, or one of its nodes.
#[derive(Clone)]
pub(crate) struct SharedMap<K, V> {
    entries: Arc<Vec<Entry<K, V>>>,
}

/// A key with its value, or a node with its first key and its value of the highest rank.
#[derive(Clone)]
struct Entry<K, V> {
    key: K,
    value: V,
    node: Option<SharedMap<K, V>>,
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        Self { entries: Arc::default() }
    }
}

impl<K: Clone + Ord, V: Value> SharedMap<K, V> {
    /// The last entry whose key `is_before_bound`. That must hold for all keys up to some key, and
    /// for no later one.
    pub(crate) fn last(&self, is_before_bound: impl Fn(&K) -> bool) -> Option<(&K, &V)> {
        let mut entries = &self.entries;
        loop {
            #[cfg(test)]
            tests::count_step();
            let entry =
                entries[..entries.partition_point(|entry| is_before_bound(&entry.key))].last()?;
            match &entry.node {
                Some(node) => entries = &node.entries,
                None => return Some((&entry.key, &entry.value)),
            }
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&V>
    where
        K: AsRef<[u8]>,
    {
        let (found_key, value) = self.last(|other| other.as_ref() <= key)?;
        if found_key.as_ref() == key { Some(value) } else { None }
    }

    /// The entries whose key `is_before_bound` and whose value `is_selected`, in the order of the
    /// keys. If a value is selected, all values that it does not outrank must be selected, too.
    pub(crate) fn select(
        &self,
        is_before_bound: impl Fn(&K) -> bool,
        is_selected: impl Fn(&V) -> bool,
    ) -> impl Iterator<Item = (&K, &V)> {
        let mut path = vec![self.entries.iter()];
        std::iter::from_fn(move || {
            loop {
                #[cfg(test)]
                tests::count_step();
                match path.last_mut()?.next() {
                    None => drop(path.pop()),
                    Some(entry) if !is_before_bound(&entry.key) => return None,
                    Some(entry) if !is_selected(&entry.value) => {}
                    Some(Entry { node: Some(node), .. }) => path.push(node.entries.iter()),
                    Some(Entry { key, value, node: None }) => return Some((key, value)),
                }
            }
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.select(|_| true, |_| true)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// Adds or replaces an entry.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.set(key, Some(value));
    }

    pub(crate) fn remove(&mut self, key: K) {
        self.set(key, None);
    }

    fn set(&mut self, key: K, value: Option<V>) {
        self.set_in_subtree(key, value);
        if self.entries.len() > knobs::AUTH_NODE_ENTRIES_MAX.get() {
            self.entries = Arc::new(std::mem::take(self).into_entries().collect());
        } else if let [Entry { node: Some(only), .. }] = &self.entries[..] {
            *self = only.clone();
        }
    }

    /// Leaves this node with one entry too many at most, or with none.
    fn set_in_subtree(&mut self, key: K, value: Option<V>) {
        #[cfg(test)]
        tests::count_step();
        let entries = Arc::make_mut(&mut self.entries);
        let after = entries.partition_point(|entry| entry.key <= key);
        let index = after.saturating_sub(1);
        if let Some(mut node) = entries.get_mut(index).and_then(|entry| entry.node.take()) {
            node.set_in_subtree(key, value);
            entries.splice(index..=index, node.into_entries());
        } else {
            let exists = entries.get(index).is_some_and(|entry| entry.key == key);
            let replaced = if exists { index..after } else { after..after };
            entries.splice(replaced, value.map(|value| Entry { key, value, node: None }));
        }
        entries.shrink_to_fit();
    }

    /// The entries for this node in its parent: none if it is empty, and two if it is too full.
    fn into_entries(mut self) -> impl Iterator<Item = Entry<K, V>> {
        let upper = (self.entries.len() > knobs::AUTH_NODE_ENTRIES_MAX.get()).then(|| {
            let lower = Arc::make_mut(&mut self.entries);
            let upper = lower.split_off(knobs::AUTH_NODE_ENTRIES_MAX.get() / 2);
            lower.shrink_to_fit();
            Self { entries: Arc::new(upper) }
        });
        [Some(self), upper].into_iter().flatten().filter_map(|node| {
            let key = node.entries.first()?.key.clone();
            let values = node.entries.iter().map(|entry| &entry.value);
            let value =
                values.reduce(|one, other| if other.ranks_above(one) { other } else { one })?;
            Some(Entry { key, value: value.clone(), node: Some(node) })
        })
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::cell::Cell;
    use std::collections::BTreeMap;

    use super::{SharedMap, Value};

    thread_local! {
        static STEPS: Cell<usize> = const { Cell::new(0) };
    }

    pub(super) fn count_step() {
        STEPS.set(STEPS.get() + 1);
    }

    /// The steps that `work` takes in all maps.
    pub(crate) fn steps(work: impl FnOnce()) -> usize {
        let before = STEPS.get();
        work();
        STEPS.get() - before
    }

    impl Value for u32 {
        fn ranks_above(&self, other: &Self) -> bool {
            self > other
        }
    }

    #[test]
    fn a_map_and_its_earlier_clones_behave_as_the_standard_map() {
        const KEYS: u32 = 2000;
        let mut random = fastrand::Rng::with_seed(1);
        let mut map = SharedMap::default();
        let mut model = BTreeMap::new();
        let mut clones = Vec::new();
        // The map grows, shrinks, becomes empty and grows again.
        for inserts_of_ten in [10, 5, 1, 0, 9] {
            let mut keys: Vec<u32> = (0..KEYS).collect();
            random.shuffle(&mut keys);
            for key in keys {
                if random.u8(..10) < inserts_of_ten {
                    let value = random.u32(..KEYS);
                    map.insert(key, value);
                    model.insert(key, value);
                } else {
                    map.remove(key);
                    model.remove(&key);
                }
                if key % 200 == 0 {
                    clones.push((map.clone(), model.clone()));
                }
            }
            clones.push((map.clone(), model.clone()));
        }
        for (map, model) in &clones {
            assert!(map.iter().eq(model));
            for _ in 0..20 {
                let last = random.u32(..KEYS);
                let min_value = random.u32(..KEYS);
                assert_eq!(map.last(|key| *key <= last), model.range(..=last).next_back());
                let expected = model.range(..=last).filter(|(_, value)| **value >= min_value);
                assert!(map.select(|key| *key <= last, |value| *value >= min_value).eq(expected));
            }
        }
    }
}
