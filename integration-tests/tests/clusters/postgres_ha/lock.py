"""A primary whose view of etcd is outdated must not take the lock back from its successor."""

from patroni.dcs import get_dcs


def member(name):
    hosts = "etcd1:2379,etcd2:2379,etcd3:2379"
    settings = {"scope": "lock-test", "name": name, "ttl": 20, "loop_wait": 1, "retry_timeout": 9, "etcd3": {"hosts": hosts}}
    store = get_dcs(settings)
    store.touch_member({})
    store.get_cluster()
    return store


old, new = member("old"), member("new")
assert old.attempt_to_acquire_leader()
while not (outdated := old.get_cluster()).leader:
    pass
# The old primary is cut off for longer than its lease lasts.
old._client.call_rpc("/kv/lease/revoke", {"ID": old._lease})
assert new.attempt_to_acquire_leader()
old._last_lease_refresh = 0
print("renewed" if old.update_leader(outdated, None) else "refused")
print(new._client.prefix(new.leader_path)["kvs"][0]["lease"] == new._lease)
