# Tests of alerts.yml: `promtool test rules alerts.test.yml`.
#
# All is well for five minutes, and no alert may fire. Then something breaks, and exactly the alerts listed must.
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: CodisNoLeader
    interval: 30s
    input_series:
      - &member {series: 'up{job="codis-meta",instance="well"}', values: '1+0x200'}
      - &proxy {series: 'up{job="codis-proxy",instance="well"}', values: '1+0x200'}
      - {series: 'codis_meta_raft_has_leader{job="codis-meta",instance="m1"}', values: '1+0x10 0+0x60'}
      - {series: 'codis_meta_raft_has_leader{job="codis-meta",instance="m2"}', values: '1+0x10 0+0x60'}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisNoLeader"}', value: 1}
  - name: CodisNoLeader fires with every member down; each of them is reported as well
    interval: 30s
    input_series:
      - *proxy
      - {series: 'up{job="codis-meta",instance="m1"}', values: '1+0x10 0+0x60'}
      - {series: 'up{job="codis-meta",instance="m2"}', values: '1+0x10 0+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisMemberDown"}', value: 2}
          - {labels: '{alertname="CodisNoLeader"}', value: 1}
  - name: CodisMemberDown
    interval: 30s
    input_series:
      - *proxy
      - {series: 'up{job="codis-meta",instance="m1"}', values: '1+0x10 0+0x60'}
      - {series: 'up{job="codis-meta",instance="m2"}', values: '1+0x70'}
      - {series: 'codis_meta_raft_has_leader{job="codis-meta",instance="m2"}', values: '1+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisMemberDown"}', value: 1}
  - name: CodisMemberTakesNoPart
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_raft_fault{job="codis-meta",instance="m1"}', values: '0+0x10 1+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisMemberTakesNoPart"}', value: 1}
  - name: CodisMemberUnheard
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_raft_member_active{job="codis-meta",instance="m1",member="2"}', values: '1+0x10 0+0x60'}
      - {series: 'codis_meta_raft_member_active{job="codis-meta",instance="m1",member="3"}', values: '1+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisMemberUnheard"}', value: 1}
  - name: CodisMasterDown, and goes on when another member takes the lead
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_up{job="codis-meta",instance="m1",group="1",server="s1",wanted="master"}'
        values: '1+0x10 0+0x2 _x60'
      - series: 'codis_meta_server_up{job="codis-meta",instance="m2",group="1",server="s1",wanted="master"}'
        values: '_x13 0+0x60'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisMasterDown"}', value: 1}
  - name: CodisMasterRefusesWrites
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_troubled{job="codis-meta",instance="m1",group="1",server="s1",wanted="master"}'
        values: '0+0x10 1+0x60'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisMasterRefusesWrites"}', value: 1}
  - name: CodisMasterReplaced
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_failovers_total{job="codis-meta",instance="m1"}', values: '0+0x10 1+0x60'}
      - {series: 'codis_meta_failovers_total{job="codis-meta",instance="m2"}', values: '0+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisMasterReplaced"}', value: 1}
  - name: CodisReplicaDown
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_up{job="codis-meta",instance="m1",group="1",server="s2",wanted="replica"}'
        values: '1+0x10 0+0x60'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CodisReplicaDown"}', value: 1}
  - name: CodisReplicaDoesNotFollow fires without a link to its master
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_link_up{job="codis-meta",instance="m1",group="1",server="s2",wanted="replica"}'
        values: '1+0x10 0+0x60'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CodisReplicaDoesNotFollow"}', value: 1}
  - name: CodisReplicaDoesNotFollow, as it is a master itself
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_is_master{job="codis-meta",instance="m1",group="1",server="s2",wanted="replica"}'
        values: '0+0x10 1+0x60'
      - series: 'codis_meta_server_is_master{job="codis-meta",instance="m1",group="1",server="s1",wanted="master"}'
        values: '1+0x70'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CodisReplicaDoesNotFollow"}', value: 1}
  - name: CodisReplicaLags
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_troubled{job="codis-meta",instance="m1",group="1",server="s2",wanted="replica"}'
        values: '0+0x10 1+0x60'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CodisReplicaLags"}', value: 1}
  - name: CodisServerMemoryNearlyFull, but not for a server without a maxmemory
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_meta_server_used_memory_bytes{job="codis-meta",instance="m1",group="1",server="s1",wanted="master"}'
        values: '50+0x10 95+0x60'
      - series: 'codis_meta_server_max_memory_bytes{job="codis-meta",instance="m1",group="1",server="s1",wanted="master"}'
        values: '100+0x70'
      - series: 'codis_meta_server_used_memory_bytes{job="codis-meta",instance="m1",group="2",server="s3",wanted="master"}'
        values: '95+0x70'
      - series: 'codis_meta_server_max_memory_bytes{job="codis-meta",instance="m1",group="2",server="s3",wanted="master"}'
        values: '0+0x70'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CodisServerMemoryNearlyFull"}', value: 1}
  - name: CodisSlotsOffline
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_slots{job="codis-meta",instance="m1",state="offline"}', values: '0+0x10 512+0x60'}
      - {series: 'codis_meta_slots{job="codis-meta",instance="m1",state="stable"}', values: '1024+0x10 512+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CodisSlotsOffline"}', value: 1}
  - name: CodisMoveWaits
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_moves_waiting{job="codis-meta",instance="m1",group="1"}', values: '0+0x10 1+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CodisMoveWaits"}', value: 1}
  - name: CodisNoProxy, and each of them is reported as well
    interval: 30s
    input_series:
      - *member
      - {series: 'up{job="codis-proxy",instance="p1"}', values: '1+0x10 0+0x60'}
      - {series: 'up{job="codis-proxy",instance="p2"}', values: '1+0x10 0+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisNoProxy"}', value: 1}
          - {labels: '{alertname="CodisProxyDown"}', value: 2}
  - name: CodisProxyDown
    interval: 30s
    input_series:
      - *member
      - {series: 'up{job="codis-proxy",instance="p1"}', values: '1+0x10 0+0x60'}
      - {series: 'up{job="codis-proxy",instance="p2"}', values: '1+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisProxyDown"}', value: 1}
  - name: CodisProxyLost
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_proxies{job="codis-meta",instance="m1",presence="lost"}', values: '0+0x10 1+0x60'}
      - {series: 'codis_meta_proxies{job="codis-meta",instance="m1",presence="stopped"}', values: '1+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CodisProxyLost"}', value: 1}
  - name: CodisProxyWithoutGroup
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_connected{job="codis-proxy",instance="p1"}', values: '1+0x10 0+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CodisProxyWithoutGroup"}', value: 1}
  - name: CodisProxyBehind
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_proxies_acked_lag_epochs{job="codis-meta",instance="m1"}', values: '0+0x10 1+1x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CodisProxyBehind"}', value: 1}
  - name: CodisShardStuck
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_shard_up{job="codis-proxy",instance="p1",shard="0"}', values: '1+0x10 0+0x60'}
      - {series: 'codis_shard_up{job="codis-proxy",instance="p1",shard="1"}', values: '1+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisShardStuck"}', value: 1}
  - name: CodisProxyFault
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_shard_faults_total{job="codis-proxy",instance="p1",shard="0"}', values: '0+0x10 1+0x60'}
      - {series: 'codis_shard_faults_total{job="codis-proxy",instance="p1",shard="1"}', values: '0+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisProxyFault"}', value: 1}
  - name: CodisServerOutOfReach, but not while one connection works
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_backend_connections{job="codis-proxy",instance="p1",backend="s1",group="1",role="master",state="down"}'
        values: '0+0x10 1+0x60'
      - series: 'codis_backend_connections{job="codis-proxy",instance="p1",backend="s1",group="1",role="master",state="ready"}'
        values: '1+0x10 0+0x60'
      - series: 'codis_backend_connections{job="codis-proxy",instance="p1",backend="s2",group="2",role="master",state="down"}'
        values: '0+0x10 1+0x60'
      - series: 'codis_backend_connections{job="codis-proxy",instance="p1",backend="s2",group="2",role="master",state="ready"}'
        values: '1+0x70'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisServerOutOfReach"}', value: 1}
  - name: CodisRequestsFail
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_command_calls_total{job="codis-proxy",instance="p1",command="get"}', values: '0+100x70'}
      - {series: 'codis_command_fails_total{job="codis-proxy",instance="p1",command="get"}', values: '0+0x10 0+50x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CodisRequestsFail"}', value: 1}
  - name: CodisMasterIsReplica
    interval: 30s
    input_series:
      - *member
      - *proxy
      - series: 'codis_backend_readonly_total{job="codis-proxy",instance="p1",backend="s1",group="1",role="master"}'
        values: '0+0x10 0+5x60'
      - series: 'codis_backend_readonly_total{job="codis-proxy",instance="p1",backend="s2",group="1",role="replica"}'
        values: '0+5x70'
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CodisMasterIsReplica"}', value: 1}
  - name: CodisClientsNearLimit
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_sessions_alive{job="codis-proxy",instance="p1",shard="0"}', values: '10+0x10 50+0x60'}
      - {series: 'codis_sessions_alive{job="codis-proxy",instance="p1",shard="1"}', values: '10+0x10 45+0x60'}
      - {series: 'codis_sessions_max{job="codis-proxy",instance="p1"}', values: '100+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CodisClientsNearLimit"}', value: 1}
  - name: CodisWrongPasswords
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_failed_logins_total{job="codis-proxy",instance="p1",shard="0"}', values: '0+1x10 0+100x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CodisWrongPasswords"}', value: 1}
  - name: CodisLogLinesLost
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_log_lines_lost_total{job="codis-proxy",instance="p1"}', values: '0+0x10 1+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CodisLogLinesLost"}', value: 1}
  - name: Targets that disappear, as pods do, count as down
    interval: 30s
    input_series:
      - {series: 'up{job="codis-meta",instance="m1"}', values: '1+0x10 stale'}
      - {series: 'up{job="codis-proxy",instance="p1"}', values: '1+0x10 stale'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="CodisNoLeader"}', value: 1}
          - {labels: '{alertname="CodisNoProxy"}', value: 1}
  - name: CodisRequestsFail shows 100% if no request is answered
    interval: 30s
    input_series:
      - {series: 'codis_command_calls_total{instance="p1",command="get"}', values: '7+0x70'}
      - {series: 'codis_command_fails_total{instance="p1",command="get"}', values: '0+50x70'}
    alert_rule_test:
      - alertname: CodisRequestsFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: p1}
            exp_annotations:
              summary: 100% of the requests to the proxy p1 fail
              description: >-
                These are requests that no server answered. /healthz of the proxy names servers that are down.
              runbook_url: docs/operating/troubleshooting.md#a-proxy-cannot-reach-a-server
  - name: CodisStandbyLags, and CodisStandbyProblem while the lag is unknown
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_standby_lag_seconds{instance="m1"}', values: '1+0x10 31+30x60'}
      - {series: 'codis_meta_standby_problems{instance="m1"}', values: '0+0x10 1+0x60'}
      - {series: 'codis_meta_standby_problems{instance="m2"}', values: '0+0x20 1+0x50'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CodisStandbyLags"}', value: 1}
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CodisStandbyLags"}', value: 1}
          - {labels: '{alertname="CodisStandbyProblem"}', value: 1}
  - name: CodisBackupOverdue and CodisBackupLags
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_backup_overdue_seconds{instance="m1"}', values: '0+0x10 60+30x60'}
      - {series: 'codis_meta_backup_lag_seconds{instance="m1"}', values: '2+0x10 32+30x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CodisBackupLags"}', value: 1}
          - {labels: '{alertname="CodisBackupOverdue"}', value: 1}
  - name: CodisClockOff
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_meta_clock_offset_seconds{program="server",address="a:1"}', values: '-1+0x9 -60+0x60'}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CodisClockOff"}', value: 1}
  - name: CodisCertificateExpires
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'codis_certificate_expiry_timestamp_seconds{instance="m1",setting="tls_ca"}', values: '1209900+0x70'}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CodisCertificateExpires"}', value: 1}
  - name: the absence of a machine in maintenance fires nothing until its time limit
    interval: 30s
    input_series:
      - *member
      - *proxy
      - {series: 'up{job="codis-meta",instance="a:18080"}', values: '0x80'}
      - {series: 'up{job="codis-proxy",instance="a:11080"}', values: '0x80'}
      - {series: 'codis_meta_raft_member_active{instance="well",member="2"}', values: '0x80'}
      - {series: 'codis_meta_server_up{instance="well",server="a:6379",wanted="replica"}', values: '0x80'}
      - {series: 'codis_backend_connections{backend="a:6379",state="down"}', values: '1x80'}
      - {series: 'codis_meta_proxies{instance="well",presence="lost"}', values: '1x40 stale'}
      - {series: 'codis_moves_waiting{instance="well",group="1"}', values: '1x40 stale'}
      - {series: 'codis_meta_member_in_maintenance{instance="well",member="2"}', values: '1x40 stale'}
      - {series: 'codis_meta_in_maintenance{address="a:18080",kind="member"}', values: '1x40 stale'}
      - {series: 'codis_meta_in_maintenance{address="a:11080",kind="proxy"}', values: '1x40 stale'}
      - {series: 'codis_meta_in_maintenance{address="a:6379",kind="server"}', values: '1x40 stale'}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CodisMemberDown"}', value: 1}
          - {labels: '{alertname="CodisMemberUnheard"}', value: 1}
          - {labels: '{alertname="CodisProxyDown"}', value: 1}
          - {labels: '{alertname="CodisReplicaDown"}', value: 1}
          - {labels: '{alertname="CodisServerOutOfReach"}', value: 1}
