-- Returns whether one of the 100,000 events with the highest ids has the type @event_type.
select exists (select from (select event_type from only {{.schema}}.events order by id desc limit 100000) e where event_type = @event_type::text)
