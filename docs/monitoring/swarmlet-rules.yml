# Alerts for everything that `swarmlet doctor` knows about a cluster. They need the labels job="swarmlet" and cluster.
#
# Only the leader exports the findings of the cluster. `max by` removes its instance, and `max_over_time` bridges an
# election, so that an alert does not start again. Each `for` is longer than that window, so that a blip does not fire.
groups:
  - name: swarmlet
    rules:
      # It also fires if all managers are off, or if the leader is not scraped. Most other alerts are then blind.
      - alert: SwarmletQuorumLost
        expr: count by (cluster) (up{job="swarmlet"}) unless max by (cluster) (swarmlet_raft_leader == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Cluster {{ $labels.cluster }} has no leader"
          description: "Tasks continue, but none is replaced. Start or reconnect more than half of the managers."

      - alert: SwarmletHostLost
        expr: max by (cluster, object) (max_over_time(swarmlet_findings{kind="node-lost"}[45s]))
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: "Host {{ $labels.object }} is unreachable"
          description: "Run `swarmlet node ls` and `swarmlet doctor`."

      - alert: SwarmletServiceDown
        expr: max by (cluster, object) (max_over_time(swarmlet_findings{severity="outage", preview!="true"}[45s]))
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: "Service {{ $labels.object }} is down"
          description: "Run `swarmlet doctor` and `swarmlet service ps {{ $labels.object }}`."

      - alert: SwarmletCrashLoop
        expr: max by (cluster, object) (max_over_time(swarmlet_findings{kind=~"crash-loop|slow-crash-loop", preview!="true"}[45s]))
        for: 90s
        labels: {severity: warning}
        annotations:
          summary: "Tasks of service {{ $labels.object }} crash again and again"
          description: "Run `swarmlet doctor` and `swarmlet service logs {{ $labels.object }}`."

      - alert: SwarmletBackupLate
        expr: max by (cluster) (max_over_time(swarmlet_findings{kind="backup-overdue"}[45s]))
        for: 90s
        labels: {severity: critical}
        annotations:
          summary: "The last complete backup of cluster {{ $labels.cluster }} is older than two intervals"
          description: "To see the error, run `swarmlet cluster backups run`."

      # These two cover all other kinds, also those of later versions.
      - alert: SwarmletProblem
        expr: max by (cluster, kind, object) (max_over_time(swarmlet_findings{severity="problem", kind!="node-lost", preview!="true"}[45s]))
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.object }}: {{ $labels.kind }}"
          description: "Run `swarmlet doctor`; if the object is a host, run it there."

      - alert: SwarmletWarning
        expr: max by (cluster, kind, object) (max_over_time(swarmlet_findings{severity="warning", kind!~"crash-loop|slow-crash-loop|backup-overdue", preview!="true"}[45s]))
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.object }}: {{ $labels.kind }}"
          description: "Run `swarmlet doctor`; if the object is a host, run it there."

      - alert: SwarmletScrapeFailed
        expr: up{job="swarmlet"} == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot read the metrics of {{ $labels.instance }}"
          description: "Check the daemon, port 2378 and `swarmlet cluster update --metrics-allow`, or remove the target."
