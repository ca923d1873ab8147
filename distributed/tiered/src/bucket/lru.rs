//! A least-recently-used map with a weight limit.

use std::collections::BTreeMap;

pub(super) struct Lru<K, V> {
    /// The value, weight and last use of each key.
    entries: BTreeMap<K, (V, usize, u64)>,
    by_use: BTreeMap<u64, K>,
    clock: u64,
    weight: usize,
    limit: usize,
}

impl<K: Clone + Ord, V: Clone> Lru<K, V> {
    pub(super) const fn new(limit: usize) -> Self {
        Self { entries: BTreeMap::new(), by_use: BTreeMap::new(), clock: 0, weight: 0, limit }
    }

    pub(super) fn get(&mut self, key: &K) -> Option<V> {
        let (value, _, used) = self.entries.get_mut(key)?;
        let key = self.by_use.remove(used)?;
        self.clock += 1;
        *used = self.clock;
        self.by_use.insert(self.clock, key);
        Some(value.clone())
    }

    /// Inserts an entry. One that exceeds the limit by itself replaces all others.
    pub(super) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        self.weight += weight;
        while self.weight > self.limit
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            self.remove(&oldest);
        }
        self.clock += 1;
        self.by_use.insert(self.clock, key.clone());
        self.entries.insert(key, (value, weight, self.clock));
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, weight, used) = self.entries.remove(key)?;
        self.by_use.remove(&used);
        self.weight -= weight;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let mut lru = super::Lru::new(10);
        lru.insert('a', 1, 5);
        lru.insert('b', 2, 5);
        lru.get(&'a');
        lru.insert('c', 3, 5);
        assert_eq!(['a', 'b', 'c'].map(|key| lru.get(&key)), [Some(1), None, Some(3)]);
    }
}
