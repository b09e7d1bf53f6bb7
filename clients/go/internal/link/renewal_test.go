package link

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/clients/go/internal/fault"
)

func TestRenewalSchedulesAuth(t *testing.T) {
	const never = 1 << 30
	session := Answer{Data: []byte(`{"session":{"remaining_ms":64000}}`)}
	for _, c := range []struct {
		name                string
		info                Answer
		failures, refusals  int // of the first calls of the token function, and of the first AUTH requests
		isUnread, isHanging bool
		seconds             time.Duration
		want                string // the seconds at which AUTH is sent
	}{
		{name: "at half of the remaining time", info: session, seconds: 100, want: "32 64 96"},
		{name: "token function fails", info: session, failures: 2, seconds: 100, want: "56 88"},
		{name: "token function hangs", info: session, isHanging: true, seconds: 100},
		{name: "server refuses", info: session, refusals: 1, seconds: 100, want: "32 48 80"},
		{name: "pauses have a floor", info: session, refusals: never, seconds: 64, want: "32 48 56 60 62 63 63.5 63.75 63.875 63.975"},
		{name: "answers are not read", info: session, isUnread: true, seconds: 81, want: "32 48 56 60 62 63 63.5 63.75 63.875 63.975 64.075 72.075 80.075"},
		{name: "login does not expire", info: Answer{Data: []byte(`{"name":"al"}`)}, seconds: 100},
		{name: "server lacks USER INFO", info: Answer{Err: errors.New("bad verb")}, seconds: 100},
		{name: "USER INFO fails temporarily", info: Answer{Err: fault.ErrLink}, seconds: 2, want: "1 2"},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				opt := &Options{Log: slog.New(slog.DiscardHandler), Token: func(ctx context.Context) (string, error) {
					if c.isHanging {
						<-ctx.Done()
					}
					c.failures--
					if c.failures >= 0 {
						return "", fault.ErrNoToken
					}
					return "t", ctx.Err()
				}}
				start := time.Now()
				var sent []string
				r := NewRenewal(opt, func(request string, done func(Answer)) {
					if request == "USER INFO" {
						done(c.info)
						return
					}
					sent = append(sent, fmt.Sprint(time.Since(start).Seconds()))
					if len(sent) <= c.refusals {
						done(Answer{Err: fault.ErrNotAllowed})
					} else if !c.isUnread {
						done(Answer{})
					}
				})
				ctx, cancel := context.WithTimeout(t.Context(), c.seconds*time.Second+time.Millisecond)
				defer cancel()
				r.Run(ctx)
				if got := strings.Join(sent, " "); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
			})
		})
	}
}
