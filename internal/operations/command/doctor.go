package command

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"text/tabwriter"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/internal/operations/doctor"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/publisher"
	"github.com/outbox-relay/outbox-relay/sql"
)

// DoctorCommand checks PostgreSQL and RabbitMQ for problems that stop or delay events. It takes the same settings as the relay.
type DoctorCommand struct {
	Output
	OutboxFlags
	config.Relay `group:"Relay:"`
}

// Run prints the result of each check, or with --output json one document, {"findings": [...], "failures": N}. It returns an error if a
// check failed.
func (c *DoctorCommand) Run(ctx context.Context, env *Env) error {
	examine, printText := c.examineOne, printFindings
	if c.IsMany {
		examine, printText = c.examineAll, printCondensedFindings
	}
	findings, err := examine(ctx)
	if err != nil {
		return err
	}
	count := map[setup.Level]int{}
	for _, f := range findings {
		count[f.Level]++
	}
	if c.isJSON() {
		err = json.NewEncoder(env.Stdout).Encode(struct {
			Findings []setup.Finding `json:"findings"`
			Failures int             `json:"failures"`
		}{findings, count[setup.Failure]})
	} else {
		err = printText(env.Stdout, findings)
	}
	if err == nil && count[setup.Failure] > 0 {
		return fmt.Errorf("%d of %d checks failed", count[setup.Failure], len(findings))
	}
	return err
}

// examineOne returns the findings of the only outbox, or of the chosen one.
func (c *DoctorCommand) examineOne(ctx context.Context) ([]setup.Finding, error) {
	o, err := c.options(&c.ChosenEntries[0], c.ChosenSchema)
	if err != nil {
		return nil, err
	}
	findings, err := doctor.Examine(ctx, o)
	return nameFindings(findings, orEmpty(c.Outbox)), err
}

// options returns the options for checking the outbox of an entry in a schema.
func (c *DoctorCommand) options(e *config.Entry, schema string) (o doctor.Options, err error) {
	b := c.ConfigOf(e)
	o = doctor.Options{
		Schema: schema, IsMatch: sql.IsPattern(e.Schema), ScanInterval: b.ScanInterval,
		Broker: publisher.Options{
			URLs: b.ReadAMQPURLs, CAFile: b.AMQPCAFile, CertFile: b.AMQPCertFile, KeyFile: b.AMQPKeyFile,
			Exchange: b.Exchange, ExchangeType: b.ExchangeType, RoutingKey: b.RoutingKey,
			ConfirmTimeout: c.ConfirmTimeout, Instance: "outbox-relay doctor " + connection.InstanceName(false),
			Logger: slog.New(slog.DiscardHandler),
		},
	}
	if o.DatabaseConfig, err = singleConnConfig(e.Database.PoolConfig()); err != nil || c.Wake != "notify" {
		return o, err
	}
	o.ListenConfig = o.DatabaseConfig
	if listen := e.ListenSource(&c.Relay); listen != (config.Source{}) {
		o.ListenConfig, err = singleConnConfig(listen.PoolConfig())
	}
	return o, err
}

// nameFindings returns a copy of findings with the name of their outbox, also in the commands that they suggest. name may be empty.
func nameFindings(findings []setup.Finding, name string) []setup.Finding {
	named := slices.Clone(findings)
	for i := range named {
		f := &named[i]
		f.Outbox, f.Text, f.Remedy = name, admin.AddOutboxFlag(f.Text, name), admin.AddOutboxFlag(f.Remedy, name)
	}
	return named
}

func printFindings(w io.Writer, findings []setup.Finding) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, f := range findings {
		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Level, f.Check, replaceControls(f.Text))
		if f.Remedy != "" {
			fmt.Fprintf(t, "\t\t-> %s\n", f.Remedy)
		}
	}
	return t.Flush()
}
