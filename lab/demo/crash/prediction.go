package crash

// prediction contains the expected figures of a row in the table, and the explanation.
type prediction struct {
	figures
	why string
}

// The most frequent pairs.
var neither, one, two = pair{0, 0}, pair{1, 1}, pair{2, 2}

// predictions contains the expected figures for each scheme and crash point. A dual write has no mark. For it, the crash point "before the
// mark" is before the answer to the customer, or before the commit.
var predictions = map[scheme]map[point]prediction{
	databaseFirst: {
		noCrash: {figures{one, neither, one, one, one}, "Both writes were made."},
		betweenWrites: {
			figures{one, neither, pair{1, 0}, pair{1, 0}, pair{1, 0}},
			"The order is there, its message is not, and nothing knows that. Only a repeat would send one.",
		},
		afterCommit: {
			figures{one, neither, pair{1, 0}, pair{1, 0}, pair{1, 0}},
			"The commit is the first of the two writes: this is the same gap.",
		},
		beforeMark: {
			figures{one, neither, pair{2, 1}, pair{2, 1}, pair{2, 1}},
			"Nothing knows that the message is out. A repeat sends another, under an id that no inbox knows.",
		},
	},
	messageFirst: {
		noCrash: {figures{one, neither, one, one, one}, "Both writes were made."},
		betweenWrites: {
			figures{one, neither, two, two, two},
			"The message told of an order that did not exist. The repeat made the order, and a second message.",
		},
		afterCommit: {
			figures{one, neither, pair{2, 1}, pair{2, 1}, pair{2, 1}},
			"All was done but the answer. A repeat sends another message, under an id that no inbox knows.",
		},
		beforeMark: {
			figures{one, neither, two, two, two},
			"The message went first, so the commit was still to come: this is the same gap.",
		},
	},
	polled: outboxPredictions("One transaction wrote both; the relay found the event when it looked.",
		diedWithItsService, "The event was committed with its order. The next relay found it in the table.", notMarked),
	notified: outboxPredictions("One transaction wrote both; its commit woke the relay.",
		diedWithItsService, "The wake-up died with the relay. It was a hint: the next relay found the event in the table.", notMarked),
	tailed: outboxPredictions("One transaction wrote both; the log's reader was handed the event.",
		"The transaction died with its service: the log never told of it. The repeat made a new one.",
		"The event lies in the log behind the confirmed position. The next reader began there.",
		"The position was not confirmed, so the log was read from the old one: same id, and the inbox knew it."),
}

const (
	diedWithItsService = "The transaction died with its service and left nothing. The repeat made a new one."
	notMarked          = "Nobody had marked the event, so the next relay sent it again: same id, and the inbox knew it."
)

// outboxPredictions returns the figures that all schemes with an outbox have in common, with an explanation for each crash point.
func outboxPredictions(ifNoCrash, ifBetweenWrites, ifAfterCommit, ifBeforeMark string) map[point]prediction {
	once, twice := figures{one, one, one, one, one}, figures{one, one, two, two, one}
	return map[point]prediction{
		noCrash: {once, ifNoCrash}, betweenWrites: {once, ifBetweenWrites}, afterCommit: {once, ifAfterCommit}, beforeMark: {twice, ifBeforeMark},
	}
}
