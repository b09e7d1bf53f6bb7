package keyplacement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Topic places the keys of one lineage. It is safe for concurrent use.
//
// Calls of several connections are not combined. Most of a call's time is spent on waking the other process, and gRPC
// allocates a megabyte for each message above 32 KiB.
type Topic struct {
	Lineage
	settings partitioning.Settings
	set      *Set
	trusted  atomic.Pointer[pluginpool.Process] // it has the reference's digests, and has matched the sample
	spare    sync.Pool                          // holds *[]partition.ID
	told     map[int32]told                     // the sample last sent to each broker; only Set.Run uses it

	mu        sync.Mutex
	reference catalog.Digests
	version   metadata.Version // of the topic, for reference
	sample    sample
	inherited [][]byte        // the keys of the earlier lineage's sample, until placeInherited has placed them
	damaged   bool            // the stored sample could not be read, and no process has been trusted since
	added     uint64          // counts the changes of the sample by this broker
	merges    uint64          // counts those by other brokers, from 1
	successor catalog.Digests // of the process with which a reload has replaced one of the reference
	calls     uint64          // selects the keys to repeat
	verdict   verdict
}

// Assign stores the partition of the i-th key in to[i]. It waits for the plugin until a time. It appends two keys, and
// removes them again. After an error, which is definite, all partitions are partition.None.
func (t *Topic) Assign(ctx context.Context, until time.Time, keys *partition.Keys, to []partition.ID) *errcode.Error {
	plugin, err := t.findPlugin()
	if err == nil {
		err = plugin.Call(ctx, until, func(p *pluginpool.Process) error { return t.assign(ctx, call{p, until, keys, to}) })
	}
	if err == nil {
		return nil
	}
	for i := range to {
		to[i] = partition.None
	}
	hint := "try again, name a partition, or alter the topic's partitioner"
	switch {
	case plugin == nil:
		hint = t.remedy("to another partitioner")
	case errors.Is(err, errMoves) || errors.Is(err, errUnsteady) || errors.Is(err, errUnproven) || errors.Is(err, errOtherConfig):
		hint = t.remedy("at this broker" + t.set.host.Flag())
	case ctx.Err() == nil && !isAbsence(err):
		plugin.Blame(fmt.Errorf("topic %s: %w", t.Name, err))
	}
	return errcode.Wrap(errcode.PartitionerUnavailable, err,
		fmt.Sprintf("the partitioner of %s chose no partition: %v", t.Name, err), "nothing was written; "+hint)
}

// remedy names the two ways out for a broker without a process that may place keys.
func (t *Topic) remedy(how string) string {
	return fmt.Sprintf("restore file and configuration of partitioner/%s on this broker, "+
		"as they were or as others have them, and reload it, or alter the topic %s with accept_reorder=true", t.Partitioner, how)
}

// isAbsence reports whether err means a plugin that is down or slow, not an invalid answer.
func isAbsence(err error) bool {
	return errors.Is(err, pluginpool.ErrNoPartitioner) || errors.Is(err, partitionerrpc.ErrUnavailable) || errors.Is(err, partitionerrpc.ErrDeadline)
}

// config names the partitioner and the configuration of the reference.
func (t *Topic) config() pluginpool.ConfigID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return pluginpool.ConfigID{Partitioner: t.Partitioner, Digest: pluginpool.ConfigOf(t.reference)}
}

// findPlugin starts the plugin if necessary.
func (t *Topic) findPlugin() (Plugin, error) {
	p, ok := t.set.host.Partitioner(t.config())
	if !ok {
		return nil, fmt.Errorf("%s lacks partitioner/%s", t.set.host.Name(), t.Partitioner)
	}
	return p, nil
}

// call is one attempt to place keys.
type call struct {
	*pluginpool.Process
	until time.Time
	keys  *partition.Keys
	to    []partition.ID
}

func (t *Topic) assign(ctx context.Context, c call) error {
	v, err := t.judge(ctx, c.until, c.Process, false)
	if err == nil {
		err = t.ask(ctx, c)
	}
	confirmed := v.trusted
	if err == nil && !confirmed {
		confirmed, err = t.confirm(ctx, c, v)
	}
	if err == nil && confirmed { // other answers could make the right processes fail their check
		t.remember(ctx, c.keys, c.to)
	}
	return err
}

