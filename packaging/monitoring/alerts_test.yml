# `promtool test rules alerts_test.yml`: each alert fires where it should, and only there.
rule_files:
  - alerts.yml

evaluation_interval: 15s

tests:
  - name: all is well
    interval: 15s
    input_series:
      - { series: 'up{job="twofold", instance="data1"}', values: "1x80" }
      - { series: 'twofold_register_leads{instance="mgm1"}', values: "1x80" }
      - { series: 'twofold_register_leads{instance="mgm2"}', values: "0x80" }
      - { series: 'twofold_register_data_nodes{instance="mgm1"}', values: "4x80" }
      - { series: 'twofold_register_members_up{instance="mgm1"}', values: "4x80" }
      - { series: 'twofold_register_groups_at_risk{instance="mgm1"}', values: "0x80" }
      # One that was cut off knows an old view.
      - { series: 'twofold_register_data_nodes{instance="mgm2"}', values: "4x80" }
      - { series: 'twofold_register_members_up{instance="mgm2"}', values: "2x80" }
      - { series: 'twofold_register_groups_at_risk{instance="mgm2"}', values: "2x80" }
      - { series: 'twofold_node_complete_epoch{instance="data1"}', values: "0+700x80" }
      # One that is gone says the same for a while.
      - { series: 'twofold_node_complete_epoch{instance="data2"}', values: "9x80" }
      - { series: 'twofold_worker_disk_busy_total{instance="data1"}', values: "7x80" }
      - { series: 'twofold_worker_not_durable_total{instance="data1"}', values: "7x80" }
      - { series: 'twofold_node_disk_failed{instance="data1"}', values: "0x80" }
      - { series: 'twofold_node_disk_wait_ms{instance="data1"}', values: "500x80" }
      # Checkpoints let it grow to three quarters.
      - { series: 'twofold_disk_redo_bytes{instance="data1"}', values: "78x80" }
      - { series: 'twofold_disk_redo_bytes_max{instance="data1"}', values: "100x80" }
      - { series: 'twofold_worker_used_bytes{instance="data1"}', values: "80x80" }
      - { series: 'twofold_worker_data_memory_bytes{instance="data1"}', values: "100x80" }
      - { series: 'twofold_disk_free_bytes{instance="data1"}', values: "20x80" }
      - { series: 'twofold_disk_size_bytes{instance="data1"}', values: "100x80" }
      - { series: 'twofold_worker_longest_transaction_ms{instance="data1"}', values: "0+15000x80" }
      - { series: 'twofold_admission_refused_total{instance="api1"}', values: "0+1x80" }
      - { series: 'twofold_sql_connections_refused_total{instance="api1"}', values: "5x80" }
      - { series: 'twofold_memcached_connections_refused_total{instance="api1"}', values: "5x80" }
      # Time begins at 0 here: in 15 days.
      - { series: 'twofold_certificate_expiry_timestamp_seconds{instance="data1", path="cert.pem"}', values: "1296000x80" }
    promql_expr_test:
      - { eval_time: 4m, expr: 'ALERTS{alertstate="firing"}', exp_samples: [] }
      # By then the transaction is too long.
      - eval_time: 15m
        expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples: [{ labels: '{alertname="TwofoldLongTransaction"}', value: 1 }]

  - name: everything goes wrong
    interval: 15s
    input_series:
      - { series: 'up{job="twofold", instance="data1"}', values: "0x80" }
      - { series: 'twofold_register_leads{instance="mgm1"}', values: "1x80" }
      - { series: 'twofold_register_data_nodes{instance="mgm1"}', values: "4x80" }
      - { series: 'twofold_register_members_up{instance="mgm1"}', values: "3x80" }
      - { series: 'twofold_register_groups_at_risk{instance="mgm1"}', values: "1x80" }
      - { series: 'twofold_node_complete_epoch{instance="data1"}', values: "7x80" }
      - { series: 'twofold_node_complete_epoch{instance="data2"}', values: "9x80" }
      - { series: 'twofold_worker_disk_busy_total{instance="data1"}', values: "0x80" }
      - { series: 'twofold_worker_not_durable_total{instance="data1"}', values: "0+1x80" }
      - { series: 'twofold_disk_redo_bytes{instance="data1"}', values: "88x80" }
      - { series: 'twofold_disk_redo_bytes_max{instance="data1"}', values: "100x80" }
      - { series: 'twofold_node_disk_failed{instance="data1"}', values: "1x80" }
      - { series: 'twofold_node_disk_wait_ms{instance="data2"}', values: "0+15000x80" }
      # One worker is full, though the node is not.
      - { series: 'twofold_worker_used_bytes{instance="data1", thread="worker0"}', values: "90x80" }
      - { series: 'twofold_worker_data_memory_bytes{instance="data1", thread="worker0"}', values: "100x80" }
      - { series: 'twofold_worker_used_bytes{instance="data1", thread="worker1"}', values: "10x80" }
      - { series: 'twofold_worker_data_memory_bytes{instance="data1", thread="worker1"}', values: "100x80" }
      - { series: 'twofold_disk_free_bytes{instance="data1"}', values: "5x80" }
      - { series: 'twofold_disk_size_bytes{instance="data1"}', values: "100x80" }
      - { series: 'twofold_worker_longest_transaction_ms{instance="data1"}', values: "400000+15000x80" }
      - { series: 'twofold_admission_refused_total{instance="api1"}', values: "0+100x80" }
      - { series: 'twofold_sql_connections_refused_total{instance="api1"}', values: "0+1x80" }
      - { series: 'twofold_memcached_connections_refused_total{instance="api1"}', values: "0x80" }
      - { series: 'twofold_certificate_expiry_timestamp_seconds{instance="data1", path="cert.pem"}', values: "1123200x80" }
      - { series: 'twofold_certificate_revoked{instance="api1", path="cert.pem"}', values: "1x80" }
    promql_expr_test:
      # A short trouble wakes nobody.
      - { eval_time: 45s, expr: 'ALERTS{alertstate="firing"}', exp_samples: [] }
      - eval_time: 15m
        expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        exp_samples:
          - { labels: '{alertname="TwofoldGroupAtRisk"}', value: 1 }
          - { labels: '{alertname="TwofoldDataNodeMissing"}', value: 1 }
          - { labels: '{alertname="TwofoldNodeDown"}', value: 1 }
          - { labels: '{alertname="TwofoldEpochsStandStill"}', value: 1 }
          - { labels: '{alertname="TwofoldWritesRefused"}', value: 1 }
          - { labels: '{alertname="TwofoldDiskFailed"}', value: 1 }
          - { labels: '{alertname="TwofoldDiskHangs"}', value: 1 }
          - { labels: '{alertname="TwofoldRedoNearlyFull"}', value: 1 }
          - { labels: '{alertname="TwofoldMemoryNearlyFull"}', value: 1 }
          - { labels: '{alertname="TwofoldDiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="TwofoldLongTransaction"}', value: 1 }
          - { labels: '{alertname="TwofoldOverloaded"}', value: 1 }
          - { labels: '{alertname="TwofoldConnectionsRefused"}', value: 1 }
          - { labels: '{alertname="TwofoldCertificateEndsSoon"}', value: 1 }
          - { labels: '{alertname="TwofoldCertificateRevoked"}', value: 1 }

  - name: nobody leads
    interval: 15s
    input_series:
      - { series: 'twofold_register_leads{cluster="local", instance="mgm1"}', values: "1x20 0x60" }
      - { series: 'twofold_register_leads{cluster="local", instance="mgm2"}', values: "0x80" }
      - { series: 'twofold_register_leads{cluster="other", instance="mgm1"}', values: "1x80" }
    promql_expr_test:
      - { eval_time: 5m, expr: 'ALERTS{alertstate="firing"}', exp_samples: [] }
      - eval_time: 10m
        expr: 'ALERTS{alertstate="firing"}'
        exp_samples:
          - { labels: 'ALERTS{alertname="TwofoldNoLeader", alertstate="firing", cluster="local", severity="critical"}', value: 1 }

  - name: no management node answers
    interval: 15s
    input_series:
      - { series: 'up{job="other"}', values: "1x80" }
    promql_expr_test:
      - eval_time: 10m
        expr: 'ALERTS{alertstate="firing"}'
        exp_samples:
          - { labels: 'ALERTS{alertname="TwofoldNoLeader", alertstate="firing", severity="critical"}', value: 1 }

  - name: backups and links, of which one API node has stale ages
    interval: 15s
    input_series:
      - { series: 'twofold_register_leads{cluster="good"}', values: "1x80" }
      - { series: 'twofold_backup_age_seconds{cluster="good", instance="api1"}', values: "86400+15x80" }
      - { series: 'twofold_backup_age_seconds{cluster="good", instance="api2"}', values: "93600+15x80" }
      - { series: 'twofold_backup_age_seconds{cluster="bad", instance="api1"}', values: "93600+15x80" }
      - { series: 'twofold_backup_archive_age_seconds{cluster="good", instance="api1"}', values: "60x80" }
      - { series: 'twofold_backup_archive_age_seconds{cluster="good", instance="api2"}', values: "0+15x80" }
      - { series: 'twofold_backup_archive_age_seconds{cluster="bad", instance="api1"}', values: "0+15x80" }
      - { series: 'twofold_replication_lag_ms{cluster="good", instance="api1", link="east"}', values: "300x80" }
      - { series: 'twofold_replication_lag_ms{cluster="good", instance="api2", link="east"}', values: "0+15000x80" }
      - { series: 'twofold_replication_lag_ms{cluster="bad", instance="api1", link="east"}', values: "0+15000x80" }
      - { series: 'twofold_replication_failing{cluster="good", instance="api1", link="east"}', values: "0x76 1x3" }
      - { series: 'twofold_replication_failing{cluster="bad", instance="api1", link="east"}', values: "1x80" }
      - { series: 'twofold_replication_conflicts_total{cluster="good", instance="api1", link="east"}', values: "0x70 5x9" }
      - { series: 'twofold_replication_conflicts_total{cluster="bad", instance="api1", link="east"}', values: "0+1x80" }
    promql_expr_test:
      - eval_time: 20m
        expr: 'count by (alertname, cluster, link) (ALERTS{alertstate="firing"})'
        exp_samples:
          - { labels: '{alertname="TwofoldBackupOld", cluster="bad"}', value: 1 }
          - { labels: '{alertname="TwofoldArchiveBehind", cluster="bad"}', value: 1 }
          - { labels: '{alertname="TwofoldReplicationLag", cluster="bad", link="east"}', value: 1 }
          - { labels: '{alertname="TwofoldReplicationFailing", cluster="bad", link="east"}', value: 1 }
          - { labels: '{alertname="TwofoldReplicationConflicts", cluster="bad", link="east"}', value: 1 }

  - name: disk tables
    interval: 15s
    input_series:
      - { series: 'twofold_register_leads', values: "1x160" }
      - { series: 'twofold_disk_table_full{instance="good"}', values: "0x159 1" }
      - { series: 'twofold_disk_table_full{instance="bad"}', values: "1x160" }
      - { series: 'twofold_disk_table_damaged_rows_total{instance="good"}', values: "5x160" }
      - { series: 'twofold_disk_table_repaired_rows_total{instance="good"}', values: "4x160" }
      - { series: 'twofold_disk_table_damaged_rows_total{instance="repaired"}', values: "0x120 3x39" }
      - { series: 'twofold_disk_table_repaired_rows_total{instance="repaired"}', values: "0x121 3x38" }
      - { series: 'twofold_disk_table_damaged_rows_total{instance="bad"}', values: "0x120 3x39" }
      - { series: 'twofold_disk_table_repaired_rows_total{instance="bad"}', values: "0x120 2x39" }
      - { series: 'twofold_disk_table_file_bytes{instance="good"}', values: "19e9x160" }
      - { series: 'twofold_disk_table_live_bytes{instance="good"}', values: "10e9x160" }
      - { series: 'twofold_disk_table_file_bytes{instance="small"}', values: "1e8x160" }
      - { series: 'twofold_disk_table_live_bytes{instance="small"}', values: "0x160" }
      - { series: 'twofold_disk_table_file_bytes{instance="bad"}', values: "22e9x160" }
      - { series: 'twofold_disk_table_live_bytes{instance="bad"}', values: "10e9x160" }
    promql_expr_test:
      - eval_time: 40m
        expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples:
          - { labels: '{alertname="TwofoldDiskTablesFull", instance="bad"}', value: 1 }
          - { labels: '{alertname="TwofoldRowsDamaged", instance="repaired"}', value: 1 }
          - { labels: '{alertname="TwofoldRowsDamaged", instance="bad"}', value: 1 }
          - { labels: '{alertname="TwofoldRowsNotRepaired", instance="bad"}', value: 1 }
          - { labels: '{alertname="TwofoldCompactionBehind", instance="bad"}', value: 1 }

  - name: a relayed link
    interval: 15s
    input_series:
      - { series: 'twofold_register_leads', values: "1x20" }
      - { series: 'twofold_route_relayed{instance="brief", peer="data1"}', values: "_x18 1 1" }
      - { series: 'twofold_route_relayed{instance="bad", peer="data1"}', values: "1x20" }
    promql_expr_test:
      - eval_time: 5m
        expr: 'count by (alertname, instance) (ALERTS{alertstate="firing"})'
        exp_samples:
          - { labels: '{alertname="TwofoldLinkRelayed", instance="bad"}', value: 1 }

  - name: a cluster that stays read-only
    interval: 15s
    input_series:
      - { series: 'twofold_register_leads', values: "1x80" }
      - { series: 'twofold_api_read_only{job="brief", instance="api1"}', values: "0x70 1x10" }
      - { series: 'twofold_api_read_only{job="long", instance="api1"}', values: "1x80" }
      - { series: 'twofold_api_read_only{job="long", instance="api2"}', values: "1x80" }
    promql_expr_test:
      - eval_time: 20m
        expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        exp_samples:
          - { labels: '{alertname="TwofoldReadOnly", job="long"}', value: 1 }
