//! Typed access to one map.

use std::collections::BTreeMap;
use std::io;

use aya::maps::{HashMap, IterableMap as _, MapData, MapError};
use aya::{Ebpf, Pod};
use swarmlet_bpf::map_error;

use crate::system;

pub(crate) struct Map<K, V>(HashMap<MapData, K, V>);

impl<K: Pod + Default, V: Pod + Default> Map<K, V> {
    pub(crate) fn new(object: &mut Ebpf, name: &str) -> io::Result<Self> {
        use aya::maps::Map::{HashMap as Hash, LpmTrie, LruHashMap};
        // The system calls are the same for these kinds.
        let Some(Hash(data) | LruHashMap(data) | LpmTrie(data)) = object.take_map(name) else {
            return Err(io::Error::other(format!("the object has no map {name}")));
        };
        let map = HashMap::try_from(Hash(data));
        Ok(Self(map.map_err(|error| {
            io::Error::other(format!("{name}: {error}"))
        })?))
    }

    pub(crate) fn get(&self, key: &K) -> io::Result<Option<V>> {
        match self.0.get(key, 0) {
            Err(MapError::KeyNotFound) => Ok(None),
            result => result.map(Some).map_err(map_error),
        }
    }

    pub(crate) fn set(&mut self, key: &K, value: &V) -> io::Result<()> {
        self.0.insert(key, value, 0).map_err(map_error)
    }

    /// Returns whether the key was there.
    pub(crate) fn remove(&mut self, key: &K) -> io::Result<bool> {
        match self.0.remove(key).map_err(map_error) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            result => result.map(|()| true),
        }
    }

    pub(crate) fn max_entries(&self) -> io::Result<u32> {
        Ok(self.0.map().info().map_err(map_error)?.max_entries())
    }

    pub(crate) fn entries(&self) -> io::Result<Vec<(K, V)>> {
        system::entries(&self.0)
    }
}

/// A map whose keys only this process changes, and what this process has written to it.
pub(crate) struct Mirror<K, V> {
    map: Map<K, V>,
    written: BTreeMap<K, V>,
}

impl<K: Pod + Default + Ord, V: Pod + Default + Eq> Mirror<K, V> {
    pub(crate) fn new(object: &mut Ebpf, name: &str) -> io::Result<Self> {
        let map = Map::new(object, name)?;
        let written = map.entries()?.into_iter().collect();
        Ok(Self { map, written })
    }

    pub(crate) fn written(&self) -> &BTreeMap<K, V> {
        &self.written
    }

    /// For values that the program changes.
    pub(crate) fn live(&self) -> &Map<K, V> {
        &self.map
    }

    pub(crate) fn set(&mut self, key: K, value: V) -> io::Result<()> {
        if self.written.get(&key) != Some(&value) {
            self.overwrite(key, value)?;
        }
        Ok(())
    }

    /// Writes even the value that was last written, because the program may have changed it.
    pub(crate) fn overwrite(&mut self, key: K, value: V) -> io::Result<()> {
        self.map.set(&key, &value)?;
        self.written.insert(key, value);
        Ok(())
    }

    /// Leaves an existing entry as it is.
    pub(crate) fn create(&mut self, key: K, value: impl FnOnce() -> V) -> io::Result<()> {
        if self.written.contains_key(&key) {
            return Ok(());
        }
        self.set(key, value())
    }

    pub(crate) fn extend(&mut self, wanted: &BTreeMap<K, V>) -> io::Result<()> {
        wanted
            .iter()
            .try_for_each(|(key, value)| self.set(*key, *value))
    }

    pub(crate) fn retain(&mut self, is_kept: impl Fn(&K, &V) -> bool) -> io::Result<()> {
        let old = self
            .written
            .iter()
            .filter(|(key, value)| !is_kept(key, value));
        for key in old.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.map.remove(&key)?;
            self.written.remove(&key);
        }
        Ok(())
    }

    pub(crate) fn replace(&mut self, wanted: &BTreeMap<K, V>) -> io::Result<()> {
        self.retain(|key, _| wanted.contains_key(key))?;
        self.extend(wanted)
    }
}
