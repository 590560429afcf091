package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack"
	"github.com/outbox-relay/outbox-relay/sql"
)

// points are the failpoints at which processes are killed, in the order in which a payment passes them.
var points = []string{
	"", // no process is killed
	"shop: payment without event",
	"shop: not committed",
	"shop: committed, not answered",
	"relay: claimed",
	"relay: sent",
	"relay: confirmed",
	"relay: marked",
	"merchant: inbox row, no ledger entry",
	"merchant: not committed",
	"merchant: committed, not acknowledged",
	"booker: unknown, not asked",
	"bank: asked, not booked",
	"bank: booked, not answered",
	"booker: booked, not written down",
}

// paymentTimeout is the maximum time for one payment, also on a slow machine.
const paymentTimeout = 5 * time.Minute

// walker starts the processes, and kills them.
type walker struct {
	pool      *pgxpool.Pool
	relay     string // path of the program
	shop      string // address of the shop
	env       []string
	processes map[string]*process // by role
}

type process struct {
	cmd   *exec.Cmd
	log   bytes.Buffer // must be read only after the process has ended
	ended chan struct{}
}

// walk makes one payment for each failpoint, kills a process there, and counts how often the merchant was credited.
func walk(ctx context.Context, pool *pgxpool.Pool, args []string) (err error) {
	flags := flag.NewFlagSet("walk", flag.ContinueOnError)
	relay := flags.String("relay", "", "`path` of an outbox-relay that was built with the tag failpoints")
	if err := flags.Parse(args); err != nil {
		return err
	}
	w := &walker{pool: pool, relay: *relay, processes: map[string]*process{}}
	if err := w.prepare(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel() // kills all processes
		for role, p := range w.processes {
			<-p.ended
			if err != nil {
				fmt.Fprintf(os.Stderr, "--- output of %s:\n%s", role, &p.log)
			}
		}
	}()
	for _, role := range []string{"bank", "booker", "merchant", "relay", "shop"} {
		if err := w.start(ctx, role, ""); err != nil {
			return err
		}
	}
	const row = "%-38s  %6s  %7s\n"
	fmt.Printf(row, "killed at", "ledger", "at bank")
	for i, point := range points {
		p := payment{Reference: fmt.Sprintf("payment-%d", i+1), Merchant: "ada", Amount: 100}
		if err := w.pay(ctx, p, point); err != nil {
			return fmt.Errorf("%s: %w", cmp.Or(point, "no process killed"), err)
		}
		ledger, booked, err := w.countCredits(ctx, p.Reference)
		if err != nil {
			return err
		}
		fmt.Printf(row, cmp.Or(point, "-"), formatTimes(ledger), formatTimes(booked))
	}
	return w.checkAll(ctx)
}

func formatTimes(n int) string {
	if n == 1 {
		return "once"
	}
	return fmt.Sprint(n, " times")
}

// pay makes a payment, and waits until it is booked. Meanwhile a process is killed at the failpoint, and started again. The processes run
// until processCtx is done.
func (w *walker) pay(processCtx context.Context, p payment, point string) error {
	ctx, cancel := context.WithTimeoutCause(processCtx, paymentTimeout, errors.New("not done after "+paymentTimeout.String()))
	defer cancel()
	role, _, kill := strings.Cut(point, ": ")
	if kill {
		w.kill(role)
		if err := w.start(processCtx, role, point); err != nil {
			return err
		}
	}
	paid := make(chan error, 1)
	go func() { paid <- w.sendPayment(ctx, p) }()
	if kill {
		select {
		case <-w.processes[role].ended:
		case <-ctx.Done():
			return errors.Join(fmt.Errorf("the %s did not reach the failpoint", role), context.Cause(ctx), <-paid)
		}
		if code := w.processes[role].cmd.ProcessState.ExitCode(); code != -1 { // -1 means that a signal has ended the process
			return errors.Join(fmt.Errorf("the %s ended by itself with exit code %d", role, code), <-paid)
		}
		if err := w.start(processCtx, role, ""); err != nil {
			return err
		}
	}
	if err := <-paid; err != nil {
		return err
	}
	return waitUntil(ctx, "the booking, and for all events to be published", func() (done bool, err error) {
		err = w.pool.QueryRow(ctx, `select exists (select from merchant.bookings where payment = $1 and state = 'booked')
			and not exists (select from outbox.events where status <> 'PUBLISHED')`, p.Reference).Scan(&done)
		return done, err
	})
}

