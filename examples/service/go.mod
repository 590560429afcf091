module example.com/service

go 1.23.0

require (
	github.com/jackc/pgx/v5 v5.7.5
	github.com/outbox-relay/outbox-relay/inbox v0.1.0
	github.com/outbox-relay/outbox-relay/outbox v0.1.0
	github.com/rabbitmq/amqp091-go v1.10.0
)

require (
	github.com/google/uuid v1.6.0 // indirect
	github.com/jackc/pgpassfile v1.0.0 // indirect
	github.com/jackc/pgservicefile v0.0.0-20240606120523-5a60cdf6a761 // indirect
	github.com/jackc/puddle/v2 v2.2.2 // indirect
	go.opentelemetry.io/otel v1.10.0 // indirect
	go.opentelemetry.io/otel/trace v1.10.0 // indirect
	golang.org/x/crypto v0.37.0 // indirect
	golang.org/x/sync v0.13.0 // indirect
	golang.org/x/text v0.24.0 // indirect
)

replace github.com/outbox-relay/outbox-relay/inbox => ../../inbox

replace github.com/outbox-relay/outbox-relay/outbox => ../../outbox
