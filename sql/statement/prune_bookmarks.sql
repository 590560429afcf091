-- Deletes the bookmarks of ordering keys that are no longer busy.
--   @max_rows   maximum number of bookmarks
delete from {{.schema}}.bookmarks
where ctid = any (array(select ctid from {{.schema}}.bookmarks where moved_at < now() - interval '1 hour' limit @max_rows for update skip locked))
