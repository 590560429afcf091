package command

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"text/tabwriter"

	"github.com/outbox-relay/outbox-relay/internal/config"
	"github.com/outbox-relay/outbox-relay/internal/connection"
	"github.com/outbox-relay/outbox-relay/internal/doctor"
	"github.com/outbox-relay/outbox-relay/publisher"
)

// DoctorCommand checks PostgreSQL and RabbitMQ for problems that stop or delay events. It takes the same settings as the relay.
type DoctorCommand struct {
	Output

	config.File     `group:"General:"`
	config.Database `group:"PostgreSQL:"`
	config.Broker   `group:"RabbitMQ:"`
	config.Relay    `group:"Relay:"`
}

// Run prints the result of each check, or with --output json one document, {"findings": [...], "failures": N}. It returns an error if a
// check failed.
func (c *DoctorCommand) Run(ctx context.Context, env *Env) error {
	o := doctor.Options{
		Schema: c.Schema, ScanInterval: c.ScanInterval,
		Broker: publisher.Options{
			URLs: c.ReadAMQPURLs, CAFile: c.AMQPCAFile, CertFile: c.AMQPCertFile, KeyFile: c.AMQPKeyFile,
			Exchange: c.Exchange, ExchangeType: c.ExchangeType, RoutingKey: c.RoutingKey,
			ConfirmTimeout: c.ConfirmTimeout, MaxInFlight: 1, Instance: "outbox-relay doctor " + connection.InstanceName(false),
			Logger: slog.New(slog.DiscardHandler),
		},
	}
	var err error
	if o.DatabaseConfig, err = singleConnConfig(c.PoolConfig()); err != nil {
		return err
	}
	if c.Wake == "notify" {
		o.ListenConfig = o.DatabaseConfig
		if c.HasListenURL() {
			if o.ListenConfig, err = singleConnConfig(c.ListenURLConfig()); err != nil {
				return err
			}
		}
	}
	findings, err := doctor.Examine(ctx, o)
	if err != nil {
		return err
	}
	count := map[doctor.Level]int{}
	for _, f := range findings {
		count[f.Level]++
	}
	if c.isJSON() {
		err = json.NewEncoder(env.Stdout).Encode(struct {
			Findings []doctor.Finding `json:"findings"`
			Failures int              `json:"failures"`
		}{findings, count[doctor.Failure]})
	} else {
		err = printFindings(env.Stdout, findings)
	}
	if err == nil && count[doctor.Failure] > 0 {
		return fmt.Errorf("%d of %d checks failed", count[doctor.Failure], len(findings))
	}
	return err
}

func printFindings(w io.Writer, findings []doctor.Finding) error {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, f := range findings {
		fmt.Fprintf(t, "%s\t%s\t%s\n", f.Level, f.Check, replaceControls(f.Text))
		if f.Remedy != "" {
			fmt.Fprintf(t, "\t\t-> %s\n", f.Remedy)
		}
	}
	return t.Flush()
}
