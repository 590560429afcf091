-- Returns the relay that owns the outbox (admin.Owner), or no row. It fails on a hot standby, because the table is unlogged.
select instance as name, since, greatest(date_part('epoch', clock_timestamp()) - last_value / 1000.0, 0) as overdue_seconds
from {{.schema}}.owner, {{.schema}}.heartbeat
