package dispatcher

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/outbox-relay/outbox-relay/scanner"
)

// moments returns delays that cover all phases of the heartbeats and of the standby's looks.
func moments() (delays []time.Duration) {
	for delay := time.Duration(0); delay < 2*ownerTimeout; delay += 130 * time.Millisecond {
		delays = append(delays, delay)
	}
	return delays
}

func TestStandbyTakesOverWithinThreeSeconds(t *testing.T) {
	faults := map[string]func(*simulatedRelay){
		"dead":             func(r *simulatedRelay) { r.setFault(failing()) },
		"frozen":           func(r *simulatedRelay) { r.setFault(slow(time.Hour)) },
		"without RabbitMQ": func(r *simulatedRelay) { r.broker.disconnect() },
	}
	// Each workload calls fail at some point, and leaves work for the standby.
	workloads := map[string]func(s *simulation, owner *simulatedRelay, moment time.Duration, fail func()){
		"events flow": func(s *simulation, _ *simulatedRelay, moment time.Duration, fail func()) {
			s.trickle("test", 10*time.Millisecond, moment)
			fail()
			s.insert(1, "test")
		},
		"one event follows an idle time": func(s *simulation, _ *simulatedRelay, moment time.Duration, fail func()) {
			s.insert(1, "test")
			time.Sleep(moment)
			fail()
			s.insert(1, "test")
		},
		"confirms are awaited, and no event follows": func(s *simulation, owner *simulatedRelay, moment time.Duration, fail func()) {
			confirm := owner.broker.delayType(s.t.Context(), "test")
			s.insert(300, "test")
			time.Sleep(moment)
			fail()
			confirm()
		},
	}
	for faultName, fault := range faults {
		for name, workload := range workloads {
			t.Run(faultName+"/"+name, func(t *testing.T) {
				for _, moment := range moments() {
					simulate(t, func(s *simulation) {
						owner := s.start("owner")
						s.start("standby")
						workload(s, owner, moment, func() { fault(owner) })
						s.wantPublishedAfter(3 * time.Second)
						s.wantOwners("owner", "standby")
					})
				}
			})
		}
	}
}

func TestHealthyOwnerIsNotReplaced(t *testing.T) {
	conditions := map[string]func(owner, standby *simulatedRelay){
		"all is quick":                      func(_, _ *simulatedRelay) {},
		"scans answer a little late":        func(owner, _ *simulatedRelay) { owner.setFault(slow(400*time.Millisecond, "scan")) },
		"scans take a minute":               func(owner, _ *simulatedRelay) { owner.setFault(slow(time.Minute, "scan")) },
		"claims and marks take seconds":     func(owner, _ *simulatedRelay) { owner.setFault(slow(7*time.Second, "claim", "mark")) },
		"all its statements are slow":       func(owner, _ *simulatedRelay) { owner.setFault(slow(400 * time.Millisecond)) },
		"its listener is down":              func(owner, _ *simulatedRelay) { owner.listener.setDown(true) },
		"the standby is slow":               func(_, standby *simulatedRelay) { standby.setFault(slow(3 * time.Second)) },
		"the standby can't read":            func(_, standby *simulatedRelay) { standby.setFault(failing()) },
		"the standby's listener reconnects": func(_, standby *simulatedRelay) { standby.listener.setDown(false) },
	}
	for name, condition := range conditions {
		for _, interval := range []time.Duration{time.Second, time.Hour} {
			t.Run(fmt.Sprintf("%s/scan interval %s", name, interval), func(t *testing.T) {
				simulate(t, func(s *simulation) {
					owner := s.start("owner", scanEvery(interval))
					standby := s.start("standby", scanEvery(interval))
					condition(owner, standby)
					s.start("second standby", scanEvery(interval))
					for _, pause := range moments() {
						s.insert(1, "test")
						time.Sleep(pause)
					}
					standby.setFault(nil)
					s.wantPublishedAfter(time.Minute)
					s.wantOwners("owner")
				})
			})
		}
	}
}

func TestOwnerThatWaitsForConfirmsIsNotReplaced(t *testing.T) {
	simulate(t, func(s *simulation) {
		confirm := s.start("owner").broker.delayType(s.t.Context(), "test")
		s.start("standby")
		s.trickle("test", 300*time.Millisecond, 2*time.Minute)
		confirm()
		s.wantPublishedAfter(time.Second)
		s.wantOwners("owner")
	})
}

