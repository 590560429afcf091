{{- /* The result of a claim: first the one row of "summary", then the claimed events. The columns of the other part are null in each. */ -}}
select * from summary left join claimed on false
union all
select * from summary right join claimed on false
