/* A model of the order of one key (docs/design.md, "Order"): keys.go, claim.go, send.go, mark.go, skipped.go and both claim statements.
 * `make model` checks it.
 *
 * Each event is live or bulk. Any send may fail, any row may be locked, and a mark may take any time. Any claim may find that an event has
 * been postponed: by hand, by a redelivery with a rate, or by a step of the clock. In each run one of these may also happen:
 *   - At any moment a second term begins with empty memory, while the first goes on without knowing it.
 *   - One event is scheduled, by its producer or by postponing it while it is new.
 *   - At any moment one PUBLISHED event is redelivered.
 * The model shows:
 *   - RabbitMQ receives an event only after the first copies of all earlier events that are not scheduled.
 *   - When nothing more can happen, all events are PUBLISHED, although a term scans only at its start and after a mark of the term before.
 * Each switch BROKEN_... leaves out one rule, and must break one of them.
 *
 * A statement is one step, because a takeover waits for it (the fence), and because a claim skips a row that has changed since its snapshot.
 * Unread events stand for those that are not committed yet. There is no clock: an event that waits for a time can be claimed at any
 * moment. So a DEAD or FAILED event that is redelivered is just one that waits. */
#define N 3

/* The table. A claim changes only claimed_in.
 *   WAITING     holds its key: it is bulk, failed, rejected, paused or postponed
 *   SCHEDULED   waits without holding its key: it is scheduled, or was PUBLISHED and is redelivered */
mtype = { NEW, WAITING, SCHEDULED, HELD, PUBLISHED };
mtype row[N];
byte claimed_in[N];       /* the term, while the event is PUBLISHING; otherwise 0 */
byte owner = 1;           /* the current term */
bool must_scan;
bool may_pass[N];         /* whether later events may be sent, because RabbitMQ has received this one, or because it is scheduled */
#define is_next(e) ((e < 1 || may_pass[0]) && (e < 2 || may_pass[1]))

/* What may still happen in this run. */
mtype = { NOTHING, TAKEOVER, SCHEDULING, REDELIVERY };
mtype surprise;

/* The memory of a term. */
mtype = { UNKNOWN, SKIPPED, QUEUED, CONFIRMED, TO_PUBLISH, TO_RETRY, TO_SCHEDULE, TO_HOLD };
mtype = { ONLY_NEW, BY_LANE, BY_KEY, BY_ID };

#define holds_key(e) (row[e] == WAITING || row[e] == HELD)
#define is_in_flight(e) (memory[e] != UNKNOWN && memory[e] != SKIPPED)
#define is_claimable(e) (claimed_in[e] != term && memory[e] != SKIPPED)
#define is_new(e) (row[e] == NEW && e >= frontier && is_claimable(e))
#define is_due(e) ((row[e] == WAITING || row[e] == SCHEDULED) && is_claimable(e))
#define is_skipped(e) (memory[e] == SKIPPED)
#define is_known(e) (memory[e] != UNKNOWN)
#define any(test) (test(0) || test(1) || test(2))

inline stop_at(e) {
#ifndef BROKEN_NO_STOP
  stop = (e < stop -> e : stop);
#endif
#ifndef BROKEN_START_IS_NOT_MOVED_BACK
  start = (e < start -> e : start);
#endif
  has_waited = true
}

inline let_wait(e, mark) { memory[e] = mark; stop_at(e) }

inline release() {
  if
  :: !any(is_known) ->
#ifndef BROKEN_NO_SEARCH_AFTER_RELEASE
     to_search = to_search || has_moved && has_waited;
#endif
     stop = N; has_moved = false; has_waited = false
  :: else
  fi
}

/* keys.passOver */
inline pass_over(e) { has_moved = true; stop_at(e) }

/* An event was claimed before its time. */
inline postpone(e) {
  if
  :: let_wait(e, TO_RETRY) /* it holds its key, or it is not scheduled for much later */
  :: row[e] == SCHEDULED -> memory[e] = TO_SCHEDULE; pass_over(e)
  :: row[e] == NEW && surprise == SCHEDULING -> surprise = NOTHING; may_pass[e] = true; memory[e] = TO_SCHEDULE; pass_over(e)
#ifdef BROKEN_POSTPONED_EVENT_FREES_ITS_KEY
  :: holds_key(e) -> memory[e] = TO_SCHEDULE; pass_over(e)
#endif
  fi
}

