package stats

import (
	"math"
	"time"

	"github.com/outbox-relay/outbox-relay/event"
)

// bucketsPerDoubling is the number of buckets between a lag and twice that lag. The bucket i counts lags of about 2^(i/8) nanoseconds.
const bucketsPerDoubling = 8

// lagHistogram counts events by their lag, the time from when an event could first be sent until its confirm. The error of its quantiles is
// at most 5 percent.
type lagHistogram struct {
	events  int64 // total number of events
	buckets [63*bucketsPerDoubling + 1]uint32
}

func (h *lagHistogram) add(lag time.Duration) {
	h.events++
	h.buckets[int(math.Round(bucketsPerDoubling*math.Log2(float64(max(lag, 1)))))]++
}

// quantile returns an approximation of the quantile q, which is 0 to 1: the middle of the bucket that contains it. It returns 0 if the
// histogram is empty.
func (h *lagHistogram) quantile(q float64) time.Duration {
	rank := uint64(math.Ceil(q * float64(h.events)))
	var seen uint64
	for i, n := range h.buckets {
		if seen += uint64(n); n > 0 && seen >= rank {
			return event.ToDuration(math.Exp2(float64(i)/bucketsPerDoubling) / float64(time.Second))
		}
	}
	return 0
}
