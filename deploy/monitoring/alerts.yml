# Prometheus alert rules for covey. They expect a scrape job named "covey".
groups:
  - name: covey
    rules:
      - alert: CoveyMemberDown
        expr: up{job="covey"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
      - alert: CoveyNoLeader
        expr: covey_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader, so it cannot serve requests."
      - alert: CoveyMemberOffline
        expr: covey_members{state="offline"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members are offline."
      - alert: CoveyQuorumWithoutReserve
        expr: 2 * (covey_voters_online - 1) <= covey_voters and covey_voters > 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The loss of one more voter would stop the cluster."
      - alert: CoveyFrequentLeaderChanges
        expr: increase(covey_leader_changes_total[15m]) > 3
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader changes often. Check the network and the voters' disks."
      - alert: CoveyPoolAlmostFull
        expr: covey_pool_used_bytes / (covey_pool_used_bytes + covey_pool_available_bytes) >= 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Pool {{ $labels.pool }} on {{ $labels.member }} is at least 90% full."
      - alert: CoveyCertificateExpiring
        expr: covey_certificate_expiry_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.kind }} certificate {{ $labels.name }} expires within 14 days."
      - alert: CoveyReplicaStale
        expr: covey_replica_stale == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A scheduled replica of {{ $labels.project }}/{{ $labels.name }} is late."
      - alert: CoveyWarning
        expr: covey_warnings{severity!="low"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "covey warning list shows: {{ $labels.type }}"
      - alert: CoveySevereProblem
        expr: covey_conditions{severity="high"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "covey doctor reports a problem of the kind {{ $labels.check }}, with its fix."
