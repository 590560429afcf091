{{- /* Whether the event e matches an admin.Filter, and comes after the previous page. A parameter that is null matches every event. */ -}}
(@statuses::text[] is null or e.status = any (@statuses)) and (@event_type::text is null or e.event_type = @event_type)
    and (@aggregate_type::text is null or e.aggregate_type = @aggregate_type) and (@aggregate_id::text is null or e.aggregate_id = @aggregate_id)
    and (@ordering_key::text is null or e.ordering_key = @ordering_key)
    and (@outcome::text is null or coalesce(e.timeline->-1->>'outcome', 'none') = @outcome)
    and (@error::text is null or strpos(lower(e.last_error), lower(@error)) > 0)
    and (@since::timestamptz is null or e.created_at >= @since) and (@until::timestamptz is null or e.created_at <= @until)
    and (@after_id::uuid is null or case when @newest_first::boolean then e.id < @after_id else e.id > @after_id end)
    and (@after_sequence::bigint is null or case when @newest_first then e.sequence < @after_sequence else e.sequence > @after_sequence end)
