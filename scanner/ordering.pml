/*
 * A model of one ordering key with three events and two relays, for the model checker spin. It shows that no event overtakes an unfinished
 * earlier one, and that none is left behind, however old the bookmark and a relay's memory of open transactions are. In each run one of four
 * things happens to the first event: it commits late, it is scheduled and comes due, it is redelivered, or a fail-over loses its mark.
 *
 * `make model` checks the model as it is, where spin must find no error, and once with each BROKEN_ switch, where spin must find one.
 *
 * Each SQL statement has two steps, between which the others may do anything: it takes its snapshot, and later it changes rows. The names
 * correspond to the code as follows:
 *   nextOfKey, release   the functions next_of_key and release of the schema
 *   relay                sql/fragment/claim_candidates.sql with one event at a time, then the mark
 *   mover                sql/statement/move_bookmarks.sql
 *   locked               A claim has locked the row (for update skip locked). It also locks a row that another relay has changed since the
 *                        snapshot, and only then finds out that it can't claim it. So a release has to wait for the lock.
 */
#define N 3
mtype = { ABSENT, SCHEDULED, READY, HELD, CLAIMED, DONE }; /* READY is new or due */

mtype state[N] = ABSENT;
bool locked[N];
byte sent;           /* a bit for each event that RabbitMQ has received */
byte inserted;       /* the next sequence number */
bool isOpen;         /* whether the transaction of event 0 is open */
bool isTimed;        /* whether event 0 has an ordered_from */
bool isDue;          /* whether that time has come */
byte bookmark;       /* bookmarks.sequence */
bool timePassed;     /* whether bookmarks.timed_from is after the ordered_from of event 0 */
bool namesOpen;      /* whether bookmarks.open_xids contains the transaction of event 0 */
bit server;          /* changes at a fail-over, which ends all statements and claims */

#define unfinished(e) (state[e] == READY || state[e] == HELD || state[e] == CLAIMED)
#ifdef BROKEN_LATE_COMMIT
#define start bookmark
#else
#define start (namesOpen && !isOpen -> 0 : bookmark)
#endif
#define foundBySequence(e) (unfinished(e) && e >= start && !(e == 0 && isTimed))
#define foundByTime (unfinished(0) && isTimed && !timePassed)
#define nextBySequence (foundBySequence(0) -> 0 : (foundBySequence(1) -> 1 : (foundBySequence(2) -> 2 : N)))
#define nextOfKey (foundByTime -> 0 : nextBySequence)

inline release() {
  atomic { i = nextOfKey; isNext = i < N && state[i] == HELD }
  atomic {
    (!isNext || !locked[i]);
    if :: isNext && state[i] == HELD -> state[i] = READY :: else fi;
    i = 0; isNext = false
  }
}

proctype relay() {
  byte i; byte before; bool isNext; bit usedServer;
end:
  do
  :: atomic { /* the snapshot of a claim */
       if :: state[0] == READY -> i = 0 :: state[1] == READY -> i = 1 :: state[2] == READY -> i = 2 fi;
       isNext = nextOfKey == i; usedServer = server;
       assert(!isNext || (i < 1 || !unfinished(0)) && (i < 2 || !unfinished(1)));
       before = (i > 0 && state[0] != ABSENT && state[0] != SCHEDULED -> 1 : 0) | (i > 1 -> 2 : 0)
     }
     if :: atomic { !locked[i] -> locked[i] = true } :: locked[i] -> goto end fi;
     atomic { /* the claim commits */
       locked[i] = false;
       if
       :: state[i] == READY && usedServer == server -> state[i] = (isNext -> CLAIMED : HELD)
       :: else -> goto end
       fi
     }
     if
     :: atomic { isNext -> assert((sent & before) == before); sent = sent | 1 << i; before = 0 }
        atomic { if :: usedServer == server -> state[i] = DONE :: else fi } /* the mark */
#ifdef BROKEN_RELEASE_AFTER_MARK
        goto end
#endif
     :: !isNext ->
#ifdef BROKEN_RELEASE_AFTER_HOLD
        goto end;
#endif
        before = 0
     fi;
     release()
  od
}

proctype mover() {
  byte to; bool open; bool passed; bit usedServer;
  atomic { to = inserted; open = isOpen; passed = isDue } /* the relay's memory, from a claim that may be long ago */
  atomic { to = (nextBySequence < to -> nextBySequence : to); open = open && isOpen; passed = passed && !foundByTime; usedServer = server }
  atomic { if :: usedServer == server -> bookmark = to; namesOpen = open; timePassed = passed :: else fi }
}

/* Producers lock the aggregate, so events 1 and 2 become visible in their order. */
proctype producer() { atomic { state[1] = READY; inserted++ }; atomic { state[2] = READY; inserted++ } }

inline begin(first) { state[0] = first; inserted = 1; run relay(); run relay(); run producer(); run mover() }

init {
  mtype copy[N]; byte copiedBookmark; byte i; bool isNext;
  if
  :: atomic { isOpen = true; begin(ABSENT) }
     atomic { isOpen = false; state[0] = READY }
  :: atomic { isTimed = true; begin(SCHEDULED) }
     atomic { isDue = true; state[0] = READY }
  :: atomic { begin(READY) }
     atomic {
       state[0] == DONE && !locked[0] -> state[0] = READY;
#ifndef BROKEN_REDELIVERY
       isTimed = true; isDue = true
#endif
     }
  :: atomic { begin(READY) }
     /* The standby has all inserts, but the changes of relays only up to some moment. Claims that it knows of expire. */
     atomic { inserted == N -> for (i : 0 .. N - 1) { copy[i] = (state[i] == CLAIMED -> READY : state[i]) }; copiedBookmark = bookmark }
     atomic {
       for (i : 0 .. N - 1) { state[i] = copy[i]; copy[i] = 0 }; server = 1;
#ifndef BROKEN_BOOKMARK_IN_MEMORY
       bookmark = copiedBookmark
#endif
     }
     release() /* the sweep */
  fi;
  timeout -> assert(state[0] == DONE && state[1] == DONE && state[2] == DONE)
}
