-- The consumer's login and table, as in docs/setup.md. invoices has no unique constraint, because that would hide a second effect.
create table invoices (order_id text, total integer, position bigint);
create index on invoices (order_id);
create role billing login password 'billing-secret' in role outbox_consumer;
grant insert on invoices to billing;

-- The rest belongs to the test. The consumer has no rights on it.
create schema test;

-- The orders whose events were sent, numbered in the order of sending. The total of an order is its number.
create table test.orders (
  number       integer generated always as identity primary key,
  event_id     uuid    not null default gen_random_uuid(),
  ordering_key text,
  kind         text    not null, -- see the type kind in Go
  is_good      boolean generated always as (kind not in ('poison', 'garbled', 'deadly')) stored,
  body         bytea   generated always as (
    case kind when 'garbled' then 'no JSON \000\377 '::bytea || decode(number::text, 'escape')
    else decode('{"id": "' || number::text || '", "total": ' || number::text || '}', 'escape') end) stored
);
create index on test.orders ((number::text));

create view test.effects as select * from test.orders join invoices on order_id = number::text;

create sequence test.positions; -- numbers the invoices in the order in which they are written
create sequence test.holds;     -- counts the attempts of the one held order

-- These record the attempts of the one flaky order: their number, and the time of each in milliseconds. They are sequences, because a
-- rollback does not undo a change of a sequence.
create sequence test.attempts;
create sequence test.attempt_1;
create sequence test.attempt_2;
create sequence test.attempt_3;
create sequence test.attempt_4;

-- Runs within the consumer's handler, and makes it wait or fail.
create function test.disturb() returns trigger language plpgsql security definer as $$
declare
  attempt bigint;
begin
  case (select kind from test.orders where number::text = new.order_id)
  when 'held' then
    perform nextval('test.holds');
    perform pg_advisory_xact_lock_shared(1);
  when 'poison' then
    raise 'the test makes order % fail each time', new.order_id;
  when 'flaky' then
    attempt := nextval('test.attempts');
    if attempt <= 4 then
      perform setval('test.attempt_' || attempt, (extract(epoch from clock_timestamp()) * 1000)::bigint);
    end if;
    if attempt <= 3 then
      raise 'the test makes order % fail three times', new.order_id;
    end if;
  else
  end case;
  new.position := nextval('test.positions');
  return new;
end $$;
create trigger disturb before insert on invoices for each row execute function test.disturb();

-- Each count of failures that an event has had. It is needed because inbox_failures forgets an event that succeeds.
create table test.failures (attempts integer not null);
create function test.record_failure() returns trigger language plpgsql security definer as $$
begin
  insert into test.failures values (new.attempts);
  return null;
end $$;
create trigger record_failure after insert or update on outbox.inbox_failures for each row execute function test.record_failure();

-- Rows for the check of pruning. Only the first may be deleted.
insert into outbox.inbox (consumer, event_id, processed_at) values
  ('billing',  gen_random_uuid(), now() - interval '31 days'),
  ('billing',  gen_random_uuid(), now() - interval '29 days'),
  ('shipping', gen_random_uuid(), now() - interval '31 days');
