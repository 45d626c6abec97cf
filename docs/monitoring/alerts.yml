# Prometheus alerts for Codis. docs/operating/monitoring.md says how to use them.
#
# They expect the scrape jobs codis-meta (members) and codis-proxy. `without (instance, pod)` is there because only the
# member that leads knows the servers and the proxies: an alert goes on when another one takes the lead.
# A process in maintenance is recognised by its address, so its `instance` must be the one that the product knows.
#
# critical: clients get errors, or soon will. warning: look at it today.
groups:
  - name: codis-members
    rules:
      - alert: CodisNoLeader
        expr: >-
          max without (instance, pod) (codis_meta_raft_has_leader) == 0
          or max without (instance, pod) (up{job="codis-meta"}) == 0
          or absent(up{job="codis-meta"})
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The metadata group has no leader
          description: >-
            Clients are served, but no master that dies is replaced, and nothing can be changed. Start the members that
            are down: a majority of them is needed.
          runbook_url: docs/operating/metadata-group.md#replace-a-lost-member

      - alert: CodisMemberDown
        expr: >-
          up{job="codis-meta"} == 0
          unless on (instance) label_replace(codis_meta_in_maintenance, "instance", "$1", "address", "(.+)")
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The member {{ $labels.instance }} of the metadata group is down
          description: >-
            Its /metrics page does not answer. Start it again; if its disk is lost, replace it. With three members, the
            loss of another one stops failovers.
          runbook_url: docs/operating/metadata-group.md#replace-a-lost-member

      - alert: CodisMemberTakesNoPart
        expr: codis_meta_raft_fault == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The member {{ $labels.instance }} runs, but takes no part in the group
          description: Most often its disk is full. Its log, /healthz and `codis-admin meta status` say why.
          runbook_url: docs/operating/troubleshooting.md#a-members-disk-fails

      - alert: CodisMemberUnheard
        expr: >-
          min without (instance, pod) (codis_meta_raft_member_active) == 0
          unless max without (instance, pod) (codis_meta_member_in_maintenance)
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The leader does not hear member {{ $labels.member }} of the metadata group
          description: The member is down, or the network between the two is broken.
          runbook_url: docs/operating/troubleshooting.md#a-member-is-unreachable

  - name: codis-servers
    rules:
      - alert: CodisMasterDown
        expr: max without (instance, pod) (codis_meta_server_up{wanted="master"}) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: The master {{ $labels.server }} of group {{ $labels.group }} is down, and no replica has replaced it
          description: >-
            Requests for the group's slots get errors. `codis-admin status` says why no replica takes its place, and
            what to do.
          runbook_url: docs/operating/troubleshooting.md#a-master-is-not-replaced

      - alert: CodisMasterRefusesWrites
        expr: max without (instance, pod) (codis_meta_server_troubled{wanted="master"}) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The master {{ $labels.server }} of group {{ $labels.group }} refuses writes, or loads its data
          description: >-
            `codis-admin status` gives the reason: its memory is full, it cannot write to its disk, it lacks replicas,
            or it has just been started.
          runbook_url: docs/operating/troubleshooting.md#a-master-refuses-writes

      - alert: CodisMasterReplaced
        expr: sum without (instance, pod) (increase(codis_meta_failovers_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: A replica has taken the place of a master
          description: >-
            The group did it by itself, and clients go on. Find out why the old master died: `codis-admin status` shows
            whether it is back. The alert ends after ten minutes.
          runbook_url: docs/operating/failover.md#automatic-failover

      - alert: CodisReplicaDown
        expr: >-
          max without (instance, pod) (codis_meta_server_up{wanted="replica"}) == 0
          unless on (server) label_replace(codis_meta_in_maintenance, "server", "$1", "address", "(.+)")
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The replica {{ $labels.server }} of group {{ $labels.group }} is down
          description: Without a replica, the group's slots get errors as soon as its master dies.
          runbook_url: docs/operating/troubleshooting.md#a-replica-is-down-or-does-not-follow

      - alert: CodisReplicaDoesNotFollow
        expr: >-
          (min without (instance, pod) (codis_meta_server_link_up{wanted="replica"}) == 0
          or max without (instance, pod) (codis_meta_server_is_master{wanted="replica"}) == 1)
          unless on (server) label_replace(codis_meta_in_maintenance, "server", "$1", "address", "(.+)")
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The replica {{ $labels.server }} of group {{ $labels.group }} does not follow its master
          description: It cannot take the master's place. A first copy of much data can take as long, too.
          runbook_url: docs/operating/troubleshooting.md#a-replica-is-down-or-does-not-follow

      - alert: CodisReplicaLags
        expr: >-
          max without (instance, pod) (codis_meta_server_troubled{wanted="replica"}) == 1
          unless on (server) label_replace(codis_meta_in_maintenance, "server", "$1", "address", "(.+)")
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The replica {{ $labels.server }} of group {{ $labels.group }} is more than 10 s behind, or loads
          description: Proxies do not read from it. If the master dies now, the last writes are lost.
          runbook_url: docs/operating/troubleshooting.md#a-replica-is-down-or-does-not-follow

      - alert: CodisServerMemoryNearlyFull
        expr: >-
          max without (instance, pod) (codis_meta_server_used_memory_bytes)
          / (max without (instance, pod) (codis_meta_server_max_memory_bytes) > 0) > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The server {{ $labels.server }} uses {{ $value | humanizePercentage }} of its maxmemory
          description: >-
            When it is full it refuses writes, or deletes keys if its maxmemory-policy says so. Raise maxmemory, or move
            slots away.
          runbook_url: docs/operating/troubleshooting.md#a-servers-memory-is-nearly-full

  - name: codis-slots
    rules:
      - alert: CodisSlotsOffline
        expr: max without (instance, pod) (codis_meta_slots{state="offline"}) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} slots belong to no group"
          description: Requests for their keys get errors. Give the slots to a group with `codis-admin slots assign`.
          runbook_url: docs/operating/troubleshooting.md#slots-are-offline

      - alert: CodisMoveWaits
        expr: >-
          max without (instance, pod) (codis_moves_waiting) == 1
          unless ignoring (group) count without (instance, pod, address, kind) (codis_meta_in_maintenance{kind="server"})
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Slots that are to leave group {{ $labels.group }} do not move
          description: Clients are served as before. `codis-admin slots status` says what is in the way.
          runbook_url: docs/operating/troubleshooting.md#a-move-waits

  - name: codis-backups
    rules:
      - alert: CodisBackupOverdue
        expr: codis_meta_backup_overdue_seconds > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A scheduled backup has been missing for {{ $value | humanizeDuration }}
          description: Run codis-admin backup status, which names the cause.
          runbook_url: docs/operating/backup.md#check-backups

      - alert: CodisBackupLags
        expr: codis_meta_backup_lag_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The writes of the last {{ $value | humanizeDuration }} cannot be restored
          description: The continuous backup is held up. Run codis-admin backup status, which names the cause.
          runbook_url: docs/operating/backup.md#gaps

  - name: codis-standby
    rules:
      - alert: CodisStandbyLags
        expr: codis_meta_standby_lag_seconds > 30
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A promotion of the standby would lose the last {{ $value | humanizeDuration }}
          description: Run codis-admin standby status at both sites, which names the cause.
          runbook_url: docs/operating/standby.md#a-broken-link

      - alert: CodisStandbyProblem
        expr: codis_meta_standby_problems > 0 unless codis_meta_standby_lag_seconds > 30
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The standby may be unable to take over
          description: Run codis-admin standby status at both sites, which names the cause.
          runbook_url: docs/operating/standby.md#a-broken-link

  - name: codis-proxies
    rules:
      - alert: CodisNoProxy
        expr: max without (instance, pod) (up{job="codis-proxy"}) == 0 or absent(up{job="codis-proxy"})
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: No proxy answers
          description: No client is served, or Prometheus has no target in the job codis-proxy.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-is-down

      - alert: CodisProxyDown
        expr: >-
          up{job="codis-proxy"} == 0
          unless on (instance) label_replace(codis_meta_in_maintenance, "instance", "$1", "address", "(.+)")
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} is down
          description: Its /metrics page does not answer. The other proxies serve its clients.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-is-down

      - alert: CodisProxyLost
        expr: >-
          max without (instance, pod) (codis_meta_proxies{presence="lost"}) > 0
          unless ignoring (presence) max without (instance, pod) (codis_meta_proxies{presence="lost"})
          <= ignoring (presence) count without (instance, pod, address, kind) (codis_meta_in_maintenance{kind="proxy"})
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} proxies have left the metadata group without a word"
          description: >-
            They died, or the network between them and the group is broken. `codis-admin proxy list` names them.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-is-down

      - alert: CodisProxyWithoutGroup
        expr: codis_meta_connected == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} does not reach the metadata group
          description: >-
            It serves by the last topology that it knows, and is shut out of servers that change their role or their
            slots. `meta_last_refusal` in its INFO says what is in the way.
          runbook_url: docs/operating/proxies.md#start

      - alert: CodisProxyBehind
        expr: max without (instance, pod) (codis_meta_proxies_acked_lag_epochs) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A proxy does not come to the newest topology
          description: Each change waits for it, then shuts it out. `codis-admin proxy list` shows its epoch.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-is-behind

      - alert: CodisShardStuck
        expr: codis_shard_up == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: Shard {{ $labels.shard }} of the proxy {{ $labels.instance }} does not answer
          description: Its clients wait. /healthz of the proxy fails, so a load balancer sends nobody there.
          runbook_url: docs/operating/troubleshooting.md#a-shard-is-stuck-or-has-panicked

      - alert: CodisProxyFault
        expr: sum without (shard) (increase(codis_shard_faults_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} has contained a fault of its own
          description: Clients of one shard lost requests. The log has the place in the code.
          runbook_url: docs/operating/troubleshooting.md#a-shard-is-stuck-or-has-panicked

      - alert: CodisServerOutOfReach
        expr: >-
          codis_backend_connections{state="down"} > 0
          unless ignoring (state) codis_backend_connections{state="ready"} > 0
          unless on (backend) label_replace(codis_meta_in_maintenance, "backend", "$1", "address", "(.+)")
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} cannot use the {{ $labels.role }} {{ $labels.backend }}
          description: >-
            `backends_down` of the proxy's /healthz gives the reason. If no other alert says that the server is down,
            look at the network between the two, and at the server's maxclients.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-cannot-reach-a-server

      - alert: CodisRequestsFail
        expr: >-
          sum without (command) (rate(codis_command_fails_total[5m]))
          / (sum without (command) (rate(codis_command_calls_total[5m]))
            + sum without (command) (rate(codis_command_fails_total[5m]))) > 0.01
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests to the proxy {{ $labels.instance }} fail"
          description: These are requests that no server answered. /healthz of the proxy names servers that are down.
          runbook_url: docs/operating/troubleshooting.md#a-proxy-cannot-reach-a-server

      - alert: CodisMasterIsReplica
        expr: sum without (backend) (rate(codis_backend_readonly_total{role="master"}[5m])) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: A server that should be the master of group {{ $labels.group }} is a replica
          description: It answers writes with READONLY. Somebody has changed its role behind the group's back.
          runbook_url: docs/operating/proxies.md#server-failures

      - alert: CodisClientsNearLimit
        expr: sum without (shard) (codis_sessions_alive) / codis_sessions_max > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} has {{ $value | humanizePercentage }} of its clients at most
          description: >-
            Above proxy_max_clients it refuses new ones. Raise it with CONFIG SET, or look for a program that does not
            close its connections.
          runbook_url: docs/reference/proxy-settings.md#clients

      - alert: CodisWrongPasswords
        expr: sum without (shard) (rate(codis_failed_logins_total[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Clients give the proxy {{ $labels.instance }} wrong passwords
          description: Somebody guesses them, or a program has an old one. The proxy's log names the addresses.
          runbook_url: docs/operating/security.md#passwords

      - alert: CodisCertificateExpires
        expr: codis_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The certificate in {{ $labels.setting }} of {{ $labels.instance }} expires within 14 days
          description: Renew its file, which is then read again. Lower the 14 days for short-lived certificates.
          runbook_url: docs/operating/security.md#renewing-certificates

      - alert: CodisClockOff
        expr: abs(codis_meta_clock_offset_seconds) > 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of the {{ $labels.program }} {{ $labels.address }} differs from most others
          description: Synchronise it. A server whose clock is ahead expires keys early as the master.
          runbook_url: docs/operating/machines.md#clocks

      - alert: CodisLogLinesLost
        expr: increase(codis_log_lines_lost_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: The proxy {{ $labels.instance }} could not write lines of its log
          description: Its disk is full or too slow. Clients do not notice it.
          runbook_url: docs/operating/monitoring.md#logs
