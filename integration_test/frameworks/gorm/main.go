// Command gorm takes the argument migrate, commit or rollback. The flag -prepare sets GORM's option PrepareStmt.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"os"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/outbox-relay/outbox-relay/outbox"
)

// Order is a row of the table orders.
type Order struct{ ID, Total int }

func placeOrder(ctx context.Context, db *gorm.DB) error {
	return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		if err := tx.Create(&Order{ID: 42, Total: 99}).Error; err != nil {
			return err
		}
		return outbox.EnqueueSQL(ctx, tx.Statement.ConnPool.(gorm.Tx), outbox.Event{
			AggregateType: "order", AggregateID: "42", EventType: "order.placed", Payload: []byte(`{"total": 99}`),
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
		err = placeOrder(context.Background(), db)
	case "rollback":
		tx := db.Begin()
		err = placeOrder(context.Background(), tx)
		err = errors.Join(err, tx.Rollback().Error)
	}
	if err != nil {
		log.Fatal(err)
	}
}
