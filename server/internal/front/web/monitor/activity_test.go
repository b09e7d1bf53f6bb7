package monitor

import (
	"fmt"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trunkline-mq/trunkline/protocol/answer"
)

type collectFunc func(samples)

func (collectFunc) Describe(chan<- *prometheus.Desc)       {}
func (f collectFunc) Collect(out chan<- prometheus.Metric) { f(out) }

func TestOnlyTheBusiestTopicsHaveMetrics(t *testing.T) {
	a := answer.Activity{Topics: make(map[string]answer.TopicActivity)}
	for i := range topicsMax + 3 {
		a.Topics[fmt.Sprintf("%04d", i)] = answer.TopicActivity{WrittenBytes: int64(i)}
	}
	all := prometheus.NewRegistry()
	all.MustRegister(collectFunc(func(out samples) { out.activity(a, nil) }))
	families, err := all.Gather()
	if err != nil || len(families) != 5 {
		t.Fatal(len(families), err)
	}
	for _, f := range families {
		if first := f.Metric[0]; f.GetName() == "trunkline_topics_without_metrics" {
			if first.Gauge.GetValue() != 3 {
				t.Errorf("left out: %v", first)
			}
		} else if len(f.Metric) != topicsMax || first.Label[0].GetValue() != "0003" {
			t.Errorf("%s has %d series, from %v", f.GetName(), len(f.Metric), first)
		}
	}
}
