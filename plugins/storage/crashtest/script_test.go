package crashtest

import (
	"errors"
	"syscall"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/internal/system/vfs/faultfs"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/protocol/journal"
)

// step is a piece of the script.
type step struct {
	name string
	do   func(w *world)
}

// segmentBytes is small, so that a few groups fill a segment.
const segmentBytesMax = 1800

var (
	batch = logdir.Settings{SegmentBytes: segmentBytesMax}
	never = logdir.Settings{SegmentBytes: segmentBytesMax, Sync: logdir.Sync{Mode: logdir.SyncNever}}
	often = logdir.Settings{SegmentBytes: segmentBytesMax, Sync: logdir.Sync{Mode: logdir.SyncInterval, Interval: 200 * time.Millisecond}}
)

// some are groups that differ in size: below a sector, over several, of several batches; three of them do not fit into
// one segment.
var some = [][][]int{{{40}}, {{300, 20}, {10}}, {{700}}, {{1}, {2}, {900, 3}}, {{500, 500}}, {{120}}}

// fill appends some groups to both topics.
func fill(w *world) {
	for _, g := range some {
		w.put("safe", g...)
		w.put("lazy", g...)
	}
}

// script is what happens between the first start and the last end.
func script() []step {
	return []step{
		{"create two topics", func(w *world) {
			w.create("safe", batch)
			w.create("lazy", never)
		}},
		{"append, with rolls", fill},
		{"notes, indexes, checkpoints", func(w *world) { w.pass(3 * time.Second) }},
		{"sync", func(w *world) { w.sync("lazy") }},
		{"the plugin is killed", func(w *world) {
			w.put("safe", []int{60})
			w.put("lazy", []int{60})
			w.restartPlugin(false)
		}},
		{"append after re-adoption", fill},
		{"the plugin is restarted", func(w *world) { w.restartPlugin(true) }},
		{"the disk is full at a write", func(w *world) {
			w.m.core.Inject(isFull(logFiles(faultfs.Write), 600)) // the first batch fits
			w.refuse("safe", []int{30}, []int{800})
			w.refuse("safe", []int{10}) // without trying
			w.pass(3 * time.Second)     // the plugin finds room
			w.put("safe", []int{70})
		}},
		{"the disk is full at a roll", func(w *world) {
			w.m.plugin.Inject(isFull(faultfs.On(faultfs.Rename, "*.spare"), 0))
			w.refuse("safe", []int{1790})
			w.pass(3 * time.Second)
			w.put("safe", []int{1790})
		}},
		{"trim inside a segment", func(w *world) {
			h := w.history("safe")
			w.trim("safe", h.bases[len(h.bases)/2]+1)
			w.put("safe", []int{80})
		}},
		{"retention by size", func(w *world) { w.expire("lazy", 0, 2*segmentBytesMax) }},
		{"both processes are killed", func(w *world) { w.restart(false) }},
		{"append after recovery", fill},
		{"alter to sync by interval", func(w *world) {
			w.alter("lazy", often)
			w.put("lazy", []int{90}, []int{5})
			end := w.history("lazy").end()
			w.pass(2 * time.Second)
			w.change("lazy", func(h *history) { h.durable = end })
		}},
		{"alter to sync by batch", func(w *world) {
			w.put("lazy", []int{400})
			w.alter("lazy", batch)
			w.put("lazy", []int{90})
		}},
		{"retention by time", func(w *world) {
			w.pass(2 * time.Minute)
			w.expire("safe", time.Minute, -1)
		}},
		{"truncate in the last segment", func(w *world) {
			w.put("safe", []int{30}, []int{40}, []int{50})
			w.pass(3 * time.Second) // the recovery point passes what goes
			w.truncate("safe", 2)
			w.put("safe", []int{600})
		}},
		{"truncate across segments", func(w *world) {
			fill(w)
			w.pass(3 * time.Second)
			w.truncate("lazy", 7)
			w.put("lazy", []int{77})
		}},
		{"alter to no sync", func(w *world) {
			w.alter("lazy", never)
			w.put("lazy", []int{33}, []int{900})
		}},
		{"a failed sync", func(w *world) {
			w.m.core.Inject(faultfs.Fault{Match: logFiles(faultfs.Sync), Err: syscall.EIO})
			if err := w.append("safe", []int{100}, []int{600}); !errors.Is(err, logio.ErrUnknown) {
				w.t.Fatalf("append with a failed sync: %v", err)
			}
			w.recoverFence()
		}},
		{"append after the fence", fill},
		{"delete and create again", func(w *world) {
			w.delete("safe")
			w.create("safe", batch)
			w.put("safe", []int{25})
			w.pass(3 * time.Second)
		}},
		{"append to the new topic", fill},
		{"close and open", func(w *world) { w.restart(true) }},
		{"append after a clean start", fill},
	}
}

