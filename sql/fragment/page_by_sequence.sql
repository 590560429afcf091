{{- /* Whether the event e matches the filter, and comes after the previous page (statement/list_unpublished.sql). */ -}}
(@after_sequence::bigint is null or case when @newest_first::boolean then e.sequence < @after_sequence else e.sequence > @after_sequence end)
    and {{template "filter.sql" .}}