package ageclock

import (
	"context"
	"log/slog"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
)

type handClock struct{ elapsed, offset time.Duration }

func (c *handClock) Wall() time.Time        { return time.Unix(1e9, 0).Add(c.elapsed + c.offset) }
func (c *handClock) Elapsed() time.Duration { return c.elapsed }

func TestClockAcceptsAnotherTimeAfterADayOfSeveralProcesses(t *testing.T) {
	for _, offset := range []time.Duration{1000 * time.Hour, -1000 * time.Hour} {
		source := &handClock{}
		o := Options{Source: source, FS: vfs.OS(), Path: filepath.Join(t.TempDir(), "clock"), Logger: slog.New(slog.DiscardHandler)}
		err := vfs.WriteFile(o.FS, o.Path, []byte("damaged"), vfs.Synced)
		if err != nil {
			t.Fatal(err)
		}
		first := Open(o)
		first.confirm(t.Context(), func(context.Context) ([]Reading, bool) { return nil, true })
		first.save()
		source.offset = offset
		for _, want := range []time.Duration{offset.Abs(), 0} {
			c := Open(o)
			for range 13 * 60 {
				source.elapsed += saveEvery
				c.followBack()
			}
			c.save()
			if gap := c.Late().Sub(c.Early()); gap != want {
				t.Errorf("offset %s after %s: the times differ by %s, want %s", offset, source.elapsed, gap, want)
			}
		}
	}
}

func TestNewClockWaitsADayForABrokerWithATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{FS: vfs.OS(), Path: filepath.Join(t.TempDir(), "clock"), Logger: slog.New(slog.DiscardHandler)}
		Open(o)
		c := Open(o) // a restart confirms nothing
		began := time.Now()
		c.confirm(t.Context(), func(context.Context) ([]Reading, bool) {
			if c.Early().Unix() != 0 {
				t.Fatalf("ages count up to %s", c.Early())
			}
			return []Reading{c.Reading()}, false
		})
		if took := time.Since(began); took.Round(time.Hour) != 24*time.Hour || !c.Early().Equal(time.Now()) {
			t.Errorf("after %s, ages count up to %s", took, c.Early())
		}
	})
}
