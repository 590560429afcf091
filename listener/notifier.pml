/* A model of the wake-up (docs/design.md, "The wake-up"): the trigger function notify_relays, and check.go. `make model` checks it.
 *
 * A relay serves one outbox. Writers commit to it or to another outbox of the database, and other relays test the locks at any time.
 * Claim: when the writers have ended and the relay sleeps, no event is unclaimed, although there is no scan.
 * Each switch BROKEN_... leaves out one rule, and must break that. */
#define WRITERS 2

byte committing;          /* the number of writers that hold the outbox's commit lock, which is shared */
bool is_tested;           /* whether a relay holds that lock exclusively, for an instant */
byte counter;             /* the outbox's sequence commits */
bool has_notifier[2];     /* for each second: whether a writer holds the notifier's lock, which is exclusive */
byte notifier_tests[2];   /* the number of sessions that hold that lock in shared mode, for an instant */
bit second;

bool unclaimed;           /* The relay claims some time after it was woken. The model does so at once, which sees the fewest events. */
byte known;               /* all commits up to this number have ended, and were followed by a claim */
bool must_check, asleep;
byte ended;

/* Each of these sets is_taken if the lock can't be taken, and otherwise takes and releases it. */
inline test_notifier(slot, is_taken) {
  atomic { is_taken = has_notifier[slot]; notifier_tests[slot] = notifier_tests[slot] + !is_taken }
  atomic { notifier_tests[slot] = notifier_tests[slot] - !is_taken; slot = 0 }
}
inline test_commit_lock(is_taken) {
  atomic { is_taken = is_tested || committing > 0; is_tested = is_tested || !is_taken }
  is_tested = is_tested && is_taken
}

active proctype relay() {
  bool again, is_committing; bit slot; byte before, number;
  do
  :: atomic { asleep = false; must_check = false; before = known }
#ifdef BROKEN_COUNTER_IS_READ_FIRST
     number = counter;
#endif
#ifndef BROKEN_NO_TEST_OF_THE_NOTIFIER
     slot = second;
     test_notifier(slot, again);
#endif
#ifndef BROKEN_COUNTER_IS_READ_FIRST
     number = counter;
#endif
     if
     :: number != before ->
#ifndef BROKEN_NO_TEST_OF_THE_COMMIT_LOCK
        test_commit_lock(is_committing);
#endif
        atomic {
          if :: number != known && !(is_committing && number == known + 1) -> unclaimed = false :: else fi;
          if :: is_committing -> again = true :: else -> known = number fi
        }
     :: else
     fi;
     atomic { asleep = !again; again = false; is_committing = false; before = 0; number = 0 }
end: !asleep || must_check
  od
}

active proctype other_relay() {
  bool is_taken; bit slot;
  do
  :: slot = second; test_notifier(slot, is_taken); is_taken = false
  :: test_commit_lock(is_taken); is_taken = false
  od
}

active proctype clock() { if :: second = 1 :: skip fi }

active [WRITERS] proctype writer() {
  bool is_ours, shares, is_notifier, is_taken, notifies; bit slot, tested_slot; byte number;
  if :: is_ours = true :: skip fi;
#ifdef BROKEN_COUNT_BEFORE_THE_LOCK
  atomic { counter = counter + is_ours; number = counter * is_ours }
#endif
  atomic { shares = is_ours && !is_tested; committing = committing + shares }
#ifndef BROKEN_COUNT_BEFORE_THE_LOCK
  atomic { counter = counter + is_ours; number = counter * is_ours }
#endif
  slot = second;
  atomic { is_notifier = !has_notifier[slot] && notifier_tests[slot] == 0; has_notifier[slot] = has_notifier[slot] || is_notifier }
  if
  :: is_notifier -> notifies = true
  :: else ->
#ifndef BROKEN_SILENT_BESIDE_A_TEST_OF_THE_NOTIFIER
     tested_slot = slot;
     test_notifier(tested_slot, is_taken);
     notifies = !is_taken;
#endif
#ifndef BROKEN_SILENT_WITHOUT_THE_COMMIT_LOCK
     notifies = notifies || is_ours && !shares;
#endif
     skip
  fi;
  if
  :: atomic { /* the commit; the relay may receive the notification before the locks are released */
       unclaimed = (is_ours -> !notifies : unclaimed);
       known = (notifies && number == known + 1 -> number : known);
       must_check = must_check || notifies
     }
#ifdef BROKEN_NOTIFIER_ROLLS_BACK
  :: skip /* this is a case for the scan */
#else
  :: !notifies /* any other writer may roll back */
#endif
  fi;
  do /* PostgreSQL releases the locks in no particular order */
  :: atomic { shares -> shares = false; committing-- }
  :: atomic { is_notifier -> is_notifier = false; has_notifier[slot] = false }
  :: else -> break
  od;
  atomic { ended++; is_ours = false; is_taken = false; notifies = false; slot = 0; number = 0 }
}

active proctype check() {
end: atomic { ended == WRITERS && asleep && !must_check -> assert(!unclaimed) }
}
