# Rules for Prometheus. The chart puts its own job in the place of JOB, and how many nodes there are in that of NODES; elsewhere, do so too.
# What to do about each stands in docs/guide/operations.md, under its name.
groups:
  - name: wampha
    rules:
      - alert: WamphaAbsent
        expr: absent(wampha_build_info{job="JOB"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: no wampha node of this cluster answers Prometheus
          action: See whether pods run; if they do, whether Prometheus may reach port 9180 (NetworkPolicy, PodMonitor's labels).
      - alert: WamphaNodeDown
        expr: up{job="JOB"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          action: See why its pod is not there. The others go on as long as more than half of the voters are; act before a second one goes.
      - alert: WamphaNodesMissing
        expr: count by (job) (up{job="JOB"}) < NODES
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus finds only {{ $value }} of NODES nodes
          action: See which pod has no address (kubectl get pods); mostly no machine has room for it.
      - alert: WamphaNoLeader
        expr: max by (job) (wampha_raft_has_leader{job="JOB"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: the cluster has no leader, so nodes are suspended and nothing can be subscribed or registered
          action: More than half of the voters have to run and reach each other on port 8071; look at pods, NetworkPolicy and DNS.
      - alert: WamphaNodeSuspended
        expr: wampha_serving{job="JOB"} == 0 or (wampha_ready{job="JOB"} == 0 unless wampha_raft_recovering{job="JOB"} == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but does not serve its clients"
          action: Ask it why with /readyz?verbose on its port 9180; mostly it cannot reach the leader, starves for CPU, or finds its port taken.
      - alert: WamphaVoterRecovering
        expr: wampha_raft_recovering{job="JOB"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted and may not vote yet"
          action: It counts as failed until a majority without it is well; get the other voters to run, and restart none meanwhile.
      - alert: WamphaLeaderChanges
        expr: increase(wampha_raft_leader_changes_total{job="JOB"}[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen the leader change {{ $value | humanize }} times in 15 minutes"
          action: Look for starved or paused nodes (limits of CPU, live migration) and for a lossy network; else raise cluster.election_timeout_s.
      - alert: WamphaCommitLag
        expr: wampha_raft_commit_lag_entries{job="JOB"} > 1000 or wampha_raft_barrier_lag_entries{job="JOB"} > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanize }} entries of the log behind"
          action: Subscriptions and registrations wait for the slowest node; see which one lags and why (CPU, memory, its links).
      - alert: WamphaNodeSlow
        expr: avg_over_time(wampha_raft_late{job="JOB"}[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets the leader's answers late, or leads and is late itself"
          action: Subscriptions and registrations of all clients wait for it; see its CPU, its memory and the network to the others.
      - alert: WamphaFenced
        expr: increase(wampha_fences_total{job="JOB"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was cut off so long that it ended all its sessions"
          action: Its clients have come back elsewhere; find what paused it or its network for more than five seconds.
      - alert: WamphaInvariantViolated
        expr: increase(wampha_invariants_violated_total{job="JOB"}[1h]) > 0 or increase(wampha_log_conflicts_total{job="JOB"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} found the cluster's state contradictory and began anew"
          action: Keep the logs of all nodes and report them; this is a fault of wampha or of the machine.
      - alert: WamphaEventsDropped
        expr: sum by (job, instance, reason) (rate(wampha_events_dropped_total{job="JOB"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} events per second ({{ $labels.reason }})"
          action: By reason, drop_newest and drop_oldest are clients that read too slowly; undeliverable ones cannot read what is published.
      - alert: WamphaSlowClients
        expr: sum by (job, instance) (increase(wampha_slow_sessions_cut_total{job="JOB"}[10m])) > 10 or wampha_slow_clients{job="JOB"} > 100
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} clients that do not read, or has cut them for it"
          action: Find them in the log, and publish less to them, or let them read faster; limits.client_queue_bytes_max is how much waits for each.
      - alert: WamphaReactorLag
        expr: rate(wampha_turns_long_total{job="JOB"}[5m]) > 0.2 or rate(wampha_standstills_total{job="JOB"}[5m]) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is often busy, or not run, for more than 100 ms in one go"
          action: Add observers, give it a whole CPU without a limit, or find who sends very large messages or asks for long lists.
      - alert: WamphaLinkGaps
        expr: increase(wampha_link_gaps_total{job="JOB"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: events or calls were lost on the way between {{ $labels.instance }} and another node
          action: A link was cut for longer than it can resume; look at the network between the nodes, and at their load.
      - alert: WamphaLinkDown
        expr: wampha_link_up{job="JOB"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no link to {{ $labels.peer }}"
          action: If that node runs, the log of both says why they refuse each other; else it is on its way out.
      - alert: WamphaLinksRefused
        expr: rate(wampha_links_refused_total{job="JOB"}[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses other nodes, or is refused"
          action: The log says why; certificates that do not fit, voters or secrets that differ, or something else that speaks to port 8071.
      - alert: WamphaCertificateExpires
        expr: wampha_certificate_expiry_timestamp_seconds{job="JOB"} - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} for {{ $labels.use }} ends in {{ $value | humanizeDuration }}"
          action: Bring a new one into its file or secret; nodes that look at their files take it over, others with SIGHUP.
      - alert: WamphaConfigDiffers
        expr: max by (job) (wampha_config_differing_nodes{job="JOB"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: nodes of the cluster run different configurations
          action: Clients are treated differently by where they come in; the log and wampha status say which nodes differ and in what.
      - alert: WamphaConfigRefused
        expr: increase(wampha_config_reload_failures_total{job="JOB"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed configuration and goes on with the old one"
          action: Its log says what is wrong, with line and column; it would not start with that file either.
      - alert: WamphaFilesShort
        expr: process_open_fds{job="JOB"} / process_max_fds{job="JOB"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has opened {{ $value | humanizePercentage }} of the files that it may"
          action: Each client takes one; add observers or raise the limit of open files before connections are refused.
      - alert: WamphaClientsRefused
        expr: increase(wampha_connections_refused_full_total{job="JOB"}[10m]) > 0 or increase(wampha_connections_refused_max_total{job="JOB"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is full, and has refused {{ $value | humanize }} clients in 10 minutes"
          action: Add observers, or raise what the log says is reached, the limit of open files or limits.connections_max.
      - alert: WamphaLogLost
        expr: wampha_log_lines_lost{job="JOB"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its log, and has lost {{ $value | humanize }} lines of it"
          action: Make room on the disk of the log, or see what no longer reads it; the node goes on, and writes again by itself.
      - alert: WamphaAuthFailures
        expr: sum by (job, instance, method) (rate(wampha_auth_failures_total{job="JOB"}[5m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} clients per second fail to prove who they are by {{ $labels.method }} at {{ $labels.instance }}"
          action: The audit log (wampha.audit) says who and from where; a client with an old secret, or somebody who guesses.
