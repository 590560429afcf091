{{- /* The given time, limited to the years 1 to 9999; null stays null. Go can't write other years as JSON, and can't
       read infinity. Use this for each time that is read from the events or the inbox in order to be shown. */ -}}
case when {{.}} < '0001-01-02Z' then '0001-01-02Z' when {{.}} > '9999-12-31Z' then '9999-12-31Z' else {{.}} end
{{- "" -}}
