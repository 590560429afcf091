package setup

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

// SequenceCheck is the value of Finding.Check for the result of CheckSequence.
const SequenceCheck = "sequence position"

// CheckSequence finds out whether the sequence is behind the numbers of existing events, as after a move by logical replication. It reads a
// sample of some hundred events.
func CheckSequence(ctx context.Context, db sql.Database, schema string) (Finding, error) {
	statements := sql.ForDoctor(schema)
	type position struct{ Next, Highest int64 }
	p, err := sql.QueryOne(ctx, db, statements.DoctorSequence, nil, pgx.RowToStructByName[position])
	if err != nil {
		return Finding{}, fmt.Errorf("comparing the sequence with the events: %w", err)
	}
	if p.Next > p.Highest {
		return Finding{Check: SequenceCheck, Level: OK, Text: "is ahead of the existing events"}, nil
	}
	return Finding{
		Check: SequenceCheck, Level: Failure,
		Text: fmt.Sprintf("the next event gets the number %d, but an existing one has %d: new events may overtake older ones with the same "+
			"ordering key, and consumers that use is_latest ignore them", p.Next, p.Highest),
		Remedy: Remedy{Text: "as the schema's owner", Statement: strings.ReplaceAll(strings.TrimSpace(statements.AdvanceSequence), "\n", " ")},
	}, nil
}
