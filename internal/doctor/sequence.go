package doctor

import (
	"context"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/outbox-relay/outbox-relay/sql"
)

const sequenceCheck = "sequence position"

// SequenceCheck finds out whether the sequence is behind the numbers of existing events, as after a move by logical replication. The zero
// value is ready for use, by one goroutine.
type SequenceCheck struct {
	checked int64 // the next number of the sequence at the last check, if that found no problem; otherwise 0
}

// Run compares the sequence with a sample of some hundred events. After a Run that found no problem, the next one reads events only if the
// sequence has gone back, so relays can call Run every few seconds.
func (s *SequenceCheck) Run(ctx context.Context, db sql.Database, schema string) (Finding, error) {
	statements, err := sql.ForDoctor(schema)
	if err != nil {
		return Finding{}, err
	}
	type position struct{ Next, Highest int64 }
	p, err := sql.QueryOne(ctx, db, statements.DoctorSequence, pgx.StrictNamedArgs{"checked": s.checked}, pgx.RowToStructByName[position])
	if err != nil {
		return Finding{}, fmt.Errorf("comparing the sequence with the events: %w", err)
	}
	if p.Next > p.Highest {
		s.checked = p.Next
		return Finding{Check: sequenceCheck, Level: OK, Text: "is ahead of the existing events"}, nil
	}
	s.checked = 0
	return Finding{
		Check: sequenceCheck, Level: Failure,
		Text: fmt.Sprintf("the next event gets the number %d, but an existing one has %d: new events may overtake older ones with the same "+
			"ordering key, and consumers that use is_latest ignore them", p.Next, p.Highest),
		Remedy: "as the schema's owner: " + strings.ReplaceAll(strings.TrimSpace(statements.AdvanceSequence), "\n", " "),
	}, nil
}

// checkSequencePosition runs a SequenceCheck.
func (c *checker) checkSequencePosition(ctx context.Context) {
	f, err := new(SequenceCheck).Run(ctx, c.conn, c.opts.Schema)
	if err != nil {
		c.addError(sequenceCheck, err, "")
		return
	}
	c.findings = append(c.findings, f)
}
