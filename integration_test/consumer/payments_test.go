package consumer_test

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// payments is the HTTP service that the consumer's handler calls. It records the calls, and answers them by a rule. Any
// goroutine may call its methods.
type payments struct {
	url string // each process calls it with its own number as the path

	mu          sync.Mutex
	received    []*call
	attempts    map[int]int    // the number of calls, by order
	rule        func(call) int // returns an HTTP status, or hold
	ruleChanged chan struct{}  // closed and replaced by setRule
}

// hold is the result of a rule for a call that has to wait. The next rule decides about that call again.
const hold = 0

// call is a request to the payment service.
type call struct {
	order          int // the orders of a check are numbered from 1, as they are sent
	attempt        int // 1 for the first call of this order
	process        int // the number of the caller
	idempotencyKey string
	isHeld         bool // whether the caller is waiting for the answer
}

func anyCall(call) bool { return true }

func ofOrder(number int) func(call) bool {
	return func(c call) bool { return c.order == number }
}

func ofProcess(p *process) func(call) bool {
	return func(c call) bool { return c.process == p.number }
}

// startPayments starts a service that accepts all calls, and runs until the test ends.
func startPayments(t *testing.T) *payments {
	p := &payments{attempts: map[int]int{}, ruleChanged: make(chan struct{})}
	p.acceptAll()
	server := httptest.NewServer(p)
	t.Cleanup(server.Close)
	t.Cleanup(p.acceptAll) // because Close waits for held calls
	p.url = server.URL
	return p
}

func (p *payments) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var order struct {
		ID int `json:"id,string"`
	}
	process, err := strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/"))
	if err = errors.Join(err, json.NewDecoder(r.Body).Decode(&order), r.Body.Close()); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.attempts[order.ID]++
	c := &call{order: order.ID, attempt: p.attempts[order.ID], process: process, idempotencyKey: r.Header.Get("Idempotency-Key")}
	p.received = append(p.received, c)
	for p.rule(*c) == hold {
		c.isHeld = true
		ruleChanged := p.ruleChanged
		p.mu.Unlock()
		select {
		case <-ruleChanged:
		case <-r.Context().Done():
		}
		p.mu.Lock()
		c.isHeld = false
		if r.Context().Err() != nil { // the caller has gone
			return
		}
	}
	w.WriteHeader(p.rule(*c))
}

// setRule replaces the rule, for held calls and for new ones.
func (p *payments) setRule(rule func(call) int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rule = rule
	close(p.ruleChanged)
	p.ruleChanged = make(chan struct{})
}

// answerIf sets a rule that gives status to the calls that match, and accepts all others.
func (p *payments) answerIf(status int, matches func(call) bool) {
	p.setRule(func(c call) int {
		if matches(c) {
			return status
		}
		return http.StatusOK
	})
}

func (p *payments) acceptAll() { p.answerIf(http.StatusOK, anyCall) }

// calls returns the calls so far that match.
func (p *payments) calls(matches func(call) bool) (calls []call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range p.received {
		if matches(*c) {
			calls = append(calls, *c)
		}
	}
	return calls
}

func (p *payments) countHeld() int { return len(p.calls(func(c call) bool { return c.isHeld })) }
