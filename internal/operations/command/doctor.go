package command

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
)

// maxBrokerChecks is the number of brokers, vhosts or exchanges that are checked at a time.
const maxBrokerChecks = 16

// DoctorCommand checks PostgreSQL and RabbitMQ for problems that stop or delay events. It takes the same settings as the relay.
type DoctorCommand struct {
	Output
	OutboxFlags
	config.Relay `group:"Relay:"`
}

// Run prints the result of each check, or with --output json one document, {"findings": [...], "failures": N}. It returns an error if a
// check failed.
func (c *DoctorCommand) Run(ctx context.Context, env *Env) error {
	var brokerCheck sync.WaitGroup
	var ofBrokers []setup.Finding
	brokerCheck.Go(func() { ofBrokers = c.examineBrokers(ctx) })
	findings, err := c.examineOutboxes(ctx)
	if brokerCheck.Wait(); err != nil {
		return err
	}
	isInboxOnly := slices.ContainsFunc(findings, func(f setup.Finding) bool { return f.Check == doctor.InboxOnlyCheck })
	if c.IsMany || !isInboxOnly { // without a relay, there are no settings for RabbitMQ
		findings = append(findings, ofBrokers...)
	}
	failures := 0
	for _, f := range findings {
		if f.Level == setup.Failure {
			failures++
		}
	}
	switch {
	case c.isJSON():
		err = json.NewEncoder(env.Stdout).Encode(map[string]any{"findings": findings, "failures": failures})
	case c.IsMany:
		err = printFindings(env.Stdout, condense(findings))
	default:
		err = printFindings(env.Stdout, findings)
	}
	if err == nil && failures > 0 {
		return fmt.Errorf("%d of %d checks failed", failures, len(findings))
	}
	return err
}

// examineOutboxes returns the findings about PostgreSQL. Notifications are tested once for each database.
func (c *DoctorCommand) examineOutboxes(ctx context.Context) (findings []setup.Finding, err error) {
	listenConfigs := map[string]*pgx.ConnConfig{} // by the name of the entry; empty with --wake=none
	notifications := map[config.Source]*doctor.NotificationTest{}
	for _, e := range c.ChosenEntries {
		notifications[e.Database] = new(doctor.NotificationTest)
		if c.Wake == "notify" {
			source := cmp.Or(e.ListenSource(&c.Relay), e.Database)
			if listenConfigs[e.Name], err = singleConnConfig(source.PoolConfig()); err != nil {
				return nil, err
			}
		}
	}
	outboxes, err := c.findOutboxes(ctx)
	if err != nil {
		return nil, err
	}
	results := forEach(ctx, outboxes, func(ctx context.Context, conn *pgx.Conn, o *outbox) ([]setup.Finding, error) {
		opts := doctor.Options{ListenConfig: listenConfigs[o.entry.Name], Schema: o.schema, IsMatch: o.isMatch()}
		return doctor.Examine(ctx, conn, opts, notifications[o.entry.Database])
	})
	for i, o := range outboxes {
		if o.err != nil {
			results[i] = []setup.Finding{doctor.FromError(doctor.DatabaseCheck, o.err)}
		}
		findings = append(findings, doctor.ForOutbox(o.name, o.schema, results[i])...)
	}
	for _, e := range c.ChosenEntries {
		if !slices.ContainsFunc(outboxes, func(o *outbox) bool { return o.entry.Name == e.Name }) {
			findings = append(findings, setup.Finding{Outbox: e.OutboxName(e.Schema), Check: "schema", Level: setup.Warning, Text: noOutboxText})
		}
	}
	return findings, nil
}

// examineBrokers returns the findings about RabbitMQ for each entry. Each exchange is checked once.
func (c *DoctorCommand) examineBrokers(ctx context.Context) []setup.Finding {
	type destination struct {
		broker   config.Source
		exchange string
	}
	examine := map[destination]func() []setup.Finding{}
	findings := make([][]setup.Finding, len(c.ChosenEntries))
	var checks errgroup.Group
	checks.SetLimit(maxBrokerChecks)
	for i, e := range c.ChosenEntries {
		b := c.ConfigOf(&e)
		d := destination{e.AMQP, b.Exchange}
		if examine[d] == nil {
			examine[d] = sync.OnceValue(func() []setup.Finding {
				opts := b.PublisherOptions()
				opts.Instance, opts.Logger = "outbox-relay doctor "+connection.InstanceName(false), slog.New(slog.DiscardHandler)
				return doctor.ExamineBroker(ctx, opts)
			})
		}
		shared, name := examine[d], orEmpty(c.Outbox)
		if c.IsMany {
			name = e.OutboxName(e.Schema)
		}
		checks.Go(func() error {
			findings[i] = doctor.ForOutbox(name, e.Schema, slices.Clone(shared()))
			return nil
		})
	}
	_ = checks.Wait() // errors are findings
	return slices.Concat(findings...)
}