#define must_wait_for_key(e) (earlier < N && !is_in_flight(earlier) || e > stop)
inline admit(e) {
  earlier = N;
#ifndef BROKEN_NO_LOOK_FOR_AN_EARLIER_EVENT
  for (i : start .. e - 1) { earlier = (holds_key(i) -> i : earlier) }
#endif
  claimed_in[e] = term;
  if
  :: postpone(e) /* this also stands for a type that is paused or silent */
  :: must_wait_for_key(e) || len(queue) > 0 -> let_wait(e, TO_HOLD) /* the queue may be full */
  :: !must_wait_for_key(e) -> memory[e] = QUEUED; queue!e; has_moved = true; has_waited = has_waited || holds_key(e)
  fi
}

inline skip_locked(e) {
  memory[e] = SKIPPED;
#ifndef BROKEN_SKIPPED_EVENT_FREES_ITS_KEY
  pass_over(e)
#endif
}

/* search.sql. From any event on, the rest may not fit, and is left for the next claim. */
inline find() {
  follows_only_held = search == BY_KEY; fits = true; first_left = N;
  for (e : 0 .. N - 1) {
    if
    :: search != BY_ID && is_new(e) -> found[e] = true
    :: search == BY_LANE && is_due(e) || search == BY_ID && is_skipped(e) -> if :: found[e] = true :: skip fi
    :: follows_only_held && e >= start && holds_key(e) ->
       if
       :: row[e] == HELD && is_claimable(e) -> found[e] = true; first_held = (e < first_held -> e : first_held)
       :: row[e] != HELD || !is_claimable(e) || first_held < N -> follows_only_held = false /* also if the search has its count */
       fi
    :: else
    fi;
    if :: found[e] && fits && search != BY_ID -> fits = false :: skip fi;
    if
    :: found[e] && !fits && row[e] == NEW -> found[e] = false; first_left = (e < first_left -> e : first_left)
#ifndef BROKEN_WAITING_EVENT_PASSES_AN_UNREAD_ONE
    :: found[e] && !fits && row[e] != NEW -> found[e] = false
#endif
    :: else
    fi
  }
  frontier = (search == BY_ID -> frontier : first_left)
}

/* handleClaim */
inline claim() {
  find();
  to_search = to_search || first_held < N && !found[first_held];
  for (e : 0 .. N - 1) { if :: found[e] && row[e] != PUBLISHED && !is_in_flight(e) -> found[e] = false; skip_locked(e) :: skip fi }
  if :: first_held < N && found[first_held] && !any(is_skipped) -> start = first_held :: skip fi;
  for (e : 0 .. N - 1) {
    if
    :: found[e] && row[e] == PUBLISHED -> memory[e] = UNKNOWN /* it was skipped, and is gone */
    :: found[e] && row[e] != PUBLISHED -> if :: is_in_flight(e) -> claimed_in[e] = term :: else -> admit(e) fi
    :: else
    fi;
    found[e] = false
  }
  release();
  e = 0; i = 0; earlier = 0; first_left = 0; fits = false; search = 0; first_held = N; follows_only_held = false
}

/* short_claim.sql. It takes all new events, and moves the frontier behind them. If one of them is unusual, or is locked, or a trigger
 * keeps it unchanged, it takes none. That changes nothing, so the model has no step for it. */
inline claim_short() {
#ifndef BROKEN_SHORT_CLAIM_LEAVES_OUT_AN_UNUSUAL_EVENT
  for (e : 0 .. N - 1) { if :: is_new(e) -> admit(e) :: else fi }
  frontier = N;
#else
  for (e : 0 .. N - 1) { if :: is_new(e) -> admit(e) :: skip fi }
#endif
  e = 0; i = 0; earlier = 0
}

/* A mark needs the claim. */
inline mark(e) {
  if
  :: claimed_in[e] == term ->
     if
     :: memory[e] == TO_PUBLISH -> row[e] = PUBLISHED
     :: memory[e] == TO_RETRY -> row[e] = WAITING
     :: memory[e] == TO_SCHEDULE -> row[e] = SCHEDULED
     :: memory[e] == TO_HOLD -> row[e] = HELD
     fi;
     claimed_in[e] = 0
  :: else
  fi;
  memory[e] = UNKNOWN;
  release()
}
#define can_mark(e) (memory[e] == TO_PUBLISH || memory[e] == TO_RETRY || memory[e] == TO_SCHEDULE || memory[e] == TO_HOLD)

#define may_redeliver(e) (surprise == REDELIVERY && row[e] == PUBLISHED)
inline redeliver(e) { surprise = NOTHING; row[e] = SCHEDULED }

