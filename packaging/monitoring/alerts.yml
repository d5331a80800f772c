# Alerts and recommended actions. `critical` should page someone; `warning` can wait until morning.
# See docs/operating/monitoring.md for details.
groups:
  - name: twofold
    rules:
      - alert: TwofoldNoLeader
        expr: sum by (cluster) (twofold_register_leads) == 0 or absent(twofold_register_leads)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No management leader
          description: The cluster keeps serving, but data node failover, rejoins and schema changes are not possible.
          action: Start management nodes until a majority is running. Their logs show which nodes they are waiting for.

      - alert: TwofoldGroupAtRisk
        expr: twofold_register_groups_at_risk > 0 and twofold_register_leads == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} node groups are down to their last data node"
          description: If that node fails, the whole cluster stops until a node of the group is back.
          action: "Find the missing node with `twofold status` and start it. Do not restart other nodes until it is up."

      - alert: TwofoldDataNodeMissing
        expr: twofold_register_data_nodes - twofold_register_members_up > 0 and twofold_register_leads == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} data nodes are not serving"
          description: Their buddies serve their partitions. A node that is syncing returns to service automatically.
          action: "Check node states with `twofold show`. If a node is down, its log shows why it exited or cannot join."

      - alert: TwofoldNodeDown
        expr: up{job="twofold"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: The process has exited or is hung, or its host is unreachable.
          action: "Check the host, then `systemctl status 'twofold-*'` and the node's log there."

      - alert: TwofoldReadOnly
        expr: max by (job) (twofold_api_read_only) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The cluster setting read_only is on
          description: Writes and schema changes are refused over all protocols.
          action: Run `twofold config set read_only false` when writes should resume.

      - alert: TwofoldLinkRelayed
        expr: twofold_route_relayed == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reaches {{ $labels.peer }} only through another node"
          description: The network between them is broken. Their traffic is slower, and loads the node that forwards it.
          action: Check the network and the firewalls between the two nodes. They reconnect directly once that works.

      - alert: TwofoldEpochsStandStill
        expr: max by (cluster) (changes(twofold_node_complete_epoch[1m])) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Epochs are not completing
          description: Commits are not becoming durable, and writes are refused after 2 s. A data node is stalling all the others.
          action: "Find the unresponsive node or disk with `twofold status` and `twofold doctor`, and restart that node."

      - alert: TwofoldWritesRefused
        expr: sum by (cluster, instance) (rate(twofold_worker_disk_busy_total[2m]) + rate(twofold_worker_not_durable_total[2m])) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes because a disk cannot keep up"
          description: Clients get temporary errors. The disk may be on any data node.
          action: "Find the slow or full disk by running `twofold doctor` on each host. Reduce the write load until it catches up."

      - alert: TwofoldDiskFailed
        expr: twofold_node_disk_failed == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot write to its disk"
          description: It is the last node of its group, so it stays and serves reads. The whole cluster refuses writes.
          action: "Free space or repair the disk, and start the node's buddies. If none can take over, run `twofold node restart --force` on the node, which loses the commits that are not durable."

      - alert: TwofoldDiskHangs
        expr: twofold_node_disk_wait_ms >= 2000
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} completes no flushes"
          description: No buddy with a working disk has taken over. The whole cluster refuses writes.
          action: Check the node's storage, and the kernel log of its host.

      - alert: TwofoldRedoNearlyFull
        expr: twofold_disk_redo_bytes / twofold_disk_redo_bytes_max > 0.85
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The redo log of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          description: At 90 % writes wait throughout the cluster, and are refused after 2 s. Checkpoints are not keeping up with the write load.
          action: Reduce the write load or use a faster disk. For bursty loads, increase redo_bytes.

      - alert: TwofoldMemoryNearlyFull
        # Cache tables fill the free memory by design. Earlier releases do not report them.
        expr: >
          max by (cluster, instance) (
            (twofold_worker_used_bytes - twofold_worker_cache_bytes or twofold_worker_used_bytes)
            / twofold_worker_data_memory_bytes
          ) > 0.85
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A worker of {{ $labels.instance }} has used {{ $value | humanizePercentage }} of its data_memory"
          description: When it is full, inserts and updates that need more memory fail with 'table full'; reads and deletes still work.
          action: Delete unneeded data, or raise the limit with `twofold config set data_memory`.

      - alert: TwofoldDiskNearlyFull
        expr: twofold_disk_free_bytes / twofold_disk_size_bytes < 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} left"
          description: A node that cannot write leaves the cluster. It needs disk space for 2.5 times its data size, including disk tables, plus redo_bytes and change_retention.
          action: Remove unrelated files, or enlarge the file system. Never remove files from the node's directory.

      - alert: TwofoldDiskTablesFull
        expr: max by (cluster, instance) (twofold_disk_table_full) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has no space for disk tables"
          description: Its node group refuses inserts into disk tables. Reads and deletes still work.
          action: Enlarge the file system, remove unrelated files, or delete rows. Never remove files from the node's directory.

      - alert: TwofoldRowsDamaged
        expr: sum by (cluster, instance) (increase(twofold_disk_table_damaged_rows_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has read damaged rows in the last hour"
          description: Its disk may be failing. Damaged rows are repaired from a buddy.
          action: Check the node's log and its disk. If the damage recurs, replace the disk.

      - alert: TwofoldRowsNotRepaired
        expr: >
          sum by (cluster, instance) (
            increase(twofold_disk_table_damaged_rows_total[15m]) - increase(twofold_disk_table_repaired_rows_total[15m])
          ) > 0.5
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} could not repair damaged rows"
          description: No buddy supplied an intact copy, so reads of these rows fail with TF-9002.
          action: Start the node's buddies if they are down. Otherwise delete the rows by key, or restore them from a backup.

      - alert: TwofoldCompactionBehind
        expr: >
          sum by (cluster, instance) (twofold_disk_table_file_bytes)
          > 2 * sum by (cluster, instance) (twofold_disk_table_live_bytes) + 2 ^ 30
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Over half of the space in the row files of {{ $labels.instance }} is dead"
          description: Compaction is not keeping up with updates and deletes of disk tables.
          action: Reduce the write load or use a faster disk. Compaction also needs free disk space.

      - alert: TwofoldLongTransaction
        expr: max by (cluster, instance) (twofold_worker_longest_transaction_ms) > 300000
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A transaction has been open for {{ $value | humanize }} ms"
          description: It holds its locks, which can block other transactions.
          action: "Find its client with SHOW PROCESSLIST on each API node, and terminate it with KILL."

      - alert: TwofoldOverloaded
        expr: sum by (cluster, instance) (rate(twofold_admission_refused_total[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} requests per second"
          description: The load exceeds the cluster's capacity.
          action: "Find the CPU-bound nodes with `twofold top`, then add API nodes, or give data nodes more cores. The slow log lists expensive statements."

      - alert: TwofoldConnectionsRefused
        expr: rate(twofold_sql_connections_refused_total[5m]) + rate(twofold_memcached_connections_refused_total[5m]) > 0 or rate(twofold_redis_connections_refused_total[5m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is refusing connections"
          description: The --max-connections limit has been reached.
          action: Use connection pooling, raise --max-connections, or add API nodes.

      - alert: TwofoldCertificateEndsSoon
        expr: twofold_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: Once the certificate expires, new TLS connections to this node fail.
          action: "Renew it with `twofold certs init` where it was created, or from its issuer if it is the --tls-cert certificate. Replace the old file; the node reloads it automatically."

      - alert: TwofoldCertificateRevoked
        expr: twofold_certificate_revoked > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.instance }} has been revoked"
          description: The other nodes have closed their connections to this node, and refuse new ones.
          action: "Issue a new certificate with `twofold certs init` where the old one was created, and copy the node's directory to it. The node reloads it automatically."

      - alert: TwofoldBackupOld
        expr: min by (cluster) (twofold_backup_age_seconds) > 26 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The latest backup is {{ $value | humanizeDuration }} old"
          description: A daily backup has failed or has not run. This alert needs a first backup.
          action: "Check the job that runs `twofold backup create`, and its destination."

      - alert: TwofoldArchiveBehind
        expr: min by (cluster) (twofold_backup_archive_age_seconds) > 600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The archive is {{ $value | humanizeDuration }} behind"
          description: Later commits cannot be recovered. Once they exceed change_retention, the archive has a gap.
          action: "Check that `twofold backup follow` is running and can write to its destination."

      - alert: TwofoldReplicationLag
        expr: min by (cluster, link) (twofold_replication_lag_ms) / 1000 > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} is {{ $value | humanizeDuration }} behind its source"
          description: A failover would lose the later commits. Beyond the source's change_retention, even a paused link needs a new copy.
          action: "Check `twofold replication status`, the network, and the load and clocks of both clusters."

      - alert: TwofoldReplicationFailing
        expr: max by (cluster, link) (twofold_replication_failing) == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} is failing"
          description: The link cannot read or apply its source's changes.
          action: "`twofold replication status` shows the error."

      - alert: TwofoldReplicationConflicts
        expr: max by (cluster, link) (rate(twofold_replication_conflicts_total[5m])) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.link }} keeps resolving conflicts"
          description: Sites write the same rows concurrently, and each conflict discards one of the writes.
          action: "Find the rows in mysql.replication_conflicts, and send the writes of each row to one site."
