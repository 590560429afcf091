{{- /* Whether later events of the same ordering key have to wait for the event w. A relay with other settings may have made it DEAD. */ -}}
w.holds_key and not (@continue_after_dead::boolean and w.waits_for = 'operator')