// ask calls a process. To find out whether its answers are stable, the call repeats one of its own keys and one of the
// sample.
func (t *Topic) ask(ctx context.Context, c call) error {
	p, keys := c.Process, c.keys
	n, blob := keys.Len(), len(keys.Blob)
	t.mu.Lock()
	t.calls++
	own, earlier := int(t.calls%uint64(n)), Entry{Partition: partition.None}
	if known := t.sample.entries; len(known) > 0 {
		earlier = known[t.calls%uint64(len(known))]
	}
	t.mu.Unlock()
	for i, key := range keys.All() {
		if i == own {
			keys.Append(key)
			if earlier.Partition == partition.None {
				earlier.Key = key
			}
			break
		}
	}
	keys.Append(earlier.Key)
	spare := t.spare.Get().(*[]partition.ID)
	defer t.spare.Put(spare)
	*spare = slices.Grow((*spare)[:0], n+2)[:n+2]
	got := *spare
	err := p.Assign(ctx, c.until, t.settings, t.request(keys), got)
	keys.Blob, keys.Lengths = keys.Blob[:blob], keys.Lengths[:n]
	switch {
	case err != nil:
		return err
	case got[n] != got[own]:
		return t.refuse(p, fmt.Errorf("%w: %d and %d within one call", errUnsteady, got[own], got[n]))
	case earlier.Partition != partition.None && got[n+1] != earlier.Partition:
		return t.refuse(p, fmt.Errorf("%w: %d earlier and %d now", errUnsteady, earlier.Partition, got[n+1]))
	}
	copy(c.to, got[:n])
	return nil
}

func (l Lineage) request(keys *partition.Keys) partitioner.AssignRequest {
	return partitioner.AssignRequest{Topic: l.Name, Partitions: l.Partitions, Keys: keys}
}

const (
	// missesMax is the number of keys of a call that leave a full sample as it is, after which the others are passed over.
	missesMax = 8
	// urgentKeys is the size of a sample below which a publish waits for its file, at most for saveWait.
	urgentKeys = 16
	saveWait   = 250 * time.Millisecond
)

// remember offers placed keys to the sample. For a full one, it begins at another key with each call.
func (t *Topic) remember(ctx context.Context, keys *partition.Keys, to []partition.ID) {
	t.mu.Lock()
	first, before, urgent := int(t.calls%uint64(len(to))), t.added, len(t.sample.entries) < urgentKeys
	if !t.sample.full {
		first = 0
	}
	misses := 0
	for i, key := range keys.All() {
		if i < first {
			continue
		}
		if t.sample.add(key, to[i]) {
			t.added++
		} else if misses++; misses >= missesMax && t.sample.full {
			break
		}
	}
	changed := t.added != before
	t.mu.Unlock()
	if !changed {
		return
	}
	saved := t.set.files.saveLater(t, urgent)
	if urgent {
		raise(t.set.due)
		select {
		case <-saved:
		case <-time.After(saveWait):
		case <-ctx.Done():
		}
	}
}

// entries returns a copy of the sample.
func (t *Topic) entries() []Entry {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.sample.entries)
}

// SampledKeys returns the keys of the sample, and those that are about to enter it.
func (t *Topic) SampledKeys() [][]byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	return append(keysOf(t.sample.entries), t.inherited...)
}

func keysOf(entries []Entry) (keys [][]byte) {
	for _, e := range entries {
		keys = append(keys, e.Key)
	}
	return keys
}

// placeInherited adds the keys of the earlier lineage to the sample, if a process is trusted. Otherwise nothing would check a
// new version of the plugin until the next publishes.
func (t *Topic) placeInherited(ctx context.Context, p *pluginpool.Process) {
	var keys partition.Keys
	t.mu.Lock()
	for _, key := range t.inherited[:min(len(t.inherited), sampleKeysMax)] {
		keys.Append(key)
	}
	t.mu.Unlock()
	if keys.Len() == 0 || !t.Agrees(ctx, p) {
		return
	}
	err := t.assign(ctx, call{p, time.Now().Add(askTime), &keys, make([]partition.ID, keys.Len())})
	if !isAbsence(err) { // the new settings may refuse some of these keys
		t.mu.Lock()
		defer t.mu.Unlock()
		t.inherited = nil
	}
}

// merge adds the sample of another broker. If that has new keys, the process is checked again.
func (t *Topic) merge(entries []Entry) {
	t.mu.Lock()
	changed := t.sample.merge(entries, t.Partitions)
	if changed {
		t.merges++
		t.trusted.Store(nil)
	}
	t.mu.Unlock()
	if changed {
		t.set.files.saveLater(t, false)
	}
}

// follow takes the reference from a version of the topic, unless it has a newer one.
func (t *Topic) follow(meta *catalog.Topic) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if meta.Version < t.version {
		return
	}
	if t.version = meta.Version; t.reference != meta.Reference.Digests {
		if t.reference != (catalog.Digests{}) || !errors.Is(t.verdict.refusal, errUnsteady) {
			t.verdict = verdict{}
		}
		t.reference = meta.Reference.Digests
		t.trusted.Store(nil)
	}
}
