package scanner

import (
	"context"
)

// Bisect finds the items for which a statement fails, such as events whose rows are damaged, and executes it for all others. The function
// run executes the statement for a list of items. If it fails, Bisect searches for the cause: it calls run for each half of the list, then
// for each half of a half that failed, and so on. It calls onRefused for each single item for which run fails.
//
// Bisect returns an error if the items are not the cause: if the database is not available, or if run fails even for an empty list. A lost
// connection always counts as an outage.
func Bisect[T any](ctx context.Context, items []T, run func(context.Context, []T) error, onRefused func(T, error)) error {
	try := func(items []T) error {
		ctx, cancel := context.WithTimeout(ctx, statementTimeout)
		defer cancel()
		return run(ctx, items)
	}
	var split func([]T, error) error
	split = func(items []T, err error) error { // err is the result of try(items)
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil, !IsRefusal(err):
			return err
		case len(items) == 1:
			onRefused(items[0], err)
			return nil
		}
		left, right := items[:len(items)/2], items[len(items)/2:]
		if err := split(left, try(left)); err != nil {
			return err
		}
		return split(right, try(right))
	}
	err := try(items)
	if err == nil || !IsRefusal(err) {
		return err
	}
	if err := try(nil); err != nil {
		return err // the statement fails even for an empty list
	}
	return split(items, err)
}
