package bulk

import (
	"fmt"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/clients/go/tlfake"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
)

func TestPublishOnceRetriesOnlyInTheOrderOfEachKey(t *testing.T) {
	for name, row := range map[string]struct {
		code     errcode.Code
		failures int    // how many of the first requests fail
		keys     string // one letter for each record
		want     string // the offset of each record, or x for a failure
	}{
		"all fail":               {errcode.StorageUnavailable, 3, "aaa", "0 1 2"},
		"a retry fails too":      {errcode.StorageUnavailable, 4, "aaa", "0 1 2"},
		"overtaken by its key":   {errcode.StorageUnavailable, 2, "aaa", "x x 0"},
		"overtaken by other key": {errcode.StorageUnavailable, 2, "aab", "1 2 0"},
		"one key is overtaken":   {errcode.StorageUnavailable, 2, "abb", "1 x 0"},
		"unknown outcomes":       {errcode.Timeout, 2, "aa", "0 1"},
		"unknown and overtaken":  {errcode.Timeout, 1, "aa", "x 0"},
		"permanent failure":      {errcode.StorageFull, 1, "ab", "x 0"},
	} {
		t.Run(name, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			server, err := tlfake.New()
			must(err)
			defer func() { _ = server.Close() }()
			c, err := trunkline.Dial(t.Context(), server.Address())
			must(err)
			p, err := New(c, Options{Acks: trunkline.AcksAll, Exact: true})
			must(err)
			defer p.Close()
			must(c.CreateTopic(t.Context(), "t", trunkline.TopicConfig{}))

			server.Fail(row.code, row.failures)
			var got []string
			done := func(ack trunkline.Ack, err error) {
				if err != nil {
					got = append(got, "x")
					return
				}
				got = append(got, fmt.Sprint(ack.Offset))
			}
			for i, key := range []byte(row.keys) {
				id := trunkline.Header{Name: jetstream.IDHeader, Value: fmt.Append(nil, i)}
				m := trunkline.Message{Key: []byte{key}, Value: []byte("v"), Headers: []trunkline.Header{id}}
				must(p.PublishOnce(t.Context(), "t", &m, done))
			}
			must(p.Flush(t.Context()))
			if strings.Join(got, " ") != row.want {
				t.Errorf("got %v, want %s", got, row.want)
			}
		})
	}
}
