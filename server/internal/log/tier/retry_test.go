package tier

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/objects"
)

func TestRetrierEndsInTime(t *testing.T) {
	errBusy := errors.New("busy")
	answerAfter := func(d time.Duration, err error) attempt {
		return func(ctx context.Context, _ progressWatch) error { return cmp.Or(backoff.Sleep(ctx, d), err) }
	}
	for name, row := range map[string]struct {
		try      attempt
		want     error
		attempts []int // of consecutive requests
	}{
		"refusal":    {answerAfter(0, objects.ErrDenied), objects.ErrDenied, []int{1}},
		"full store": {answerAfter(0, objects.ErrFull), objects.ErrFull, []int{1}},
		"outage":     {answerAfter(0, errBusy), errBusy, []int{attemptsMax, attemptsInOutage}},
		"silence":    {answerAfter(time.Hour, nil), errStalled, []int{2, 2}},
		"slow store": {answerAfter(10*time.Second, nil), nil, []int{2, 1, 1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var r retrier
			for _, want := range row.attempts {
				began := time.Now()
				attempts := 0
				err := r.run(t.Context(), func(ctx context.Context, watch progressWatch) error {
					attempts++
					return row.try(ctx, watch)
				})
				if !errors.Is(err, row.want) || attempts != want || time.Since(began) > 20*time.Second {
					t.Errorf("%s: %v after %d attempts and %v", name, err, attempts, time.Since(began))
				}
			}
		})
	}
}

func TestSlowTransferContinuesWhileItProgresses(t *testing.T) {
	for name, row := range map[string]struct {
		wrap  func(progressWatch, io.Reader) io.Reader
		drain time.Duration // between the last read and the answer
	}{
		"upload":   {progressWatch.sending, time.Minute},
		"download": {progressWatch.receiving, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			err := watchProgress(t.Context(), 1, func(ctx context.Context, watch progressWatch) error {
				body := row.wrap(watch, bytes.NewReader(make([]byte, 1<<20)))
				for range 1 << 10 {
					<-time.After(time.Second)
					_, _ = io.CopyN(io.Discard, body, 1<<10)
				}
				return backoff.Sleep(ctx, row.drain)
			})
			if err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
