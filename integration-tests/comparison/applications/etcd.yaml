# Three members know each other by their host names, and are healthy only with a quorum.
#
# after: soon inside one etcdctl put greeting hello
# after: soon inside three etcdctl get greeting --print-value-only
# after: soon inside two sh -c 'etcdctl endpoint health --cluster >/dev/null 2>&1'
# after: inside two etcdctl member list | cut -d , -f 2-4 | sort
x-member: &member
  image: etcd
  command:
    - sh
    - -c
    - >-
      exec etcd --name $$HOSTNAME --data-dir /tmp/etcd --initial-advertise-peer-urls http://$$HOSTNAME:2380
      --listen-peer-urls http://$$(hostname -i):2380 --listen-client-urls http://0.0.0.0:2379
      --advertise-client-urls http://$$HOSTNAME:2379 --heartbeat-interval 300 --election-timeout 3000
      --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380
  healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 3s}
services:
  one: {<<: *member, hostname: etcd1, deploy: {placement: {constraints: [node.hostname == host1]}}}
  two: {<<: *member, hostname: etcd2, deploy: {placement: {constraints: [node.hostname == host2]}}}
  three: {<<: *member, hostname: etcd3, deploy: {placement: {constraints: [node.hostname == host3]}}}
