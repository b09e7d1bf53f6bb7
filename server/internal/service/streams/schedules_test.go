package streams

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestSchedulesAreNotAllowedUnderDefaultRetention(t *testing.T) {
	day := setting.Preset{"retention.time": "1d"}
	size := setting.Preset{"retention.time": "-1", "retention.bytes": "1GiB"}
	for name, row := range map[string]struct {
		settings, defaults, earlier setting.Preset
		stream                      storedStream
		newAge                      time.Duration
		isRefused                   bool
	}{
		"seven days":        {isRefused: true},
		"present default":   {settings: day, defaults: day, isRefused: true},
		"earlier default":   {settings: day, earlier: day, isRefused: true},
		"default size":      {settings: size, defaults: size, isRefused: true},
		"chosen time":       {settings: day},
		"chosen size":       {settings: size},
		"chosen by update":  {newAge: time.Hour},
		"created as stream": {stream: storedStream{Created: time.Now()}},
		"already allowed":   {stream: storedStream{Config: StreamConfig{AllowSchedules: true}}},
	} {
		topic := &broker.Topic{Meta: catalog.Topic{Name: "t", Partitions: 1, Stream: row.stream.encode()}}
		topic.Set = row.settings.Fill(setting.Defaults(), nil)
		topic.Meta.DefaultTime = row.earlier["retention.time"]
		next := configOf(topic)
		next.AllowSchedules = true
		next.MaxAge += int64(row.newAge)
		if fault := checkScheduleRetention(topic, &next, row.defaults); (fault != nil) != row.isRefused {
			t.Errorf("%s: got %v", name, fault)
		}
	}
}
