package records

import (
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

func TestHeadersOfALineNeedLittleMemory(t *testing.T) {
	withHeader := func(nameBytes, values int) string {
		return `{"value":"","headers":{"` + strings.Repeat("n", nameBytes) + `":[` + strings.Repeat(`"",`, values) + `""]}}`
	}
	for name, c := range map[string]struct {
		line    string
		refused bool
	}{
		"a long name with many values": {withHeader(20_000, 5_000), true},
		"very many values":             {withHeader(1, 300_000), true},
		"commas in a value":            {`{"value":"\"` + strings.Repeat(",", 50_000) + `"}`, false},
	} {
		l := Log{PayloadMax: 1 << 20}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := l.prepareLine(Message{Topic: "t", Value: []byte(c.line)}, LineIsRecord)
		runtime.ReadMemStats(&after)
		if (err != nil) != c.refused || err != nil && err.Code != errcode.TooLarge {
			t.Errorf("%s: %v", name, err)
		}
		if used := after.TotalAlloc - before.TotalAlloc; used > 16<<20 {
			t.Errorf("%s: %d bytes", name, used)
		}
	}
}

func TestHeadersOfTheRequestAndOfALineShareOneLimit(t *testing.T) {
	const line = `{"value":"","headers":{"a":["1","2"]}}`
	l := Log{PayloadMax: 1 << 20}
	for _, c := range []struct {
		format    LineFormat
		count     int
		isRefused bool
	}{
		{LineIsValue, record.HeadersMax, false},
		{LineIsValue, record.HeadersMax + 1, true},
		{LineIsRecord, record.HeadersMax - 2, false},
		{LineIsRecord, record.HeadersMax - 1, true},
	} {
		m := Message{Topic: "t", Value: []byte(line), Headers: slices.Repeat([]string{"b: 1"}, c.count)}
		if _, err := l.prepareLine(m, c.format); (err != nil) != c.isRefused || err != nil && err.Code != errcode.TooLarge {
			t.Errorf("format %d with %d headers: %v", c.format, c.count, err)
		}
	}
}
