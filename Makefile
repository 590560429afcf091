# The commands for development. Each works in a clean checkout. `make help` lists them.

VERSION  := $(shell scripts/version)
COMMIT   := $(shell test -e .git && git describe --always --exclude='*' --abbrev=40 --dirty 2>/dev/null)
COMMAND  := github.com/outbox-relay/outbox-relay/internal/operations/command
LDFLAGS  := -X $(COMMAND).version=$(VERSION) -X $(COMMAND).commit=$(COMMIT)
TOOL     := go tool -modfile=tools/go.mod

# Tests in TypeScript need a Node.js that runs it without a compiler. Debian's is too old, so conda-forge's is put into PATH then.
FIND_NODE := node -e 'process.exit(process.features.typescript ? 0 : 1)' 2>/dev/null || PATH=$$(scripts/conda nodejs=24):$$PATH || exit

.DEFAULT_GOAL := help
.PHONY: help build demo demo-keep demo-crash demo-setup servers payments test test-slow test-frameworks test-consumer test-setup test-on test-upgrade chaos bench bench-compare model lint fmt reference vuln check release test-release

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build ./outbox-relay
	go build -trimpath -ldflags '$(LDFLAGS)' -o outbox-relay .

demo: demo-setup ## watch events go through, also when notifications are lost, on throwaway servers
	scripts/servers -- bin/demo

demo-keep: demo-setup ## the same, and keep the servers for playing until Ctrl-C
	scripts/servers -- bin/demo -keep

demo-crash: demo-setup ## kill processes, and compare what is left with an outbox and without one
	scripts/servers --always -- bin/demo -crash

# With -trimpath, as in build, the packages that both programs use are compiled once.
demo-setup: build
	go -C lab build -trimpath -o ../bin/demo ./demo

servers: ## start an empty throwaway PostgreSQL and RabbitMQ, print their URLs, and keep them until Ctrl-C
	go build -o bin/with-servers ./internal/stack/with-servers
	@unset DATABASE_URL AMQP_URL; scripts/servers -- bin/with-servers \
		sh -c 'echo "export DATABASE_URL=\"$$DATABASE_URL\" AMQP_URL=\"$$AMQP_URL\""; exec tail -f /dev/null'

payments: ## the example: kill each process on a payment's way at each point, and count what the merchant was credited
	go build -o bin/with-servers ./internal/stack/with-servers
	go build -tags failpoints -o bin/outbox-relay-failpoints .
	go build -tags failpoints -o bin/payments ./examples/payments
	scripts/servers -- bin/with-servers bin/payments walk -relay bin/outbox-relay-failpoints

test: test-setup ## the quick tests, on throwaway servers or those of DATABASE_URL and AMQP_URL; PACKAGES=./listener/ for some
	scripts/servers --always gcc libc6-dev -- bin/with-servers scripts/test quick $(PACKAGES)

test-slow: test-setup ## the tests that take long or need more programs; PACKAGES=./publisher/ for some
	$(FIND_NODE); \
	scripts/servers --always chromium etcd-server gcc libc6-dev libfaketime patroni pgbouncer postgresql prometheus \
		python3-etcd python3-pika python3-psycopg python3-psycopg2 -- bin/with-servers scripts/test slow $(PACKAGES)

test-frameworks: test-setup ## the recipes for other people's ORMs and frameworks; not a part of check
	$(FIND_NODE); \
	scripts/servers --always python3-alembic python3-celery python3-django python3-psycopg python3-psycopg2 python3-sqlalchemy \
		-- bin/with-servers scripts/test frameworks $(PACKAGES)