// sendPayment sends the payment to the shop, again and again until the shop has accepted it.
func (w *walker) sendPayment(ctx context.Context, p payment) error {
	body, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return waitUntil(ctx, "the shop's response", func() (bool, error) {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+w.shop+"/payments", bytes.NewReader(body))
		if err != nil {
			return false, err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return false, nil // the shop was killed, or has not started yet
		}
		_ = response.Body.Close()
		return response.StatusCode == http.StatusNoContent, nil
	})
}

// waitUntil calls done again and again, until it returns true or an error, or until ctx is done. what describes the condition in the error.
func waitUntil(ctx context.Context, what string, done func() (bool, error)) error {
	for {
		if is, err := done(); err != nil || is {
			return err
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", what, context.Cause(ctx))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// countCredits returns how often the merchant was credited for a payment, in the ledger and at the bank.
func (w *walker) countCredits(ctx context.Context, reference string) (ledger, booked int, err error) {
	err = w.pool.QueryRow(ctx, `select (select count(*) from merchant.ledger where payment = $1),
		(select count(*) from bank.bookings where reference = $1)`, reference).Scan(&ledger, &booked)
	return ledger, booked, err
}

// checkAll checks all payments again at the end, because a second credit could have been late.
func (w *walker) checkAll(ctx context.Context) error {
	var paid, ledger, booked, differing int
	err := w.pool.QueryRow(ctx, `select (select count(*) from shop.payments), (select count(*) from merchant.ledger),
		(select count(*) from bank.bookings), (select count(*) from shop.payments p where 1 <> (
			select count(*) from merchant.ledger l join bank.bookings b on b.reference = l.payment where l.payment = p.reference))`).
		Scan(&paid, &ledger, &booked, &differing)
	if err != nil {
		return err
	}
	fmt.Printf("\n%d payments, %d ledger entries, %d bookings at the bank\n", paid, ledger, booked)
	if paid != len(points) || ledger != paid || booked != paid || differing > 0 {
		return fmt.Errorf("%d of %d payments were not credited exactly once", differing, paid)
	}
	return nil
}

// prepare creates the tables, and finds free ports for the shop and the bank.
func (w *walker) prepare(ctx context.Context) error {
	err := w.pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		return sql.Migrate(ctx, conn.Conn(), "outbox", nil)
	})
	if err != nil {
		return fmt.Errorf("migrating: %w", err)
	}
	if _, err := w.pool.Exec(ctx, schema); err != nil {
		return fmt.Errorf("making the tables: %w", err)
	}
	shop, err := stack.FreePort()
	if err != nil {
		return err
	}
	bank, err := stack.FreePort()
	if err != nil {
		return err
	}
	w.shop = fmt.Sprintf("127.0.0.1:%d", shop)
	w.env = append(os.Environ(), "SHOP_ADDRESS="+w.shop, fmt.Sprintf("BANK_ADDRESS=127.0.0.1:%d", bank), "OUTBOX_HTTP_ADDR=")
	return nil
}

// start starts the process of a role. If point is not empty, the process kills itself there.
func (w *walker) start(ctx context.Context, role, point string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	args := []string{role}
	if role == "relay" {
		program, args = w.relay, []string{"run"}
		point = strings.TrimPrefix(point, "relay: ")
	}
	p := &process{cmd: exec.CommandContext(ctx, program, args...), ended: make(chan struct{})}
	p.cmd.Env = slices.Concat(w.env, []string{"OUTBOX_FAILPOINT=" + point})
	p.cmd.Stdout, p.cmd.Stderr = &p.log, &p.log
	if err := p.cmd.Start(); err != nil {
		return fmt.Errorf("starting the %s: %w", role, err)
	}
	w.processes[role] = p
	go func() {
		defer close(p.ended)
		_ = p.cmd.Wait() // an error only says that the process was killed
	}()
	return nil
}

func (w *walker) kill(role string) {
	p := w.processes[role]
	_ = p.cmd.Process.Kill() // an error means that the process has already ended
	<-p.ended
}
