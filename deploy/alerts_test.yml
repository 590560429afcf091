# promtool test rules deploy/alerts_test.yml
rule_files: [chart/alerts.yml]
evaluation_interval: 1m
tests:
  - name: all is well, for an hour
    interval: 1m
    input_series:
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '0.01x60'}
      - {series: 'outbox_events{instance="r", status="PENDING"}', values: '0+1000x60'} # scheduled for later
      - {series: 'outbox_events{instance="r", status="FAILED"}', values: '0 0 3 2 0 0 1 0x60'} # one retry was enough
      - {series: 'outbox_events{instance="r", status="DEAD"}', values: '0x60'}
      - {series: 'outbox_held_keys{instance="r"}', values: '0x60'}
      - {series: 'outbox_broker_blocked{instance="r"}', values: '0x60'}
      - {series: 'outbox_broker_connected{instance="r"}', values: '1x60'}
      - {series: 'outbox_listener_connected{instance="r"}', values: '1x60'}
      - {series: 'outbox_missed_notifications_total{instance="r"}', values: '7x60'}
      - {series: 'outbox_oldest_transaction_age_seconds{instance="r"}', values: '30x60'}
      - {series: 'outbox_ready{instance="r"}', values: '0 1x60'}
    alert_rule_test:
      - {eval_time: 1h, alertname: OutboxEventsWaitTooLong}
      - {eval_time: 1h, alertname: OutboxBacklogGrows}
      - {eval_time: 1h, alertname: OutboxEventsKeepFailing}
      - {eval_time: 1h, alertname: OutboxEventsDead}
      - {eval_time: 1h, alertname: OutboxKeysHeld}
      - {eval_time: 1h, alertname: OutboxBrokerBlocked}
      - {eval_time: 1h, alertname: OutboxBrokerAway}
      - {eval_time: 1h, alertname: OutboxDatabaseAway}
      - {eval_time: 1h, alertname: OutboxListenerAway}
      - {eval_time: 1h, alertname: OutboxNotificationsMissed}
      - {eval_time: 1h, alertname: OutboxOldTransaction}
      - {eval_time: 1h, alertname: OutboxRelayAbsent}
      - {eval_time: 1h, alertname: OutboxNotReady}

  - name: RabbitMQ blocks, and a backlog grows
    interval: 1m
    input_series:
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '0+60x30'}
      - {series: 'outbox_events{instance="r", status="PENDING"}', values: '0+2000x30'}
      - {series: 'outbox_broker_blocked{instance="r"}', values: '0 1x30'}
      - {series: 'outbox_broker_connected{instance="r"}', values: '1x30'}
    alert_rule_test:
      - {eval_time: 2m, alertname: OutboxBrokerBlocked}
      - eval_time: 3m
        alertname: OutboxBrokerBlocked
        exp_alerts:
          - exp_labels: {severity: page, instance: r}
            exp_annotations: {summary: "RabbitMQ has blocked publishers for two minutes (memory or disk alarm), says r"}
      - {eval_time: 2m, alertname: OutboxEventsWaitTooLong}
      - eval_time: 3m
        alertname: OutboxEventsWaitTooLong
        exp_alerts:
          - exp_labels: {severity: page, instance: r}
            exp_annotations: {summary: "The oldest event has waited for 3m 0s on r"}
      - {eval_time: 15m, alertname: OutboxBacklogGrows}
      - eval_time: 16m
        alertname: OutboxBacklogGrows
        exp_alerts:
          - exp_labels: {severity: page, instance: r, status: PENDING}
            exp_annotations: {summary: "32k events wait on r, and more are added than published"}
      - {eval_time: 20m, alertname: OutboxDatabaseAway}

  - name: a backlog that shrinks
    interval: 1m
    input_series:
      - {series: 'outbox_events{instance="r", status="PENDING"}', values: '100000-1000x60'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '600x60'}
    alert_rule_test:
      - {eval_time: 30m, alertname: OutboxBacklogGrows}

  - name: a queue's binding was dropped, so nothing waits and nothing is published
    interval: 1m
    input_series:
      - {series: 'outbox_events{instance="r", status="FAILED"}', values: '0 100+100x30'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 10m, alertname: OutboxEventsKeepFailing}
      - eval_time: 11m
        alertname: OutboxEventsKeepFailing
        exp_alerts:
          - exp_labels: {severity: page, instance: r, status: FAILED}
            exp_annotations: {summary: "1100 events on r have failed and wait for a retry; there have been some for ten minutes"}

  - name: the servers are away
    interval: 1m
    input_series:
      - {series: 'outbox_broker_connected{instance="r"}', values: '1 0x20'}
      - {series: 'outbox_listener_connected{instance="r"}', values: '1 0x20'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '0 0 stale'}
    alert_rule_test:
      - eval_time: 3m
        alertname: OutboxBrokerAway
        exp_alerts:
          - exp_labels: {severity: page, instance: r}
            exp_annotations: {summary: "r has had no connection to RabbitMQ for two minutes"}
      - {eval_time: 3m, alertname: OutboxDatabaseAway}
      - eval_time: 4m
        alertname: OutboxDatabaseAway
        exp_alerts:
          - exp_labels: {severity: page, instance: r}
            exp_annotations: {summary: "r could not read the outbox for two minutes"}
      - {eval_time: 5m, alertname: OutboxListenerAway}
      - eval_time: 6m
        alertname: OutboxListenerAway
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r}
            exp_annotations: {summary: "r has heard no notification for five minutes: events wait for the scan"}

  - name: what waits for a person
    interval: 1m
    input_series:
      - {series: 'outbox_events{instance="r", status="DEAD"}', values: '0 3x30'}
      - {series: 'outbox_held_keys{instance="r"}', values: '0 2x30'}
      - {series: 'outbox_missed_notifications_total{instance="r"}', values: '0 0 5x30'}
      - {series: 'outbox_oldest_transaction_age_seconds{instance="r"}', values: '3600+60x30'}
    alert_rule_test:
      - eval_time: 2m
        alertname: OutboxEventsDead
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r, status: DEAD}
            exp_annotations: {summary: "3 events are DEAD on r: they wait for a person"}
      - {eval_time: 1m, alertname: OutboxKeysHeld}
      - eval_time: 2m
        alertname: OutboxKeysHeld
        exp_alerts:
          - exp_labels: {severity: page, instance: r}
            exp_annotations: {summary: "2 ordering keys on r wait for a DEAD event: their events are not sent until a person acts"}
      - {eval_time: 1m, alertname: OutboxNotificationsMissed}
      - eval_time: 10m
        alertname: OutboxOldTransaction
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r}
            exp_annotations: {summary: "A transaction has been open for 1h 10m 0s: vacuum can't clean up the outbox behind it"}
      - eval_time: 10m
        alertname: OutboxRelayAbsent
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations: {summary: "No relay has been scraped for five minutes"}

  - name: a pause is forgotten, and bulk drains for half an hour
    interval: 1m
    input_series:
      - {series: 'outbox_oldest_pending_age_seconds{instance="r"}', values: '0x70'}
      - {series: 'outbox_events{instance="r", status="PENDING"}', values: '0+2000x70'}
      - {series: 'outbox_oldest_pause_age_seconds{instance="r"}', values: '0+60x70'}
      - {series: 'outbox_oldest_bulk_age_seconds{instance="r"}', values: '0+60x70'}
      - {series: 'outbox_events_claimed_total{instance="r", reason="bulk"}', values: '0+1000x30 30000x40'}
    alert_rule_test:
      - {eval_time: 30m, alertname: OutboxBacklogGrows}
      - {eval_time: 30m, alertname: OutboxBulkStalled}
      - {eval_time: 30m, alertname: OutboxPausedTooLong}
      - eval_time: 45m
        alertname: OutboxBulkStalled
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r}
            exp_annotations: {summary: "Bulk events wait, but r has claimed none for ten minutes"}
      - eval_time: 70m
        alertname: OutboxPausedTooLong
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r}
            exp_annotations: {summary: "Events have been paused for 1h 10m 0s, says r: was the pause forgotten?"}

  - name: one outbox neither hides nor causes the alerts of another
    interval: 1m
    input_series:
      - {series: 'outbox_ready{instance="r", outbox="good"}', values: '1x30'}
      - {series: 'outbox_broker_connected{instance="r", outbox="good"}', values: '1x30'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r", outbox="good"}', values: '0x30'}
      - {series: 'outbox_events{instance="r", outbox="good", status="PENDING"}', values: '20000+1000x30'}
      - {series: 'outbox_events_claimed_total{instance="r", outbox="good", reason="bulk"}', values: '0+1000x30'}
      - {series: 'outbox_ready{instance="r", outbox="no_broker"}', values: '0x30'}
      - {series: 'outbox_broker_connected{instance="r", outbox="no_broker"}', values: '0x30'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r", outbox="no_broker"}', values: '700x30'}
      - {series: 'outbox_oldest_bulk_age_seconds{instance="r", outbox="no_broker"}', values: '700x30'}
      - {series: 'outbox_ready{instance="r", outbox="no_database"}', values: '0x30'}
      - {series: 'outbox_broker_connected{instance="r", outbox="no_database"}', values: '1x30'}
      - {series: 'outbox_ready{instance="r", outbox="not_migrated"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 20m, alertname: OutboxBacklogGrows}
      - eval_time: 20m
        alertname: OutboxBulkStalled
        exp_alerts:
          - exp_labels: {severity: ticket, instance: r, outbox: no_broker}
            exp_annotations: {summary: "no_broker: Bulk events wait, but r has claimed none for ten minutes"}
      - eval_time: 20m
        alertname: OutboxDatabaseAway
        exp_alerts:
          - exp_labels: {severity: page, instance: r, outbox: no_database}
            exp_annotations: {summary: "no_database: r could not read the outbox for two minutes"}
      - eval_time: 20m
        alertname: OutboxNotReady
        exp_alerts:
          - exp_labels: {severity: page, instance: r, outbox: not_migrated}
            exp_annotations: {summary: "not_migrated: r could not relay its events for two minutes"}

  - name: of many outboxes, one lacks its database and another its RabbitMQ
    interval: 1m
    input_series:
      - {series: 'outbox_broker_connected{instance="r", outbox="no_database"}', values: '1x10'}
      - {series: 'outbox_broker_connected{instance="r", outbox="no_broker"}', values: '0x10'}
      - {series: 'outbox_oldest_pending_age_seconds{instance="r", outbox="no_broker"}', values: '0x10'}
    alert_rule_test:
      - eval_time: 5m
        alertname: OutboxBrokerAway
        exp_alerts:
          - exp_labels: {severity: page, instance: r, outbox: no_broker}
            exp_annotations: {summary: "no_broker: r has had no connection to RabbitMQ for two minutes"}
      - eval_time: 5m
        alertname: OutboxDatabaseAway
        exp_alerts:
          - exp_labels: {severity: page, instance: r, outbox: no_database}
            exp_annotations: {summary: "no_database: r could not read the outbox for two minutes"}

  - name: one relay owns each outbox, and the other stands by
    interval: 1m
    input_series:
      - {series: 'outbox_owner{job="j", instance="r", outbox="taken_over"}', values: '1 1 0x20'}
      - {series: 'outbox_owner{job="j", instance="s", outbox="taken_over"}', values: '0 0 0 1x20'}
      - {series: 'outbox_ready{job="j", instance="s", outbox="taken_over"}', values: '1x20'}
      - {series: 'outbox_oldest_bulk_age_seconds{job="j", instance="r", outbox="taken_over"}', values: '900x20'}
      - {series: 'outbox_oldest_bulk_age_seconds{job="j", instance="s", outbox="taken_over"}', values: '900x20'}
      - {series: 'outbox_events_claimed_total{job="j", instance="s", outbox="taken_over", reason="bulk"}', values: '0+100x20'}
      - {series: 'outbox_owner{job="j", instance="r", outbox="no_owner"}', values: '0x20'}
      - {series: 'outbox_owner{job="j", instance="s", outbox="no_owner"}', values: '1 0x20'}
      - {series: 'outbox_ready{job="j", instance="s", outbox="no_owner"}', values: '1x20'}
      - {series: 'outbox_owner{job="j", instance="s", outbox="not_ready"}', values: '0x20'}
      - {series: 'outbox_ready{job="j", instance="s", outbox="not_ready"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 2m, alertname: OutboxWithoutOwner}
      - eval_time: 15m
        alertname: OutboxWithoutOwner
        exp_alerts:
          - exp_labels: {severity: page, job: j, outbox: no_owner}
            exp_annotations: {summary: "no_owner: No relay of j has owned the outbox for two minutes"}
      - {eval_time: 15m, alertname: OutboxBulkStalled}

  - name: consumers fail, and two relays report it
    interval: 1m
    input_series:
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="billing", state="failing"}', values: '500x20'}
      - {series: 'outbox_consumer_events{job="j", instance="s", consumer="billing", state="failing"}', values: '490x20'}
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="billing", state="given_up"}', values: '0x7 3x12'}
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="mail", state="waiting"}', values: '1x20'}
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="busy", state="failing"}', values: '2x20'}
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="busy", state="waiting"}', values: '9x5 0 9x13'}
      - {series: 'outbox_consumer_events{job="j", instance="r", consumer="busy", state="given_up"}', values: '0x20'}
    alert_rule_test:
      - {eval_time: 2m, alertname: OutboxConsumerFailing}
      - eval_time: 18m
        alertname: OutboxConsumerFailing
        exp_alerts:
          - exp_labels: {severity: page, job: j, consumer: billing}
            exp_annotations: {summary: "Consumer billing is failing to handle 500 events"}
      - eval_time: 18m
        alertname: OutboxConsumerWaiting
        exp_alerts:
          - exp_labels: {severity: page, job: j, consumer: mail}
            exp_annotations: {summary: "Consumer mail has waited for another service for 15 minutes"}
      - eval_time: 18m
        alertname: OutboxConsumerGaveUp
        exp_alerts:
          - exp_labels: {severity: ticket, job: j, consumer: billing}
            exp_annotations: {summary: "Consumer billing has given up 3 events in the last day"}