# The command runs in the folder in which make was called, which `make -C` leaves in PWD. The user's own servers are never used.
test-consumer: ## test a consumer in any language, on throwaway servers; CONSUMER='node charge.ts' is its command; CHECK=pgbouncer for one check
	@[ -n "$$CONSUMER" ] || { echo "usage: make test-consumer CONSUMER='command'; see integration_test/consumer/README.md" >&2; exit 2; }
	go build -o bin/with-servers ./internal/stack/with-servers
	@DATABASE_URL= AMQP_URL= OUTBOX_TEST_CONSUMER="$$CONSUMER" OUTBOX_TEST_CONSUMER_DIR="$(or $(PWD),$(CURDIR))" \
		PATH="$$PATH:/usr/sbin" scripts/servers pgbouncer python3-pika -- \
		bin/with-servers go test -count=1 -timeout 30m -v -run "^TestConsumers$$/$$CHECK" ./integration_test/consumer/

test-setup:
	@[ -z "$$AMQP_URL" ] || [ -n "$$OUTBOX_TEST_RABBITMQCTL" ] || { echo "AMQP_URL is set: the tests make virtual hosts" \
		"on that broker, so let OUTBOX_TEST_RABBITMQCTL name a program that works like its rabbitmqctl" >&2; exit 2; }
	go build -o bin/with-servers ./internal/stack/with-servers

test-on: ## the quick and the slow tests with other versions of the servers: POSTGRES=18 RABBITMQ=4.2; SUITES=test for the quick ones
	scripts/test-on $(or $(SUITES),test test-slow)

test-upgrade: build ## upgrade from another revision under load, and go back; REV=v1.0.0 names it
	@[ -n "$(REV)" ] || { echo "usage: make test-upgrade REV=revision" >&2; exit 2; }
	scripts/build-revision $(REV) "$(CURDIR)/bin/outbox-relay-old"
	go -C lab build -trimpath -o ../bin/upgrade ./upgrade
	scripts/servers --always -- bin/upgrade bin/outbox-relay-old ./outbox-relay

chaos: ## hurt relays and servers at random, ten minutes long, then reconcile; CHAOS="-duration 1h" sets its flags
	go -C lab build -o ../bin/chaos ./chaos
	scripts/servers -- bin/chaos $(CHAOS)

bench: build ## measure latency, drain and more against floors of the same run; BENCH="-run calm" sets its flags
	scripts/servers -- go -C lab run ./bench -relay ../outbox-relay $(BENCH)

bench-compare: build ## measure this revision beside another, in the same run; REV=v1.0.0 names it
	scripts/servers -- scripts/bench-compare $(REV) $(BENCH)

model: ## check the models of the wake-up and of the order with spin, both ways
	scripts/model listener/notifier.pml
	scripts/model dispatcher/ordering.pml

lint: ## golangci-lint, and whether the code is formatted
	$(TOOL) golangci-lint run ./...
	cd outbox && go tool -modfile=../tools/go.mod golangci-lint run ./...
	cd inbox && go tool -modfile=../tools/go.mod golangci-lint run ./...
	cd lab && go tool -modfile=../tools/go.mod golangci-lint run ./...
	cd integration_test/frameworks && go tool -modfile=../../tools/go.mod golangci-lint run ./...
	cd examples/service && go tool -modfile=../../tools/go.mod golangci-lint run ./...
	cd tools/release && go tool -modfile=../../tools/go.mod golangci-lint run ./...

fmt: ## format the code
	$(TOOL) gofumpt -l -w .

reference: ## write docs/reference-*.md again, after a change of the settings or the SQL functions
	go run -trimpath ./deploy/package/reference --pages

vuln: ## look for known vulnerabilities
	scripts/vuln

check: lint vuln model test test-slow ## everything a change must pass

release: ## build archives, packages and container images of this commit into dist/; PLATFORMS=linux/amd64 for one
	scripts/release $(PLATFORMS)

test-release: release ## check dist/: the same bytes again, the service in a fresh Debian, and the image; and `go get` of a released copy; as root
	scripts/test-go-get
	scripts/test-reproducible $(PLATFORMS)
	systemd-analyze security --no-pager --offline=true --threshold=20 deploy/package/outbox-relay.service
	go build -o bin/with-servers ./internal/stack/with-servers
	scripts/servers amqp-tools debian-archive-keyring debootstrap systemd-container -- bin/with-servers scripts/test-package
	scripts/servers amqp-tools -- bin/with-servers scripts/test-image