/* With the fence an old term can only send the events that it has, and mark them as PUBLISHED. Then the scan has to find the held ones.
 * Runs without a takeover show that it sends them in order. */
#define may_publish(e) (claimed_in[e] == 1 && is_next(e))
inline publish(e) { may_pass[e] = true; row[e] = PUBLISHED; claimed_in[e] = 0; must_scan = true }

proctype old_term() {
  do
  :: atomic { may_publish(0) -> publish(0) }
  :: atomic { may_publish(1) -> publish(1) }
  :: atomic { may_publish(2) -> publish(2) }
  :: true -> break
  od
}

proctype loop(byte term) {
  mtype memory[N] = UNKNOWN;
  chan queue = [N] of { byte };
  chan batch = [N] of { byte }; /* its events that were not sent yet */
  byte frontier, start, stop = N, failed = N;
  bool is_sending, has_moved, has_waited, to_search;
  byte e, i, earlier, first_left, first_held = N; mtype search; bool found[N], fits, follows_only_held; /* only within a step */
end:
  do
  :: atomic {
       if
       :: any(is_new) -> search = ONLY_NEW
       :: any(is_due) -> search = BY_LANE
       :: any(is_skipped) -> search = BY_ID
       :: to_search && !any(is_known) -> search = BY_KEY; to_search = false
       fi;
       claim()
     }
  :: atomic { any(is_new) -> claim_short() }
  :: atomic { to_search && any(is_known) -> to_search = false; has_moved = true; has_waited = true } /* keys.search */
  :: atomic { /* send */
       !is_sending && len(queue) > 0 -> is_sending = true;
       do :: queue?e -> batch!e :: empty(queue) -> break od;
       e = 0
     }
  :: atomic { /* sendInOrder */
       len(batch) > 0 && failed == N -> batch?e;
       assert(is_next(e));
       if :: may_pass[e] = true; memory[e] = CONFIRMED :: failed = e fi;
       e = 0
     }
  :: atomic { /* handleOutcomes */
       is_sending && (len(batch) == 0 || failed < N) -> is_sending = false;
       for (e : 0 .. N - 1) { memory[e] = (memory[e] == CONFIRMED -> TO_PUBLISH : memory[e]) }
       if
       :: failed < N ->
          let_wait(failed, TO_RETRY);
          do :: batch?e -> let_wait(e, TO_HOLD) :: empty(batch) -> break od;
#ifndef BROKEN_QUEUE_GOES_ON_AFTER_A_FAILURE
          do :: queue?e -> let_wait(e, TO_HOLD) :: empty(queue) -> break od
#endif
       :: else
       fi;
       failed = N; e = 0
     }
  :: atomic { can_mark(0) -> mark(0) }
  :: atomic { can_mark(1) -> mark(1) }
  :: atomic { can_mark(2) -> mark(2) }
  :: atomic { may_redeliver(0) -> redeliver(0) }
  :: atomic { may_redeliver(1) -> redeliver(1) }
  :: atomic { may_redeliver(2) -> redeliver(2) }
  :: atomic { /* the takeover */
       surprise == TAKEOVER -> surprise = NOTHING; owner = 2; must_scan = true;
#ifdef BROKEN_NO_FENCE
       run loop(2)
#else
       term = 2; run old_term();
       for (e : 0 .. N - 1) { memory[e] = UNKNOWN }
       do :: queue?_ :: batch?_ :: empty(queue) && empty(batch) -> break od;
       e = 0; frontier = 0; start = 0; stop = N; failed = N; is_sending = false; has_moved = false; has_waited = false; to_search = false
#endif
     }
  :: atomic { /* find_parked.sql; scans repeat, so one comes after the marks */
       must_scan && term == owner && !any(is_known) -> must_scan = false;
       do :: e < N && !holds_key(e) -> e++ :: else -> break od;
       to_search = to_search || e < N && row[e] == HELD; e = 0
     }
  od
}

init {
  byte e;
  atomic {
    if :: surprise = NOTHING :: surprise = TAKEOVER :: surprise = SCHEDULING :: surprise = REDELIVERY fi;
    for (e : 0 .. N - 1) {
      if
      :: row[e] = NEW
      :: row[e] = WAITING
      :: surprise == SCHEDULING -> surprise = NOTHING; row[e] = SCHEDULED; may_pass[e] = true
      fi
    }
    run loop(1)
  };
  timeout -> assert(row[0] == PUBLISHED && row[1] == PUBLISHED && row[2] == PUBLISHED)
}
