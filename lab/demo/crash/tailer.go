package crash

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pglogrepl"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// slotName is the name of the replication slot, and of the publication.
const slotName = "outbox_lab"

// runTailer reads events from PostgreSQL's write-ahead log by logical replication, and publishes them one after another. It marks events as
// sent by confirming its position in the log to the server, which keeps the log from there on.
// https://www.postgresql.org/docs/current/protocol-logical-replication.html
func runTailer(ctx context.Context, conn *pgconn.PgConn, b *broker) error {
	t := logReader{broker: b, relations: map[uint32]*pglogrepl.RelationMessage{}}
	for {
		message, err := conn.ReceiveMessage(ctx)
		if err != nil {
			return fmt.Errorf("reading the log: %w", err)
		}
		data, ok := message.(*pgproto3.CopyData)
		if !ok {
			return fmt.Errorf("reading the log: the server sent %T", message)
		}
		before := t.done
		if err := t.take(ctx, data.Data); err != nil {
			return err
		}
		if t.done > before || t.replyRequested {
			t.replyRequested = false
			mark := pglogrepl.StandbyStatusUpdate{WALWritePosition: t.done}
			if err := pglogrepl.SendStandbyStatusUpdate(ctx, conn, mark); err != nil {
				return fmt.Errorf("confirming a position in the log: %w", err)
			}
		}
	}
}

// connectToLog starts replication from the slot. It retries while the server has not noticed that the previous reader has ended.
func connectToLog(ctx context.Context, databaseURL string) (*pgconn.PgConn, error) {
	config, err := pgconn.ParseConfig(databaseURL)
	if err != nil {
		return nil, err
	}
	config.RuntimeParams["replication"] = "database"
	for {
		conn, err := pgconn.ConnectConfig(ctx, config)
		if err != nil {
			return nil, fmt.Errorf("connecting to the log: %w", err)
		}
		err = pglogrepl.StartReplication(ctx, conn, slotName, 0, pglogrepl.StartReplicationOptions{
			PluginArgs: []string{"proto_version '1'", "publication_names '" + slotName + "'"},
		})
		if err == nil {
			return conn, nil
		}
		_ = conn.Close(ctx)
		if pg, ok := errors.AsType[*pgconn.PgError](err); !ok || pg.Code != "55006" { // object_in_use
			return nil, fmt.Errorf("starting to read the log: %w", err)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// logReader handles the messages of the log.
type logReader struct {
	broker         *broker
	relations      map[uint32]*pglogrepl.RelationMessage
	done           pglogrepl.LSN // position up to which all events were published
	replyRequested bool          // the server has asked for the position
}

// take handles a message, and publishes the event that it contains, if any.
func (t *logReader) take(ctx context.Context, data []byte) error {
	switch data[0] {
	case pglogrepl.PrimaryKeepaliveMessageByteID:
		alive, err := pglogrepl.ParsePrimaryKeepaliveMessage(data[1:])
		if err != nil {
			return fmt.Errorf("reading the log: %w", err)
		}
		t.done, t.replyRequested = max(t.done, alive.ServerWALEnd), alive.ReplyRequested
		return nil
	case pglogrepl.XLogDataByteID:
		record, err := pglogrepl.ParseXLogData(data[1:])
		if err != nil {
			return fmt.Errorf("reading the log: %w", err)
		}
		change, err := pglogrepl.Parse(record.WALData)
		if err != nil {
			return fmt.Errorf("reading the log: %w", err)
		}
		switch change := change.(type) {
		case *pglogrepl.RelationMessage:
			t.relations[change.RelationID] = change
		case *pglogrepl.InsertMessage:
			row := map[string]string{}
			for i, column := range t.relations[change.RelationID].Columns {
				row[column.Name] = string(change.Tuple.Columns[i].Data)
			}
			return t.broker.publish(ctx, row["id"], row["aggregate_id"])
		case *pglogrepl.CommitMessage:
			t.done = change.TransactionEndLSN
		}
	}
	return nil
}
