package crashtest

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs/crashfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// clean replaces the sealed segments [lo, hi) by one without every second batch.
func (w *world) clean(topic string, lo, hi int) {
	w.t.Helper()
	l := w.logs[topic]
	base, next := l.Segments()[lo].Base, l.Segments()[hi].Base
	err := l.Replace(w.ctx, base, next, func(to io.Writer) error {
		r, err := l.NewReader(w.ctx, max(base, l.LogStart()))
		for keep := false; err == nil && r.Offset() < next; keep = !keep {
			var b record.Batch
			if b, err = r.Next(w.ctx, next); err == nil && keep {
				_, err = to.Write(b)
			}
		}
		return err
	})
	if err != nil {
		w.t.Fatalf("clean %s: %v", topic, err)
	}
}

// swapPoints returns the points of some swaps, and for each swap the records before and after it.
func swapPoints(t *testing.T, o crashfs.Options) (points []point, outcomes map[string][2][]string) {
	outcomes = map[string][2][]string{}
	swap := func(name string, lo, hi int) step {
		return step{name, func(w *world) {
			l := w.logs["safe"]
			before, _ := read(w.ctx, l, l.LogStart(), l.End())
			w.clean("safe", lo, hi)
			after, err := read(w.ctx, l, l.LogStart(), l.End())
			if outcomes[name] = [2][]string{before, after}; err != nil || len(after) >= len(before) {
				w.t.Fatalf("%d of %d records are left: %v", len(after), len(before), err)
			}
		}}
	}
	settle := func(name string) step {
		return step{name + ", afterwards", func(w *world) {
			outcomes[name+", afterwards"] = [2][]string{outcomes[name][1], outcomes[name][1]}
			w.pass(3 * time.Second)
		}}
	}
	steps := []step{
		{"write with a journal", func(w *world) {
			w.m.journals.Store(true)
			w.create("safe", batch)
			for _, g := range slices.Concat(some, some) {
				w.put("safe", g...)
			}
			w.putJournaled("safe")
			w.put("safe", []int{1790})
		}},
		swap("segments with entries", 2, 5), settle("segments with entries"),
		{"trim inside the first segment", func(w *world) {
			if _, err := w.logs["safe"].Trim(w.ctx, 2); err != nil {
				w.t.Fatal(err)
			}
		}},
		swap("one segment", 0, 1), settle("one segment"),
		swap("all segments", 0, 3), settle("all segments"),
	}
	synctest.Test(t, func(t *testing.T) { points, _, _ = run(t, o, steps) })
	return slices.DeleteFunc(points, func(p point) bool { return outcomes[p.step][0] == nil }), outcomes
}

// crashSwap crashes a swap, and returns an error if the recovered log is wrong.
func crashSwap(t *testing.T, p point, seed uint64, outcomes [2][]string) (wrong error) {
	c := &checker{disk: p.disk.Crash(seed), book: p.book}
	synctest.Test(t, func(*testing.T) {
		if seed >= crashfs.Random {
			c.disk.StopAfter(int(seed % 60))
			c.tryRecovery()
			c.disk = c.disk.Crash(seed / 60)
		}
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		m, err := boot(ctx, c.disk, "after")
		if wrong = err; err != nil {
			return
		}
		defer m.kill()
		for _, h := range p.book {
			var l *logdir.Log
			var values []string
			if l, _, wrong = m.open(ctx, &h, nil); wrong == nil {
				values, wrong = read(ctx, l, l.LogStart(), l.End())
			}
			if wrong == nil && !slices.Equal(values, outcomes[0]) && !slices.Equal(values, outcomes[1]) {
				wrong = fmt.Errorf("%d records, and neither the %d before nor the %d after the swap", len(values), len(outcomes[0]), len(outcomes[1]))
			}
			files, _ := c.disk.ReadDir(filepath.Join(data, "logs", h.part.String()))
			for _, f := range files {
				if strings.HasSuffix(f.Name(), ".swap") || strings.HasPrefix(f.Name(), "scratch") {
					wrong = fmt.Errorf("%s is left", f.Name())
				}
			}
		}
	})
	return wrong
}

func TestCrashInASwapLeavesTheOldSegmentsOrTheNewOne(t *testing.T) {
	points, outcomes := swapPoints(t, crashfs.Options{Torn: true, Unordered: true})
	for i, p := range points {
		for _, seed := range seedsOf(i) {
			if err := crashSwap(t, p, seed, outcomes[p.step]); err != nil {
				t.Errorf("point %d, seed %d, %q, after %s: %v", i, seed, p.step, p.call, err)
			}
		}
	}
	t.Logf("%d points", len(points))
}

func TestLostSyncOfTheScratchFileIsNoticed(t *testing.T) {
	lie := func(c crashfs.Call) bool {
		return c.Op == "sync" && strings.HasPrefix(filepath.Base(c.Path), "scratch")
	}
	points, outcomes := swapPoints(t, crashfs.Options{Unordered: true, Lie: lie})
	if !slices.ContainsFunc(points, func(p point) bool { return crashSwap(t, p, crashfs.Nothing, outcomes[p.step]) != nil }) {
		t.Errorf("nothing was missing after %d points", len(points))
	}
}
