{{- /* Sorts by the argument, in the direction that @newest_first says. If that is null, the order does not matter. */ -}}
case when @newest_first then {{.}} end desc, case when not @newest_first then {{.}} end
