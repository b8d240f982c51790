# Alerts for Ouro. Rules that use only redis_* metrics also work for redis-server with redis_exporter.
# Each summary includes the measured value. For a suggested fix, run redis-cli --raw DOCTOR on the node.
groups:
  - name: ouro
    rules:
      - alert: OuroDown
        expr: up{job="redis"} == 0 or redis_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"

      - alert: OuroBusy
        expr: (rate(ouro_capacity_used_seconds_total[5m]) or rate(redis_active_time_main_thread_seconds_total[5m])) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is near capacity: CPU utilization is {{ $value | humanizePercentage }}"

      - alert: OuroStopped
        expr: rate(ouro_cpu_throttled_seconds_total[5m]) > 0.05 or rate(ouro_cpu_wait_seconds_total[5m]) > 0.2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is throttled or waiting for a CPU {{ $value | humanizePercentage }} of the time"

      - alert: OuroMemoryFull
        # The keys of cache-databases do not count, because they are evicted.
        expr: >
          (redis_memory_used_bytes - ouro_cache_databases_memory_bytes or redis_memory_used_bytes)
          / (redis_memory_max_bytes > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of maxmemory"

      - alert: OuroWritesRefused
        expr: rate(redis_errors_total{err=~"OOM|MISCONF|NOREPLICAS"}[5m]) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes: {{ $labels.err }}"

      - alert: OuroClientsFull
        expr: redis_connected_clients / redis_config_maxclients > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of maxclients"

      - alert: OuroSaveFailed
        expr: redis_rdb_last_bgsave_status == 0 or redis_aof_last_write_status == 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its snapshot or AOF"

      - alert: OuroCertificateEnds
        expr: redis_tls_server_cert_expires_in_seconds < 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"

      - alert: OuroReplicaBehind
        expr: ouro_replica_lag_seconds > 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "Replica {{ $labels.replica }} of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind"

      - alert: OuroMasterLinkDown
        expr: redis_master_link_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no link to its master {{ $labels.master_host }}:{{ $labels.master_port }}"

      - alert: OuroStrongStopped
        expr: ouro_strong_serving == 0 unless on(instance) ouro_strong_state{state=~"outside|joining"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects reads and writes in strong mode; run redis-cli --raw DOCTOR for the reason"

      - alert: OuroStrongSingleCopy
        expr: ouro_strong_members == 1 and on(instance) ouro_strong_state{state="master"}
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is the only member of its shard, so no replica can take over"

      - alert: OuroClusterDown
        expr: redis_cluster_state == 0 or redis_cluster_slots_fail > 0 or ouro_cluster_unavailable_slots > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reports that the cluster is not serving all slots"

      - alert: OuroClusterDegraded
        expr: ouro_cluster_health{state="degraded"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reports that the cluster is degraded; run ouro-slots status for the reasons"

      - alert: OuroHeavySlot
        expr: ouro_slot_heaviest_ratio{by="cpu"} > 0.5 and on(instance) rate(redis_active_time_main_thread_seconds_total[5m]) > 0.5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "One slot causes {{ $value | humanizePercentage }} of the load on {{ $labels.instance }}; more masters will not help"

      - alert: OuroFinding
        expr: ouro_doctor_finding{severity="error"} == 1 or ouro_doctor_finding{check=~"placement|same-host"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "DOCTOR reports {{ $labels.check }} on {{ $labels.instance }}; run redis-cli --raw DOCTOR for the fix"
