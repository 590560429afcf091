// Command gorm takes the argument migrate, commit or rollback. The flag -prepare sets GORM's option PrepareStmt.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/clause"

	"github.com/outbox-relay/outbox-relay/outbox"
)

// Order is a row of the table orders.
type Order struct{ ID, Total int }

func changeOrder(ctx context.Context, db *gorm.DB) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		order := Order{ID: 42}
		if err := tx.Model(&order).Clauses(clause.Returning{}).Update("total", gorm.Expr("total + 10")).Error; err != nil {
			return err
		}
		return outbox.EnqueueSQL(ctx, tx.Statement.ConnPool.(gorm.Tx), outbox.Event{
			AggregateType: "order", AggregateID: "42", EventType: "order.changed", OrderingKey: "order/42",
			Payload: fmt.Appendf(nil, `{"total": %d}`, order.Total),
		})
	})
}

func main() {
	prepare := flag.Bool("prepare", false, "use prepared statements")
	flag.Parse()
	db, err := gorm.Open(postgres.Open(os.Getenv("DATABASE_URL")), &gorm.Config{PrepareStmt: *prepare})
	if err != nil {
		log.Fatal(err)
	}
	switch flag.Arg(0) {
	case "migrate":
		err = db.AutoMigrate(&Order{})
	case "commit":
		err = changeOrder(context.Background(), db)
	case "rollback":
		tx := db.Begin()
		err = changeOrder(context.Background(), tx)
		err = errors.Join(err, tx.Rollback().Error)
	}
	if err != nil {
		log.Fatal(err)
	}
}
