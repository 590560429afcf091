apiVersion: v2
name: outbox-relay
description: Publishes the events of a PostgreSQL outbox table to RabbitMQ
type: application
# Both are the same. appVersion is also the tag of the image, and the version of the program and its packages (scripts/version).
version: 0.1.0-dev
appVersion: 0.1.0-dev
kubeVersion: ">=1.27.0-0"
home: https://github.com/outbox-relay/outbox-relay
sources: [https://github.com/outbox-relay/outbox-relay]
keywords: [outbox, postgresql, rabbitmq]