func TestStandbysCauseNoScanAndComeToRest(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		var standby *simulatedRelay
		statements := owner.statementsDuring(func() {
			standby = s.start("standby")
			s.start("second standby")
			for range 10 {
				s.trickle("test", 100*time.Millisecond, 200*time.Millisecond)
				time.Sleep(5 * time.Second)
			}
		})
		if statements["scan"] > 0 {
			t.Errorf("the owner has run %v", statements)
		}
		if statements = standby.statementsDuring(func() { time.Sleep(time.Minute) }); len(statements) > 0 {
			t.Errorf("an idle standby has run %v", statements)
		}
		s.wantOwners("owner")
	})
}

func TestSingleEventCostsOneHeartbeat(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		s.start("standby")
		got := owner.statementsDuring(func() { s.trickle("test", 10*time.Second, 10*time.Second) })
		if want := "map[claim:2 heartbeat:1 mark:1]"; fmt.Sprint(got) != want {
			t.Errorf("the owner has run %v, want %s", got, want)
		}
	})
}

func TestStandbyTakesOverAtOnceFromAnOwnerThatStops(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		s.start("standby")
		owner.stop()
		s.insertSilently(1, "test")
		s.wantPublishedAfter(100 * time.Millisecond)
		s.wantOwners("owner", "standby")
	})
}

func TestRelayThatStartsReplacesADeadIdleOwner(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.start("owner").setFault(failing())
		s.insertSilently(1, "test")
		s.start("next") // takes three seconds
		s.wantPublishedAfter(0)
	})
}

func TestWithoutNotificationsOnlyAnExpiredHeartbeatEndsATerm(t *testing.T) {
	simulate(t, func(s *simulation) {
		const interval = 20 * time.Second
		owner := s.start("owner", withoutListener, scanEvery(interval))
		s.start("standby", withoutListener, scanEvery(interval))
		time.Sleep(10 * interval)
		s.wantOwners("owner")

		owner.setFault(frozenUntil(time.Now().Add(2 * interval)))
		s.insertSilently(1, "test")
		s.wantPublishedAfter(interval + 3*time.Second)
		time.Sleep(10 * interval)
		s.wantOwners("owner", "standby")
	})
}

func TestOwnerThatThawsStandsBy(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		s.start("standby")
		s.trickle("test", 10*time.Millisecond, time.Second)
		owner.setFault(frozenUntil(time.Now().Add(5 * time.Second)))
		s.trickle("test", 100*time.Millisecond, 10*time.Second)
		s.wantPublishedAfter(time.Minute)
		s.wantOwners("owner", "standby")
		if !strings.Contains(s.log.String(), `"this relay has lost the outbox" relay=owner cause="relay standby has taken over"`) || value(owner.opts.Metrics.Owner) != 0 {
			t.Error("the owner has not noticed it")
		}
	})
}

// The time for which a relay waits for RabbitMQ is not a silence of the owner.
func TestStandbyThatGetsRabbitMQBackLeavesTheOutboxToItsOwner(t *testing.T) {
	simulate(t, func(s *simulation) {
		s.start("owner")
		reconnect := s.start("standby").broker.disconnect()
		s.trickle("test", time.Minute, time.Minute)
		reconnect()
		time.Sleep(time.Minute)
		s.wantOwners("owner")
	})
}

func TestOwnerThatKeepsFailingLetsAStandbyTry(t *testing.T) {
	for _, statement := range []string{"claim", "mark"} {
		t.Run(statement, func(t *testing.T) {
			simulate(t, func(s *simulation) {
				owner := s.start("owner")
				s.start("standby")
				owner.setFault(failing(statement))
				s.insert(5, "test")
				time.Sleep(failureTimeout - time.Second)
				s.wantOwners("owner")
				s.wantPublishedAfter(3 * time.Second)
				time.Sleep(10 * time.Minute)
				s.wantOwners("owner", "standby")
				if value(owner.opts.Metrics.Owner) != 0 || owner.DatabaseError() != nil {
					t.Errorf("the first owner does not stand by: %v", owner.DatabaseError())
				}
			})
		})
	}
}

