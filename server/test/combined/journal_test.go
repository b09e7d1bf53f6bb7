package combined

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
)

// journal is what has happened in one scenario.
type journal struct {
	events    []*event
	stepCount int
	counts    map[string]int // steps that took effect, by row
	finding   *finding       // nil if the scenario has passed
}

// event is a line in the list of steps.
type event struct {
	step         int
	time         time.Time
	topic        *topic // nil: it concerns all
	rows         []string
	text, result string
	isIdle       bool // it had nothing to do, or was refused as expected
}

func (e *event) String() string {
	name := ""
	if e.topic != nil {
		name = e.topic.name
	}
	line := fmt.Sprintf("%3d %s %-5s %s %s", e.step, e.time.UTC().Format("04:05.000"), name, strings.Join(e.rows, ", "), e.text)
	if e.result != "" {
		line += ": " + e.result
	}
	return line
}

func (j *journal) logf(t *topic, row, format string, args ...any) *event {
	e := &event{step: j.stepCount, time: time.Now(), topic: t, rows: []string{row}, text: fmt.Sprintf(format, args...)}
	j.events = append(j.events, e)
	return e
}

func (j *journal) count(rows ...string) {
	for _, row := range rows {
		j.counts[row]++
	}
}

// historyOf returns the events that may have affected a topic.
func (j *journal) historyOf(t *topic) []*event {
	return filter(j.events, func(e *event) bool { return !e.isIdle && (e.topic == nil || e.topic == t) })
}

// finding is a violation with its circumstances.
type finding struct {
	model.Violation
	topic   *topic
	row     string // the action that has shown it
	brokers int
	history []*event
}

// class is equal for findings that probably have the same cause.
func (f *finding) class() string {
	return fmt.Sprintf("%s (%s, seen by %s)", f.Symptom, f.topic.kind.name, f.row)
}

const shownStepsMax = 25

func (f *finding) String() string {
	lines := []string{f.class(), f.Detail}
	if len(f.Causes) > 0 {
		lines = append(lines, "rows that concern it: "+strings.Join(f.Causes, ", "))
	}
	lines = append(lines, fmt.Sprintf("brokers: %d; the faults and the last steps of %s:", f.brokers, f.topic.name))
	var events []*event // without the attempts between the first and the last of a step
	for i, e := range f.history {
		repeats := func(other *event) bool { return other.step == e.step && slices.Equal(other.rows, e.rows) }
		if !slices.ContainsFunc(f.history[:i], repeats) || !slices.ContainsFunc(f.history[i+1:], repeats) {
			events = append(events, e)
		}
	}
	for i, e := range events {
		if e.topic == nil || i >= len(events)-shownStepsMax {
			lines = append(lines, e.String())
		}
	}
	return strings.Join(lines, "\n")
}
