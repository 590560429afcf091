# Alert rules for Prometheus. What each means and what to do: docs/operations.md. `promtool check rules` reads them, and
# deploy/alerts_test.yml says when each fires. Thresholds are a beginning: yours follow from what a late event costs.
groups:
  - name: outbox-relay
    rules:
      - alert: OutboxEventsWaitTooLong
        expr: outbox_oldest_pending_age_seconds > 60
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}The oldest event has waited for {{ $value | humanizeDuration }} on {{ $labels.instance }}"
      - alert: OutboxEventsKeepFailing
        expr: outbox_events{status="FAILED"} > 0
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $value }} events on {{ $labels.instance }} have failed and wait for a retry; there have been some for ten minutes"
      - alert: OutboxBacklogGrows # and some events are late: scheduled, paused and bulk events are no backlog
        expr: >-
          outbox_events{status="PENDING"} > 10000 and deriv(outbox_events{status="PENDING"}[10m]) > 0
          and on(instance, outbox) outbox_oldest_pending_age_seconds > 10
        for: 10m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $value | humanize }} events wait on {{ $labels.instance }}, and more are added than published"
      - alert: OutboxBulkStalled # a relay that stands by claims nothing
        expr: >-
          outbox_oldest_bulk_age_seconds > 600
          unless on(instance, outbox) (increase(outbox_events_claimed_total{reason="bulk"}[10m]) > 0 or outbox_owner == 0)
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}Bulk events wait, but {{ $labels.instance }} has claimed none for ten minutes"
      - alert: OutboxPausedTooLong
        expr: outbox_oldest_pause_age_seconds > 3600
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}Events have been paused for {{ $value | humanizeDuration }}, says {{ $labels.instance }}: was the pause forgotten?"
      - alert: OutboxEventsDead
        expr: outbox_events{status="DEAD"} > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $value }} events are DEAD on {{ $labels.instance }}: they wait for a person"
      - alert: OutboxKeysHeld
        expr: outbox_held_keys > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $value }} ordering keys on {{ $labels.instance }} wait for a DEAD event: their events are not sent until a person acts"
      - alert: OutboxBrokerBlocked
        expr: outbox_broker_blocked == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}RabbitMQ has blocked publishers for two minutes (memory or disk alarm), says {{ $labels.instance }}"
      - alert: OutboxBrokerAway
        expr: outbox_broker_connected == 0
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $labels.instance }} has had no connection to RabbitMQ for two minutes"
      - alert: OutboxDatabaseAway
        expr: outbox_broker_connected unless on(instance, outbox) outbox_oldest_pending_age_seconds
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $labels.instance }} could not read the outbox for two minutes"
      - alert: OutboxNotReady # for a cause that the three alerts above do not report
        expr: >-
          outbox_ready == 0 unless on(instance, outbox) (outbox_broker_blocked == 1 or outbox_broker_connected == 0
          or (outbox_broker_connected unless on(instance, outbox) outbox_oldest_pending_age_seconds))
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $labels.instance }} could not relay its events for two minutes"
      - alert: OutboxWithoutOwner # although a relay is ready; the alerts above report relays that are not
        expr: max by (job, outbox) (outbox_owner) == 0 and max by (job, outbox) (outbox_ready) == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}No relay of {{ $labels.job }} has owned the outbox for two minutes"
      - alert: OutboxListenerAway
        expr: outbox_listener_connected == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}{{ $labels.instance }} has heard no notification for five minutes: events wait for the scan"
      - alert: OutboxNotificationsMissed
        expr: increase(outbox_missed_notifications_total[1h]) > 0
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}The scan found {{ $value | humanize }} events in an hour without a notification, on {{ $labels.instance }}"
      - alert: OutboxOldTransaction
        expr: outbox_oldest_transaction_age_seconds > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}A transaction has been open for {{ $value | humanizeDuration }}: vacuum can't clean up the outbox behind it"
      - alert: OutboxConsumerFailing # a few failing events are reported only when they are given up
        expr: max by (job, outbox, consumer) (outbox_consumer_events{state="failing"}) >= 10
        for: 3m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}Consumer {{ $labels.consumer }} is failing to handle {{ $value }} events"
      - alert: OutboxConsumerWaiting # with last_over_time, so that one failed query does not restart the 15 minutes
        expr: max by (job, outbox, consumer) (last_over_time(outbox_consumer_events{state="waiting"}[3m])) > 0
        for: 15m
        labels: {severity: page}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}Consumer {{ $labels.consumer }} has waited for another service for 15 minutes"
      - alert: OutboxConsumerGaveUp
        expr: max by (job, outbox, consumer) (outbox_consumer_events{state="given_up"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "{{ with $labels.outbox }}{{ . }}: {{ end }}Consumer {{ $labels.consumer }} has given up {{ $value }} events in the last day"
      - alert: OutboxRelayAbsent
        expr: absent(outbox_ready)
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "No relay has been scraped for five minutes"
