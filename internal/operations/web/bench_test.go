package web_test

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/internal/operations/api"
	"github.com/outbox-relay/outbox-relay/internal/operations/web"
	"github.com/outbox-relay/outbox-relay/internal/setup"
	"github.com/outbox-relay/outbox-relay/internal/stack/stacktest"
)

// BenchmarkMillion opens each view with 1,000,000 events, of which 1,000 are DEAD, 500 FAILED, and 10 hold ordering keys. It takes a minute.
//
//	bin/with-servers go test -run '^$' -bench Million -benchtime 10x ./internal/operations/web/
func BenchmarkMillion(b *testing.B) {
	p := newTestPage(b)
	p.exec(`insert into outbox.events (id, created_at, available_at, aggregate_type, aggregate_id, event_type, payload, status,
			waits_for, finished_at, published_at, last_error, timeline, ordering_key)
		select ('0' || to_hex((extract(epoch from t) * 1000)::bigint) || '7' || substr(gen_random_uuid()::text, 16))::uuid, t,
			case when kind = 'FAILED' then now() + interval '1 hour' else t end,
			'order', (n % 100000)::text, 'order.' || n % 10, json_build_object('number', n, 'text', repeat('x', 50)),
			kind, case kind when 'PENDING' then 'relay' when 'FAILED' then 'time' when 'DEAD' then 'operator' else 'nothing' end,
			case when kind in ('PUBLISHED', 'DISCARDED') then t + interval '2 ms' end, case when kind = 'PUBLISHED' then t + interval '2 ms' end,
			case when kind in ('FAILED', 'DEAD') then 'no queue is bound to exchange "outbox" with routing key "order.' || n % 3 || '"' end,
			case when kind in ('FAILED', 'DEAD') then jsonb_build_array(jsonb_build_object('n', 1, 'at', t, 'outcome', 'returned')) end,
			case when n % 100000 = 1 then 'key ' || n end
		from (select n, now() - (1000000 - n) * interval '0.2592 s' as t,
			case when n % 1000 = 1 then 'DEAD' when n % 2000 = 2 then 'FAILED' else 'PUBLISHED' end as kind
			from generate_series(1, 1000000) n) made`)
	p.exec("vacuum analyze outbox.events")
	var id string
	if err := p.db.QueryRow(b.Context(), "select id::text from outbox.events where status = 'DEAD' limit 1").Scan(&id); err != nil {
		b.Fatal(err)
	}
	handler := web.New(web.Options{
		Options:                api.Options{DB: p.db, Schema: "outbox", Loopback: true, ReadTimeout: stacktest.Timeout},
		FindConnectionProblems: func(string) []setup.Finding { return nil },
	})
	for name, path := range map[string]string{
		"overview": "", "failures": "failures", "events": "events", "dead": "events?status=DEAD&error=queue",
		"aggregate-in-an-hour": "events?aggregate_id=7&since=1h",
		"aggregate":            "events?aggregate_id=99999", "event": "events/" + id, "held": "held", "audit": "audit",
	} {
		b.Run(name, func(b *testing.B) {
			fastest := time.Hour // other processes delay this one least
			for b.Loop() {
				start := time.Now()
				r := httptest.NewRequestWithContext(b.Context(), http.MethodGet, "/ui/"+path, nil)
				r.Host = "localhost"
				w := httptest.NewRecorder()
				if handler.ServeHTTP(w, r); w.Code != http.StatusOK {
					b.Fatalf("%d: %s", w.Code, w.Body)
				}
				fastest = min(fastest, time.Since(start))
			}
			b.ReportMetric(fastest.Seconds()*1000, "fastest-ms")
		})
	}
}
