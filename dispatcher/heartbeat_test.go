package dispatcher

import (
	"testing"
	"time"
)

// The next regular heartbeat of an idle owner would come long after the last good one has expired.
func TestFailedHeartbeatIsRetried(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner := s.start("owner", scanEvery(time.Minute))
		s.start("standby", scanEvery(time.Minute))
		owner.setFault(failing("heartbeat"))
		for hasFailed := false; !hasFailed; {
			s.wantOwners("owner")
			hasFailed = owner.statementsDuring(func() { time.Sleep(30 * time.Millisecond) })["heartbeat"] > 0
		}
		time.Sleep(2 * statementTime)
		owner.setFault(nil)
		time.Sleep(time.Minute)
		s.wantOwners("owner")
	})
}

// The heartbeat comes just in time, while the result of a look that has not seen it is on its way to the standby.
func TestSlowResultOfALookDoesNotCountAgainstTheOwner(t *testing.T) {
	simulate(t, func(s *simulation) {
		const lookDelay = 200 * time.Millisecond
		owner := s.start("owner")
		owner.setFault(frozenUntil(time.Now().Add(lookDelay + ownerTimeout - 10*time.Millisecond)))
		standby := s.start("standby", func(s *settings) { s.lookDelay = lookDelay })
		standby.stop() // start has let it run for three seconds
		if standby.session.statements["take over"] > 0 {
			t.Error("the standby has tried to take over")
		}
	})
}

// The heartbeat of the idle owner is valid for an hour, and the standby has missed the notification of the event.
func TestStandbyExpectsAHeartbeatAfterItsListenerWasDown(t *testing.T) {
	simulate(t, func(s *simulation) {
		owner, standby := s.start("owner"), s.start("standby")
		standby.listener.setDown(true)
		time.Sleep(time.Minute)
		owner.setFault(failing())
		s.insert(1, "test")
		standby.listener.setDown(false)
		s.wantPublishedAfter(3 * time.Second)
	})
}

func TestSlightlySlowLookHardlyDelaysATakeover(t *testing.T) {
	for _, moment := range moments() {
		simulate(t, func(s *simulation) {
			owner, standby := s.start("owner"), s.start("standby")
			s.trickle("test", 10*time.Millisecond, time.Second+moment)
			owner.setFault(failing())
			s.insert(1, "test")
			time.Sleep(ownerTimeout - heartbeatInterval)
			standby.setFault(slow(heartbeatInterval+50*time.Millisecond, "read owner"))
			s.wantPublishedAfter(2 * time.Second)
		})
	}
}
