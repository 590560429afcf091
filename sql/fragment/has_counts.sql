{{- /* Whether the column report of the table relays has counted anything. The report of a standby usually has not. */ -}}
(report->'events' > '0' or report->'missed_notifications' > '0' or report->'history' <> '[]')
