package relay

import (
	"bufio"
	"context"
	"encoding/json"
	"io"
	"net"
	"reflect"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/trunkline-mq/trunkline/protocol/errcode"
)

// piped is a Dialer whose connection exists already.
type piped struct{ nc net.Conn }

func (p piped) Dial(context.Context, Target) (net.Conn, error) { return p.nc, nil }
func (piped) Connect() []byte                                  { return []byte("{}") }

func TestCallReportsWhetherTheCommandWasSent(t *testing.T) {
	const ok = "+OK\r\n"
	tests := []struct {
		name       string
		answers    []string // to CONNECT and to the command; after fewer, the broker disconnects
		want       Reply
		sent, lost bool
	}{
		{"text", []string{ok, "+OK billing\r\n"}, Reply{Result: "billing"}, true, false},
		{"JSON", []string{ok, "DATA 2\r\n{}\r\n"}, Reply{Result: json.RawMessage("{}")}, true, false},
		{"refusal", []string{ok, "-ERR BAD_ARGS 'wrong; fix it; now'\r\n"}, Reply{Refusal: errcode.New(errcode.BadArgs, "wrong", "fix it; now")}, true, false},
		{"disconnect before the command", nil, Reply{}, false, true},
		{"disconnect after the command", []string{ok}, Reply{}, true, true},
		{"silence after the command", []string{ok, "PING\r\n"}, Reply{}, true, true},
	}
	for _, tt := range tests {
		synctest.Test(t, func(t *testing.T) {
			ours, theirs := net.Pipe()
			var broker sync.WaitGroup
			defer broker.Wait()
			broker.Go(func() {
				defer func() { _ = theirs.Close() }()
				in := bufio.NewScanner(theirs)
				for i := 0; in.Scan() && i < len(tt.answers); i++ {
					_, _ = io.WriteString(theirs, tt.answers[i])
				}
			})
			got, sent, err := Call(t.Context(), Target{}, piped{ours}, []string{"GROUP", "LIST"})
			if !reflect.DeepEqual(got, tt.want) || sent != tt.sent || (err != nil) != tt.lost {
				t.Errorf("%s: got %+v, %v, %v", tt.name, got, sent, err)
			}
		})
	}
}
