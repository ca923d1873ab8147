//! A least-recently-used map with a weight limit.

use std::hash::Hash;

use lru::LruCache;

/// Adds a limit on the total weight to [`LruCache`], which can only limit the number of entries.
pub(super) struct WeightedCache<K: Hash + Eq, V> {
    /// The value and weight of each key.
    entries: LruCache<K, (V, usize)>,
    weight: usize,
    limit: usize,
}

impl<K: Hash + Eq, V: Clone> WeightedCache<K, V> {
    pub(super) fn new(limit: usize) -> Self {
        Self { entries: LruCache::unbounded(), weight: 0, limit }
    }

    pub(super) fn get(&mut self, key: &K) -> Option<V> {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    /// Inserts an entry. One that exceeds the limit by itself replaces all others.
    pub(super) fn insert(&mut self, key: K, value: V, weight: usize) {
        self.remove(&key);
        self.weight += weight;
        while self.weight > self.limit
            && let Some((_, (_, evicted_weight))) = self.entries.pop_lru()
        {
            self.weight -= evicted_weight;
        }
        self.entries.put(key, (value, weight));
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let (value, weight) = self.entries.pop(key)?;
        self.weight -= weight;
        Some(value)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_least_recently_used_entry_is_evicted() {
        let mut lru = super::WeightedCache::new(10);
        lru.insert('a', 1, 5);
        lru.insert('b', 2, 5);
        lru.get(&'a');
        lru.insert('c', 3, 5);
        assert_eq!(['a', 'b', 'c'].map(|key| lru.get(&key)), [Some(1), None, Some(3)]);
    }
}
