package console

import (
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/service"
)

// chart is a line over time. Its coordinates are percentages of the plot, so that it fits any width.
type chart struct {
	Title, Tone, Now string
	Strokes          []stroke
	X, Y, Tips       []label // empty: there is no history
	TipWidth         float64
}

// stroke has the points of a part of the line.
type stroke struct {
	Line, Area string
	IsPartial  bool // the true values may be higher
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
	isLag       bool
}

var (
	recordSeries = series{title: "Records per second", value: func(p answer.Point) float64 { return p.Records }, base: 1000}
	byteSeries   = series{title: "Bytes per second", tone: "note", value: func(p answer.Point) float64 { return p.Bytes }, base: 1024, unit: "B"}
	lagSeries    = series{title: "Lag in records", tone: "warn", value: func(p answer.Point) float64 { return float64(p.Lag) }, base: 1000, isLag: true}
)

// charts are drawn from one history.
type charts struct {
	All        []chart
	Err        *errcode.Error
	Incomplete bool
	points     []answer.Point
}

func (v *visit) charts(of service.Resource, all ...series) charts {
	history, err := v.client.Monitor().History(v.r.Context(), of)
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
	c.X, c.Now = append(c.X, label{100, "now"}), s.describe(last)

	x := func(p answer.Point) float64 {
		return round(max(0, 100-100*last.Time.Sub(p.Time).Minutes()/float64(minutes)))
	}
	for run := range s.runs(points) {
		var line strings.Builder
		for _, p := range run {
			fmt.Fprintf(&line, "%g,%g ", x(p), round(100-100*s.value(p)/(steps*step)))
		}
		area := fmt.Sprintf("%g,100 %s%g,100", x(run[0]), &line, x(run[len(run)-1]))
		c.Strokes = append(c.Strokes, stroke{line.String(), area, s.certaintyOf(run[0]) == partialValue})
	}
	perTip := (len(points) + tipsMax - 1) / tipsMax
	c.TipWidth = round((100 - x(points[0])) * float64(perTip) / float64(len(points)-1))
	for part := range slices.Chunk(points[1:], perTip) {
		p := part[len(part)-1]
		c.Tips = append(c.Tips, label{round(x(p) - c.TipWidth), p.Time.UTC().Format(time.TimeOnly) + " UTC: " + s.describe(p)})
	}
	return c
}

// certainty is how much of a value is known.
type certainty uint8

const (
	exactValue certainty = iota
	partialValue
	unknownValue
)

func (s series) certaintyOf(p answer.Point) certainty {
	switch {
	case !s.isLag || !p.LagUnknown:
		return exactValue
	case p.Lag > 0:
		return partialValue
	}
	return unknownValue
}

// runs splits points where their certainty changes, and leaves out the unknown ones.
func (s series) runs(points []answer.Point) iter.Seq[[]answer.Point] {
	return func(yield func([]answer.Point) bool) {
		first := 0
		for i, p := range points {
			if i+1 < len(points) && s.certaintyOf(points[i+1]) == s.certaintyOf(p) {
				continue
			}
			if s.certaintyOf(p) != unknownValue && !yield(points[first:i+1]) {
				return
			}
			first = i + 1
		}
	}
}

func (s series) describe(p answer.Point) string {
	switch s.certaintyOf(p) {
	case unknownValue:
		return "unknown"
	case partialValue:
		return "at least " + s.format(s.value(p))
	}
	return s.format(s.value(p))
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
	case first.LagUnknown || last.LagUnknown:
		return "–"
	case change > 0:
		return "↗ +" + count(change)
	case change < 0:
		return "↘ −" + count(-change)
	}
	return "steady"
}
