package console

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/internal/request/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// chart is a line over time. Its coordinates are percentages of the plot, so that it fits any width.
type chart struct {
	Title, Tone, Now string
	Line, Area       string // points; empty: there is no history
	X, Y, Tips       []label
	TipWidth         float64
}

type label struct {
	At   float64
	Text string
}

// series describes what a chart shows.
type series struct {
	title, tone string
	value       func(answer.Point) float64
	base        float64 // of the prefixes k, M and G
	unit        string  // of the values; empty: records
}

var (
	recordSeries = series{title: "Records per second", value: func(p answer.Point) float64 { return p.Records }, base: 1000}
	byteSeries   = series{title: "Bytes per second", tone: "note", value: func(p answer.Point) float64 { return p.Bytes }, base: 1024, unit: "B"}
	lagSeries    = series{title: "Lag in records", tone: "warn", value: func(p answer.Point) float64 { return float64(p.Lag) }, base: 1000}
)

// charts are drawn from one history.
type charts struct {
	All        []chart
	Err        *errcode.Error
	Incomplete bool
	points     []answer.Point
}

func (v *visit) charts(of service.Resource, all ...series) charts {
	history, err := v.client.History(v.r.Context(), of)
	if err != nil {
		return charts{Err: err}
	}
	drawn := charts{points: history.Points, Incomplete: history.Incomplete}
	for _, s := range all {
		drawn.All = append(drawn.All, s.draw(history.Points))
	}
	return drawn
}

// tipsMax bounds the tooltips of a chart.
const tipsMax = 60

// draw ends the time axis at the last point. The axis is shorter than an hour while the history is.
func (s series) draw(points []answer.Point) chart {
	c := chart{Title: s.title, Tone: s.tone}
	if len(points) < 2 {
		return c
	}
	last, top := points[len(points)-1], 0.0
	minutes := 60
	for _, shorter := range []int{30, 15, 3} {
		if last.Time.Sub(points[0].Time) <= time.Duration(shorter)*time.Minute {
			minutes = shorter
		}
	}
	for _, p := range points {
		top = max(top, s.value(p))
	}
	step := s.step(top)
	steps := max(1, math.Ceil(top/step))
	for i := 0.0; i <= steps; i++ {
		c.Y = append(c.Y, label{round(100 - 100*i/steps), s.format(i * step)})
	}
	for i := range 3 {
		c.X = append(c.X, label{round(float64(i) * 100 / 3), fmt.Sprintf("−%d min", minutes*(3-i)/3)})
	}
	c.X, c.Now = append(c.X, label{100, "now"}), s.format(s.value(last))

	x := func(p answer.Point) float64 {
		return round(max(0, 100-100*last.Time.Sub(p.Time).Minutes()/float64(minutes)))
	}
	var line strings.Builder
	for _, p := range points {
		fmt.Fprintf(&line, "%g,%g ", x(p), round(100-100*s.value(p)/(steps*step)))
	}
	c.Line, c.Area = line.String(), fmt.Sprintf("%g,100 %s100,100", x(points[0]), &line)
	perTip := (len(points) + tipsMax - 1) / tipsMax
	c.TipWidth = round((100 - x(points[0])) * float64(perTip) / float64(len(points)-1))
	for part := range slices.Chunk(points[1:], perTip) {
		p := part[len(part)-1]
		c.Tips = append(c.Tips, label{round(x(p) - c.TipWidth), p.Time.UTC().Format(time.TimeOnly) + " UTC: " + s.format(s.value(p))})
	}
	return c
}

func round(percent float64) float64 { return math.Round(percent*100) / 100 }

// step returns a round distance between grid lines, of which at most four reach top.
func (s series) step(top float64) float64 {
	if s.base == 1024 {
		return math.Exp2(math.Ceil(math.Log2(max(1, top/4))))
	}
	for scale := 1.0; ; scale *= 10 {
		for _, n := range []float64{1, 2, 5} {
			if 4*n*scale >= top {
				return n * scale
			}
		}
	}
}

func (s series) format(value float64) string {
	prefixes := []string{"", "k", "M", "G", "T"}
	if s.unit != "" {
		prefixes = []string{" ", " Ki", " Mi", " Gi", " Ti"}
	}
	for ; value >= s.base && len(prefixes) > 1; prefixes = prefixes[1:] {
		value /= s.base
	}
	return humanize.FtoaWithDigits(value, 1) + prefixes[0] + s.unit
}

// trend describes how the lag has changed in the last minute.
func trend(points []answer.Point) string {
	if len(points) < 2 {
		return "–"
	}
	last := points[len(points)-1]
	first := points[slices.IndexFunc(points, func(p answer.Point) bool { return last.Time.Sub(p.Time) <= time.Minute })]
	switch change := last.Lag - first.Lag; {
	case change > 0:
		return "↗ +" + count(change)
	case change < 0:
		return "↘ −" + count(-change)
	}
	return "steady"
}
