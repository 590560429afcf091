package stats

import (
	"math"
	"math/bits"
	"time"
)

const (
	// The histogram has eight buckets for the lags from 64 to 128 microseconds, eight for those from 128 to 256, and so on. In the first of
	// these ranges a bucket is 8 microseconds wide, so its middle differs from each of its lags by at most 4, a sixteenth of 64.
	bucketBits         = 3
	bucketsPerDoubling = 1 << bucketBits
	// maxLag is the longest duration that the histogram can count, a century. Longer ones are counted as maxLag. The buckets end at 2^52
	// microseconds, which is more than maxLag.
	maxLag = 100 * 365 * 24 * time.Hour
)

// lagHistogram counts events by their lag, the time from when an event could first be sent until its confirm. The error of its quantiles is
// at most a microsecond or a sixteenth of the value, whichever is larger.
type lagHistogram struct {
	events  int64 // total number of events
	buckets [(52 - bucketBits + 1) * bucketsPerDoubling]uint32
}

func (h *lagHistogram) add(lag time.Duration) {
	h.events++
	h.buckets[bucketOf(lag)]++
}

// quantile returns an approximation of the quantile q, which is 0 to 1: the middle of the bucket that contains it. It returns 0 if the
// histogram is empty.
func (h *lagHistogram) quantile(q float64) time.Duration {
	rank := uint64(math.Ceil(q * float64(h.events)))
	var seen uint64
	for i, n := range h.buckets {
		if seen += uint64(n); n > 0 && seen >= rank {
			return bucketMiddle(i)
		}
	}
	return 0
}

// bucketOf returns the index of the bucket that counts events with the given lag.
func bucketOf(lag time.Duration) int {
	microseconds := uint64(min(max(lag, 0), maxLag) / time.Microsecond)
	if microseconds < bucketsPerDoubling {
		return int(microseconds)
	}
	doubling := bits.Len64(microseconds) - bucketBits - 1 // the bucket is 1<<doubling microseconds wide
	return doubling*bucketsPerDoubling + int(microseconds>>doubling)
}

// bucketMiddle returns the lag in the middle of the bucket with the given index.
func bucketMiddle(bucket int) time.Duration {
	if bucket < 2*bucketsPerDoubling {
		return time.Duration(bucket) * time.Microsecond
	}
	doubling := bucket/bucketsPerDoubling - 1
	low := time.Duration(bucketsPerDoubling+bucket%bucketsPerDoubling) << doubling
	return (low + 1<<doubling/2) * time.Microsecond
}
