package main

import (
	"fmt"
	"html"
	"math"
	"slices"
)

// plot collects the latencies of live events beside each mishap, and draws them.
type plot struct{ rows []plotRow }

type plotRow struct {
	name string
	lags []float64 // in milliseconds, of all rounds
}

func (p *plot) add(name string, lags []float64) {
	i := slices.IndexFunc(p.rows, func(r plotRow) bool { return r.name == name })
	if i < 0 {
		i, p.rows = len(p.rows), append(p.rows, plotRow{name: name})
	}
	p.rows[i].lags = append(p.rows[i].lags, lags...)
}

// svg returns a picture with a line from p50 to p99 for each row, on a logarithmic axis.
func (p *plot) svg() []byte {
	const left, top, axisWidth, rowHeight = 170, 60, 520, 22
	decades := 2.0
	for _, r := range p.rows {
		decades = max(decades, math.Ceil(math.Log10(percentile(r.lags, 99))))
	}
	x := func(ms float64) float64 { return left + axisWidth*math.Log10(max(ms, 1))/decades }
	bottom := top + rowHeight*len(p.rows)
	var svg []byte
	add := func(format string, args ...any) { svg = fmt.Appendf(svg, format+"\n", args...) }
	add(`<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="12">`, left+axisWidth+60, bottom+10)
	add(`<rect width="100%%" height="100%%" fill="white"/>`)
	add(`<text x="10" y="20" font-size="14">From INSERT to consumer, in milliseconds: median (dot) to 99th percentile</text>`)
	for decade := range int(decades) + 1 {
		ms := math.Pow10(decade)
		add(`<path d="M%.0f %dV%d" stroke="#ddd"/><text x="%.0f" y="%d" text-anchor="middle">%.0f</text>`, x(ms), top-10, bottom, x(ms), top-16, ms)
	}
	for i, r := range p.rows {
		y, p50, p99 := top+rowHeight*i+4, percentile(r.lags, 50), percentile(r.lags, 99)
		add(`<text x="10" y="%d">%s</text>`, y+4, html.EscapeString(r.name))
		add(`<path d="M%.0f %dH%.0f" stroke="#2563eb" stroke-width="3"/><circle cx="%.0f" cy="%d" r="5" fill="#2563eb"/>`, x(p50), y, x(p99), x(p50), y)
		add(`<text x="%.0f" y="%d" text-anchor="end">%s</text><text x="%.0f" y="%d">%s</text>`, x(p50)-9, y+4, number(p50), x(p99)+9, y+4, number(p99))
	}
	add(`</svg>`)
	return svg
}