// A new term finds the events at gates only with a scan.
func TestOwnerWhoseScansKeepFailingLetsAStandbyTry(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner", scanEvery(time.Second))
		s.start("standby")
		owner.setFault(failing("scan"))
		s.insertWaiting(3, "test", scanner.ForDestination, 0)
		statements := owner.statementsDuring(func() { s.wantPublishedAfter(failureTimeout + 5*time.Second) })
		if statements["scan"] > 100 {
			t.Errorf("the owner has run %v", statements)
		}
		s.wantOwners("owner", "standby")
	})
}

func TestOutageEndsWhenScansWorkAgain(t *testing.T) {
	simulate(t, func(s *simulation) {
		r := s.start("relay", scanEvery(time.Second))
		r.setFault(failing("scan"))
		time.Sleep(10 * time.Second)
		r.setFault(slow(500*time.Millisecond, "scan"))
		time.Sleep(2 * time.Second)
		if n := strings.Count(s.log.String(), "waiting for the database"); r.DatabaseError() != nil || n > 2 {
			t.Errorf("the outage was logged %d times, and the error is %v", n, r.DatabaseError())
		}
	})
}

func TestFailingOwnerThatIsAloneGoesOn(t *testing.T) {
	for _, statement := range []string{"claim", "mark"} {
		t.Run(statement, func(t *testing.T) {
			simulate(t, func(s *simulation) {
				owner := s.start("owner")
				owner.setFault(failing(statement))
				s.insert(5, "test")
				time.Sleep(10 * time.Minute)
				owner.setFault(nil)
				s.wantPublishedAfter(time.Second)
				if sent := owner.broker.sequences(""); len(sent) != 5 {
					t.Errorf("sent %v", sent)
				}
				time.Sleep(heartbeatInterval) // until its next heartbeat, the last one has expired
				s.start("standby")
				s.wantOwners("owner")
			})
		})
	}
}

func TestRelaysThatAllFailMakeNoEventDead(t *testing.T) {
	simulate(t, func(s *simulation) {
		var relays []*simulatedRelay
		for i := range 2 * minTakeovers {
			relays = append(relays, s.start(fmt.Sprint("relay ", i)))
			relays[i].setFault(failing("mark"))
		}
		s.insert(5, "test")
		time.Sleep(10 * time.Minute)
		if n := s.count(func(row *fakeRow) bool { return row.takeovers > aloneAfter }); n > 0 {
			t.Errorf("%d events have had more than %d takeovers", n, aloneAfter)
		}
		for _, r := range relays {
			r.setFault(nil)
		}
		s.wantPublishedAfter(time.Second)
	})
}

// Otherwise the heartbeat of the new term would have expired, and the standby would take over from a relay that works.
func TestOutageOfTheDatabaseDoesNotCountAgainstTheNextTerm(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		owner.setFault(failing())
		s.insert(1, "test")
		time.Sleep(2 * failureTimeout)
		owner.setFault(slow(10*time.Second, "claim"))
		time.Sleep(time.Second)
		s.start("standby")
		s.wantPublishedAfter(time.Minute)
		s.wantOwners("owner")
	})
}

// The owner's term ends because of an error, and another relay takes over before the owner can begin a new one.
func TestLossOfTheOutboxDuringAnOutageIsLogged(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner")
		s.start("standby")
		owner.setFault(failing("claim", "heartbeat", "read owner", "take over"))
		s.trickle("test", 100*time.Millisecond, 5*time.Second)
		owner.setFault(nil)
		time.Sleep(time.Minute)
		s.wantOwners("owner", "standby")
		if n := strings.Count(s.log.String(), `"this relay has lost the outbox" relay=owner`); n != 1 {
			t.Errorf("the loss was logged %d times", n)
		}
	})
}

// Each heartbeat of these relays comes too late. But one that has died is still replaced in the end.
func TestOverloadedRelaysDoNotTakeTheOutboxFromEachOther(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner, standby := s.start("owner"), s.start("standby")
		owner.setFault(slow(5 * time.Second))
		standby.setFault(slow(2 * time.Second))
		s.trickle("test", 700*time.Millisecond, 5*time.Minute)
		s.wantOwners("owner")
		owner.setFault(failing())
		s.wantPublishedAfter(30 * time.Second)
	})
}
