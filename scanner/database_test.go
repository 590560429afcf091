package scanner

import (
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
)

func TestPoolSizeThatEqualsTheNumberOfCPUs(t *testing.T) {
	const cpus = 16
	for url, want := range map[string]int32{"postgres://db/": MinConns, "postgres://db/?pool_max_conns=16": cpus} {
		config, err := pgxpool.ParseConfig(url)
		if err != nil {
			t.Fatal(err)
		}
		config.MaxConns = cpus
		if got := poolSize(config, cpus); got != want {
			t.Errorf("%s: %d connections, want %d", url, got, want)
		}
	}
}
