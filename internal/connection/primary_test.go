package connection

import (
	"errors"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// twoHosts returns two proxies for one database, and a configuration with both that never times out during a test.
func twoHosts(t *testing.T) (first, second *stacktest.Proxy, config *pgxpool.Config) {
	t.Helper()
	database := stacktest.NewDatabase(t)
	first, second = stacktest.NewProxy(t, database), stacktest.NewProxy(t, database)
	config, err := ParseDatabaseURL(strings.Replace(first.URL, addressOf(t, first), addressOf(t, first)+","+addressOf(t, second), 1))
	if err != nil {
		t.Fatal(err)
	}
	config.ConnConfig.ConnectTimeout = 2 * stacktest.Timeout
	return first, second, config
}

func addressOf(t *testing.T, p *stacktest.Proxy) string {
	t.Helper()
	u, err := url.Parse(p.URL)
	if err != nil {
		t.Fatal(err)
	}
	return u.Host
}

func TestErrorNamesEachHost(t *testing.T) {
	t.Parallel()
	first, second, config := twoHosts(t)
	first.Cut()
	second.Cut()
	_, err := Connect(t.Context(), config.ConnConfig)
	if err == nil {
		t.Fatal("no error")
	}
	for _, want := range []string{"DATABASE_URL", addressOf(t, first), addressOf(t, second)} {
		if text := ExplainError(err).Error(); !strings.Contains(text, want) || strings.Contains(text, "\n") {
			t.Errorf("want one line with %s, got %s", want, text)
		}
	}
}

func TestStatementIsInterruptedOnlyByANewPrimary(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	first, second, config := twoHosts(t)
	second.Cut()
	primary := FollowPrimary(config)
	conn, err := Open(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	accepted := first.Accepted()
	if primary.Check(ctx); first.Accepted() != accepted {
		t.Error("Check has connected although no statement waits")
	}

	result := make(chan error, 1)
	first.StallOpen()
	go func() { result <- conn.Ping(ctx) }()
	stacktest.Eventually(t, "a search for the primary", func() bool { primary.Check(ctx); return first.Accepted() > accepted })
	first.Resume(t)
	if err := stacktest.Await(t, result, "the slow statement"); err != nil {
		t.Fatalf("a slow statement: %v", err)
	}

	first.Stall()
	second.Resume(t)
	go func() { result <- conn.Ping(ctx) }()
	stacktest.Eventually(t, "the end of the statement", func() bool { primary.Check(ctx); return len(result) > 0 })
	if err := <-result; !errors.Is(err, errPrimaryChanged) {
		t.Errorf("a statement on the old primary: %v", err)
	}
}

func TestSlowConnectClosesNoConnectionToTheSameServer(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	first, second, config := twoHosts(t)
	second.Cut()
	primary := FollowPrimary(config)
	conn, err := Open(ctx, config)
	if err != nil {
		t.Fatal(err)
	}
	first.Stall()
	second.Resume(t)
	if err := config.BeforeConnect(ctx, config.ConnConfig.Copy()); err != nil {
		t.Fatal(err)
	}
	primary.Check(ctx)
	first.Resume(t)
	if err := conn.Ping(ctx); err != nil {
		t.Errorf("after a change of the host: %v", err)
	}
	primary.setServer(server{primary.host, "another start time"})
	if err := conn.Ping(ctx); !errors.Is(err, errPrimaryChanged) {
		t.Errorf("after a change of the server: %v", err)
	}
}
