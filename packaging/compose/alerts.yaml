# Written by make chart.
groups:
  - name: wampha
    rules:
      - alert: WamphaAbsent
        expr: absent(wampha_build_info{job="wampha"})
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus reaches no wampha node of this cluster
          action: Check that the pods are running. If they are, check that Prometheus may reach port 9180 (NetworkPolicy, PodMonitor labels).
      - alert: WamphaNodeDown
        expr: up{job="wampha"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          action: Find out why its pod is down. The cluster keeps working while a majority of the voters runs, so act before another one fails.
      - alert: WamphaNodesMissing
        expr: count by (job) (up{job="wampha"}) < 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Prometheus finds only {{ $value }} of 3 nodes
          action: Find the pod without an IP address (kubectl get pods). Usually no machine has enough resources for it.
      - alert: WamphaNoLeader
        expr: max by (job) (wampha_raft_has_leader{job="wampha"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: the cluster has no leader, so nodes are suspended and clients cannot subscribe or register
          action: A majority of the voters must run and reach each other on port 8071. Check the pods, NetworkPolicy and DNS. Without node.data_dir, start only enough voters for a majority, and wait until they serve.
      - alert: WamphaLastCopyAwaited
        expr: max by (job, voter) (wampha_last_copy_awaited{job="wampha"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the cluster waits for {{ $labels.voter }}, which may have the only copy of acknowledged events"
          action: "Start {{ $labels.voter }} with its volume, or repair its link. If its data is gone for good, run wampha accept-loss {{ $labels.voter }} on a waiting voter, and name any other missing voter too. That loses the events that no running voter has."
      - alert: WamphaNodeSuspended
        expr: wampha_serving{job="wampha"} == 0 or (wampha_ready{job="wampha"} == 0 unless wampha_raft_recovering{job="wampha"} == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but does not serve its clients"
          action: Get the reason from /readyz?verbose on port 9180. Usually the node cannot reach the leader, lacks CPU time, or its port is in use.
      - alert: WamphaVoterRecovering
        expr: wampha_raft_recovering{job="wampha"} == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has restarted and may not vote yet"
          action: This voter counts as failed until the other voters form a majority without it. Restart no voter. Start the stopped ones, but without node.data_dir, first wait until the cluster serves.
      - alert: WamphaMachineHasMajority
        expr: max by (job) (wampha_machine_has_majority{job="wampha"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: one machine runs a majority of the voters, so its failure would stop the cluster
          action: Run wampha status to see the machine and its voters. Uncordon or add another machine, and then delete one of these pods at a time.
      - alert: WamphaLeaderChanges
        expr: increase(wampha_raft_leader_changes_total{job="wampha"}[15m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in 15 minutes"
          action: Look for nodes that are paused or lack CPU time (CPU limits, live migration), and for packet loss. Otherwise raise cluster.election_timeout_s.
      - alert: WamphaCommitLag
        expr: wampha_raft_commit_lag_entries{job="wampha"} > 1000 or wampha_raft_barrier_lag_entries{job="wampha"} > 10000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a replication lag of {{ $value | humanize }} log entries"
          action: Subscriptions and registrations wait for the slowest node. Find that node, and check its CPU, memory and links.
      - alert: WamphaNodeSlow
        expr: avg_over_time(wampha_raft_late{job="wampha"}[5m]) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives the leader's responses late, or is the leader and responds late"
          action: This node or its leader delays subscriptions and registrations for all clients. Run `wampha status`, which names the slow node and the cause.
      - alert: WamphaDataLinkSlow
        expr: max by (job, slow_node) (wampha_data_link_delay_seconds{job="wampha"}) > 0
        labels: {severity: warning}
        annotations:
          summary: 'messages wait {{ $value | humanize }} s on the data links of {{ or $labels.slow_node "several nodes" }}'
          action: If one node is named, run `wampha drain --keep-running` on it. Check the network's bandwidth and MTU. `wampha status` names the links, and the sessions that make others wait.
      - alert: WamphaFenced
        expr: increase(wampha_fences_total{job="wampha"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was partitioned for so long that it ended all its sessions"
          action: Its clients had to reconnect. Find out what paused the node or its network for more than five seconds.
      - alert: WamphaInvariantViolated
        expr: increase(wampha_invariants_violated_total{job="wampha"}[1h]) > 0 or increase(wampha_log_conflicts_total{job="wampha"}[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} detected inconsistent cluster state"
          action: Save the logs of all nodes and report the problem. It is a bug in wampha or a hardware fault.
      - alert: WamphaEventsDropped
        expr: sum by (job, instance, reason) (rate(wampha_events_dropped_total{job="wampha"}[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} events per second ({{ $labels.reason }})"
          action: Check the reason label. drop_newest and drop_oldest mean that clients read too slowly; undeliverable means that the payload cannot be sent to a subscriber.
      - alert: WamphaMqttMessagesDropped
        expr: rate(wampha_mqtt_messages_dropped_total{job="wampha"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages per second for MQTT clients"
          action: The audit log (mqtt_undelivered) names the clients and the cause. Usually a client is offline or slow, and its queue is full.
      - alert: WamphaQueueFilling
        expr: wampha_store_bytes{job="wampha", store="longest queue"} / wampha_store_limit_bytes{job="wampha"} > 0.5 or wampha_store_bytes{job="wampha", store="queues"} / wampha_store_limit_bytes{job="wampha"} > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Durable MQTT sessions in realm {{ $labels.realm }} fill {{ $value | humanizePercentage }} of a limit"
          action: A full queue drops its oldest messages. wampha status names the client and the limit. Reconnect that client, delete its session, or raise the limit.
      - alert: WamphaQueuedMessagesDropped
        expr: increase(wampha_inbox_events_dropped_total{job="wampha"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has dropped {{ $value | humanize }} messages of durable MQTT sessions"
          action: The audit record inbox_events_dropped names the clients and the limit. Reconnect those clients, delete their sessions, or raise the limit.
      - alert: WamphaSlowClients
        expr: sum by (job, instance) (increase(wampha_slow_sessions_cut_total{job="wampha"}[10m])) > 10 or wampha_slow_clients{job="wampha"} > 100
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} slow clients, or has disconnected that many"
          action: Find the clients in the log, then publish less to them or make them read faster. limits.client_queue_bytes_max limits each client's queue.
      - alert: WamphaReactorLag
        expr: rate(wampha_turns_long_total{job="wampha"}[5m]) > 0.2 or rate(wampha_standstills_total{job="wampha"}[5m]) > 0.2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the event loop of {{ $labels.instance }} is often blocked, or gets no CPU time, for more than 100 ms"
          action: Add observers and run wampha rebalance, give the node a whole CPU without a limit, or find the client that sends very large messages or requests long lists.
      - alert: WamphaLinkGaps
        expr: increase(wampha_link_gaps_total{job="wampha"}[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "events or calls were lost between {{ $labels.instance }} and another node"
          action: A link delivered nothing for too long, or a frame was too large. The sender's log has the cause. Check the network between the nodes, its MTU, and their load.
      - alert: WamphaLinkDown
        expr: wampha_link_up{job="wampha"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no working link to {{ $labels.peer }}"
          action: Run wampha status for the cause. If the peer is running, the link is refused, unreachable, flapping or stalled. Otherwise the cluster will soon remove the peer.
      - alert: WamphaLinkDetour
        expr: max_over_time(wampha_problems{job="wampha", kind="link_detour"}[1m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches another node only through a third one"
          action: No message is lost, but the node in between must keep running. Run wampha status to see which link fails and why. Then repair the network or the firewall.
      - alert: WamphaLinkFlapping
        expr: increase(wampha_link_resumes_total{job="wampha"}[10m]) / clamp_min(wampha_nodes{job="wampha"} - 1, 1) > 5
        labels: {severity: warning}
        annotations:
          summary: "links of {{ $labels.instance }} keep breaking and reconnecting"
          action: No message was lost in these breaks, but a longer one causes a gap. The log names the peers. Check the network, firewalls with short timeouts, and the nodes' load.
      - alert: WamphaLinksRefused
        expr: rate(wampha_links_refused_total{job="wampha"}[5m]) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses links from other nodes, or its own links are refused"
          action: See the log for the reason. Common causes are wrong certificates, different voter lists or secrets, and another program connecting to port 8071.
      - alert: WamphaCertificateExpires
        expr: wampha_certificate_expiry_timestamp_seconds{job="wampha"} - time() < 14 * 86400 and ignoring (use, kind) wampha_problems{job="wampha", kind="certificate_expires"} > 0
        labels: {severity: warning}
        annotations:
          summary: "a certificate of {{ $labels.instance }} for {{ $labels.use }} expires in {{ $value | humanizeDuration }}"
          action: Put a new certificate into its file or secret. Nodes that watch their files load it automatically; others need SIGHUP.
      - alert: WamphaConfigDiffers
        expr: max by (job) (wampha_config_differing_nodes{job="wampha"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: nodes of the cluster run different configurations
          action: Clients get different behaviour depending on their node. The log and wampha status show which nodes and settings differ.
      - alert: WamphaConfigRefused
        expr: max without (kind) (wampha_problems{job="wampha", kind="config_refused"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its changed configuration and keeps the previous one"
          action: Fix the error that its log shows, with line and column. The node could not restart with this configuration.
      - alert: WamphaFilesShort
        expr: process_open_fds{job="wampha"} / process_max_fds{job="wampha"} > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open-file limit"
          action: Each client needs one file descriptor. Add observers and run wampha rebalance, or raise the open-file limit before the node refuses connections.
      - alert: WamphaClientsRefused
        expr: >-
          increase(wampha_connections_refused_full_total{job="wampha"}[10m]) > 0
          or increase(wampha_connections_refused_max_total{job="wampha"}[10m]) > 0
          or max without (kind) (wampha_problems{job="wampha", kind="full"}) * 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is full, and has refused {{ $value | humanize }} clients in 10 minutes"
          action: Add observers, or raise the limit that the log names, which is the open-file limit or limits.connections_max.
      - alert: WamphaLogLost
        expr: wampha_log_lines_lost{job="wampha"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write its log, and has lost {{ $value | humanize }} lines"
          action: Free space on the log's disk, or find the log reader that hangs. The node keeps serving, and resumes logging automatically.
      - alert: WamphaAuthFailures
        expr: sum by (job, instance, method) (rate(wampha_auth_failures_total{job="wampha"}[5m])) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} failed logins per second with {{ $labels.method }}"
          action: The audit log (wampha.audit) shows the authids and addresses. Look for a client with an old secret, or a password-guessing attack.
      - alert: WamphaCallsFailing
        expr: >-
          sum by (job) (rate(wampha_call_outcomes_total{job="wampha", outcome!~"success|canceled"}[5m]))
          / sum by (job) (rate(wampha_call_outcomes_total{job="wampha"}[5m])) > 0.05
          and sum by (job) (increase(wampha_call_outcomes_total{job="wampha", outcome!~"success|canceled"}[5m])) > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of all calls fail"
          action: Open the dashboard's Failures view, which names the procedures and errors. The outcome no_such_procedure usually means that a backend is down.
      - alert: WamphaCalleeAvoided
        expr: wampha_problems{job="wampha", kind=~"callee_unresponsive|callee_crashing"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a faulty callee ({{ $labels.kind }})"
          action: Run wampha status, or open the dashboard. Both name the callee. Read that backend's log, and restart it if it hangs.
      - alert: WamphaAuthenticatorOverloaded
        expr: wampha_problems{job="wampha", kind="authenticator_overloaded"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses logins or messages that cannot be checked in time"
          action: Run wampha status, or open the dashboard. Both name the procedure or the password check. Make it faster, or run more instances.
      - alert: WamphaAuthorizerFailing
        expr: min by (job) (wampha_disruption_age_seconds{job="wampha", kind="authorizer_failing"}) < 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An authorizer of {{ $labels.job }} keeps failing, so requests are refused"
          action: Run wampha status -c FILE, or log in to the dashboard. Both name the procedure and its error. Read the authorizer's log.
      - alert: WamphaAuthenticatorFailing
        expr: min by (job) (wampha_disruption_age_seconds{job="wampha", kind="authenticator_failing"}) < 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An authenticator of {{ $labels.job }} keeps failing, so logins are refused"
          action: Run wampha status -c FILE, or log in to the dashboard. Both name the procedure and its error. Read the authenticator's log.
      - alert: WamphaBackendsDisconnecting
        expr: min by (job) (wampha_disruption_age_seconds{job="wampha", kind="backends_disconnecting"}) < 120
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Backends of {{ $labels.job }} keep losing their connections"
          action: Run wampha status -c FILE, or log in to the dashboard. Both name the backend and its last call. Read the backend's log.
      - alert: WamphaJobQueueStalled
        expr: wampha_problems{job="wampha", kind="job_queue_stalled"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a job queue with due jobs that finishes none"
          action: Run wampha jobs, or open the dashboard's Jobs view. Both name the queue and show its jobs' last errors.
      - alert: WamphaUplinkDown
        expr: max by (job, realm, uplink) (wampha_uplink_up{job="wampha"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "the uplink {{ $labels.uplink }} of realm {{ $labels.realm }} is down or refused"
          action: Run wampha status, or open the dashboard. Both give the cause. Stored events wait until they fill their history.
      - alert: WamphaUplinkBehind
        expr: wampha_uplink_backlog_age_seconds{job="wampha"} > 60 and wampha_uplink_up{job="wampha"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "events have waited {{ $value | humanizeDuration }} for the uplink {{ $labels.uplink }} of realm {{ $labels.realm }}"
          action: After an outage, check that the backlog shrinks. Otherwise publish less, or raise the line's bandwidth or the rate limit of the site's role.
      - alert: WamphaUplinkBacklog
        expr: wampha_problems{job="wampha", kind="uplink_backlog"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "events that wait for an uplink fill half of a history of {{ $labels.instance }}"
          action: Run wampha status, or open the dashboard. Repair the line, or raise the history's bytes_max, before it is full.
      - alert: WamphaUplinkGap
        expr: wampha_problems{job="wampha", kind="uplink_gap"} > 0
        labels: {severity: warning}
        annotations:
          summary: "an uplink of {{ $labels.instance }} has lost events within the last hour"
          action: Run wampha status, or open the dashboard. Both name the uplink, the pattern and the cause.
      - alert: WamphaSiteAbsent
        expr: min by (job, realm, site) (wampha_site_absent_seconds{job="wampha"}) > 180
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "a site of realm {{ $labels.realm }} has been absent for {{ $value | humanizeDuration }}{{ with $labels.site }}: {{ . }}{{ end }}"
          action: Run wampha sites, or open the dashboard's Sites view. Check the site's machine and its line. If it is gone for good, delete its topics.
      - alert: WamphaProblem
        expr: wampha_problems{job="wampha", kind!~"not_ready|last_copy_awaited|config_refused|full|certificate_expires|replication_lag|leader_late|log_lines_lost|link_down|link_detour|link_faulty|slow_clients|callers_slowed|store_exceeds_memory|job_queue_stalled|history_crowded|job_queue_differs|queue_filling|mqtt_settings_differ|expiry_blocked|setting_waits|link_behind|event_too_large|event_too_large_for_link|single_machine|authenticator_overloaded|callee_unresponsive|callee_crashing|uplink_backlog|uplink_down|uplink_refused|uplink_gap"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a problem of kind {{ $labels.kind }}"
          action: Run wampha status, or open the dashboard. Both give the cause and the remedy.