// journalScript has what must not go wrong while the journal has entries.
func journalScript() []step {
	both := func(w *world) {
		w.putJournaled("safe")
		w.putJournaled("lazy")
	}
	failAt := func(match func(faultfs.Call) bool, then func(w *world)) func(w *world) {
		return func(w *world) {
			both(w)
			w.pass(0)
			w.m.core.Inject(faultfs.Fault{Match: match, Err: syscall.EIO})
			then(w)
			w.recoverFence()
		}
	}
	return []step{
		{"create two topics", func(w *world) {
			w.journals = true
			w.m.journals.Store(true)
			w.create("safe", batch)
			w.create("lazy", batch)
			both(w)
		}},
		{"append, with rolls and a full journal", fill},
		{"a checkpoint by time", func(w *world) {
			both(w)
			w.pass(7 * time.Second)
		}},
		{"truncate what the journal has, and write less there", func(w *world) {
			both(w)
			w.truncate("safe", 3)
			w.put("safe", []int{5})
		}},
		{"trim a segment with entries", func(w *world) {
			w.putJournaled("safe")
			w.put("safe", []int{1790})
			w.trim("safe", w.history("safe").end()-1)
		}},
		{"the plugin is killed", func(w *world) {
			both(w)
			w.restartPlugin(false)
		}},
		{"a failed sync of the journal", failAt(faultfs.On(faultfs.Sync, journal.Name), func(w *world) {
			if err := w.append("lazy", []int{9}); !errors.Is(err, logio.ErrUnknown) {
				w.t.Fatalf("append with a failed sync: %v", err)
			}
		})},
		{"both processes are killed", func(w *world) {
			both(w)
			w.restart(false)
		}},
		{"a failed sync in a checkpoint", failAt(logFiles(faultfs.Sync), func(w *world) { w.pass(6 * time.Second) })},
		{"alter to no sync and back", func(w *world) {
			both(w)
			w.alter("lazy", never)
			w.put("lazy", []int{33})
			w.alter("lazy", batch)
		}},
		{"delete and create again", func(w *world) {
			both(w)
			w.delete("safe")
			w.create("safe", batch)
			both(w)
		}},
		{"an idle journal is removed", func(w *world) {
			if w.pass(2 * time.Minute); isMarked(w.m.disk) {
				w.t.Error("the journal is still in use")
			}
		}},
		{"close and open", func(w *world) {
			both(w)
			if w.restart(true); isMarked(w.m.disk) {
				w.t.Error("the journal is still in use")
			}
		}},
	}
}

// growthScript replaces a journal that has entries with a larger one, and then with a small one again.
func growthScript() []step {
	write := func(w *world) { // more than a half of the small journal
		for range 4 {
			w.put("safe", []int{1100})
			w.pass(0)
		}
		w.putJournaled("safe")
	}
	return []step{
		{"create a topic", func(w *world) {
			w.m.journals.Store(true)
			w.m.grows.Store(true)
			w.create("safe", logdir.Settings{SegmentBytes: 1 << 20})
			w.putJournaled("safe")
		}},
		{"the journal grows", func(w *world) {
			write(w)
			if !hasGrownJournal(w.m.disk) {
				w.t.Error("the journal has not grown")
			}
		}},
		{"write to blocks that were only allocated", write},
		{"write to the second half", func(w *world) {
			w.pass(7 * time.Second)
			write(w)
		}},
		{"the journal shrinks", func(w *world) {
			w.m.grows.Store(false)
			w.pass(7 * time.Second)
			w.putJournaled("safe")
			if hasGrownJournal(w.m.disk) {
				w.t.Error("the journal is still large")
			}
		}},
	}
}
