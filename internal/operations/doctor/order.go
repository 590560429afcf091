package doctor

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/event"
	"github.com/outbox-relay/outbox-relay/internal/operations/admin"
	"github.com/outbox-relay/outbox-relay/sql"
)

// checkOrder reads only the last maxOrderEvents finished events, and leaves out those that were finished more than maxOrderAge ago.
const (
	maxOrderEvents = 10_000
	maxOrderAge    = 24 * time.Hour
)

// orderResult is the row of the statement DoctorOrder.
type orderResult struct {
	ComparedEvents  int // published events with an ordering key
	OvertakenEvents int // those of ComparedEvents that were published after a later event of their key
	Keys            int // ordering keys with an overtaken event

	// These describe the last overtaken event. They are empty if there is none.
	LastKey            string
	LastType           string
	LastOvertakingType string  // type of the event that has overtaken it
	LastAgeSeconds     float64 // time since it was finished
}

// checkOrder looks for recent events that were overtaken because their producer had not locked the ordering key. The relay can't prevent
// that, because it does not see an event before its commit.
func (c *checker) checkOrder(ctx context.Context, check string) error {
	found, err := c.findOvertaken(ctx)
	if err != nil {
		return err
	}
	compared := english.Plural(found.ComparedEvents, "recent event", "") + " with an ordering key"
	if found.OvertakenEvents == 0 {
		c.ok(check, "no sign of a missing lock in %s", compared)
		return nil
	}
	text := fmt.Sprintf("producers do not lock the ordering key, so consumers may have a wrong state for %s: %s of %s came after a later one. "+
		"The last was %s ago, when %q overtook %q with the key %q",
		english.Plural(found.Keys, "key", ""), humanize.Comma(int64(found.OvertakenEvents)), compared,
		admin.FormatDuration(event.ToDuration(found.LastAgeSeconds)), found.LastOvertakingType, found.LastType, found.LastKey)
	c.warn(check, text, advise(fmt.Sprintf("in each transaction, first lock the row that the key names, with UPDATE or SELECT FOR UPDATE, and "+
		"then add the event; an ORM may need a flush for that (docs/producers.md). This warning ends at most %.0f hours after the last such event",
		maxOrderAge.Hours())))
	return nil
}

// findOvertaken runs the statement DoctorOrder. It makes PostgreSQL use the index, because with missing or outdated statistics it would read
// the whole table.
func (c *checker) findOvertaken(ctx context.Context) (found orderResult, err error) {
	err = pgx.BeginFunc(ctx, c.conn, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "set local enable_seqscan = off; set local enable_bitmapscan = off; set local jit = off")
		if err != nil {
			return err
		}
		args := pgx.StrictNamedArgs{"max_events": maxOrderEvents, "max_age": maxOrderAge}
		found, err = sql.QueryOne(ctx, tx, c.statements.DoctorOrder, args, pgx.RowToStructByName[orderResult])
		return err
	})
	return found, err
}
