package keyplacement

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/partitioner"
	"github.com/trunkline-mq/trunkline/plugins/partitioner/partitionerrpc"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/broker/pluginpool"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// The reasons why a process that runs may not place keys.
var (
	errMoves    = errors.New("it would move keys")
	errUnsteady = errors.New("it gives different partitions for the same key")
	errUnproven = errors.New("its file or configuration has changed, and there are no answers to compare")

	errOtherConfig = errors.New("the topic has not accepted its configuration")
)

// verdict holds the result of checking one process against the current reference.
type verdict struct {
	process *pluginpool.Process
	refusal error  // it has given a wrong answer; this is final
	matched uint64 // the value of Topic.merges for which it has given the answers of the sample
	trusted bool   // only in results of judge
	survey
}

// survey has the answers of the other brokers, for a process with other digests than the reference.
type survey struct {
	of        catalog.Digests // the reference at that time
	at        time.Time
	witnesses []int32 // their processes have the reference's digests
	silent    []int32 // they may have such a process, or unknown keys
	brokers   int     // of the cluster
}

const (
	// surveyAge is the time after which Review repeats a survey.
	surveyAge = 2 * time.Second
	// askTime limits a question to another broker, which waits half as long for its plugin.
	askTime = 3 * time.Second
)

// judge compares a process with the sample, unless that was done. A process with other digests than the reference first
// gets the samples of the other brokers; with again, even if it has got them before. Concurrent calls may repeat that.
func (t *Topic) judge(ctx context.Context, until time.Time, p *pluginpool.Process, again bool) (verdict, error) {
	for t.trusted.Load() != p {
		t.mu.Lock()
		if t.verdict.process != p {
			t.verdict = verdict{process: p}
		}
		v, reference, merges := t.verdict, t.reference, t.merges
		differs := reference != p.Digests && reference != catalog.Digests{} // topics of earlier versions have none
		if !differs && v.matched == merges && v.refusal == nil {
			t.trusted.Store(p)
			t.damaged = false
		}
		t.mu.Unlock()
		switch {
		case v.refusal != nil:
			return v, v.refusal
		case differs && (again || v.of != reference):
			s := t.survey(ctx, reference)
			t.amend(p, func(v *verdict) { v.survey, again = s, false })
		case v.matched != merges:
			err := t.compare(ctx, until, p, t.entries())
			if errors.Is(err, errMoves) && !differs {
				err = fmt.Errorf("%w, with the same file and configuration; its answers must not depend on the process, the time or the machine", err)
			}
			if errors.Is(err, errMoves) {
				err = t.refuse(p, err)
			}
			if err != nil {
				return v, err
			}
			t.amend(p, func(v *verdict) { v.matched = merges })
		case differs:
			return v, nil
		}
		if ctx.Err() != nil {
			return v, context.Cause(ctx)
		}
	}
	return verdict{trusted: true}, nil
}

// amend changes the verdict, unless it is about another process by now.
func (t *Topic) amend(p *pluginpool.Process, change func(*verdict)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.verdict.process == p {
		change(&t.verdict)
	}
}

// takeOver makes the digests of a process the reference, if it has matched the sample and no broker has the present
// ones. A minority of the brokers may be silent if there is a sample, or if a reload has replaced the reference's process.
// No sample can vouch for another configuration.
func (t *Topic) takeOver(ctx context.Context, p *pluginpool.Process, v verdict) (tried bool) {
	t.mu.Lock()
	sampled, reloaded := len(t.sample.entries) > 0, t.successor == p.Digests
	hasConfig := p.HasConfigOf(t.reference)
	due := hasConfig && !v.trusted && len(v.witnesses) == 0 && !t.damaged && (len(v.silent) == 0 || 2*len(v.silent) < v.brokers && (sampled || reloaded))
	t.mu.Unlock()
	if due && !sampled && t.Since == 0 { // all samples may be lost; the logs have only records of this lineage
		stored, ok := t.set.host.StoredKeys(ctx, t.Name)
		err := t.compare(ctx, time.Now().Add(askTime), p, stored)
		if errors.Is(err, errMoves) {
			_ = t.refuse(p, err) // the next judge returns it
			return true
		}
		due = err == nil && (ok || reloaded)
	}
	if due {
		t.storeReference(ctx, v.of, p.Digests)
	}
	return due
}

// split returns the keys and the partitions of entries.
func split(entries []Entry) (keys partition.Keys, at []partition.ID) {
	for _, e := range entries {
		keys.Append(e.Key)
		at = append(at, e.Partition)
	}
	return keys, at
}

// compare returns errMoves unless a process accepts the topic's settings and gives some answers.
func (t *Topic) compare(ctx context.Context, until time.Time, p *pluginpool.Process, answers []Entry) error {
	if !t.settings.IsEmpty() {
		_, err := p.Plan(ctx, t.settings, partitioner.PlanRequest{Topic: t.Name, Partitions: t.Partitions})
		if refusal, ok := errors.AsType[*partitionerrpc.Refusal](err); ok {
			return fmt.Errorf("%w, because it refuses the topic's settings: %s", errMoves, refusal.Reason)
		}
		if err != nil {
			return err
		}
	}
	keys, want := split(answers)
	got := make([]partition.ID, len(want))
	if len(want) > 0 {
		if err := p.Assign(ctx, until, t.settings, t.request(&keys), got); err != nil {
			return err
		}
	}
	if n := CountMoved(want, got); n > 0 {
		return fmt.Errorf("%w: %d of %d sampled ones get other partitions than before", errMoves, n, len(want))
	}
	return nil
}

// CountMoved returns the number of keys with different partitions.
func CountMoved(from, to []partition.ID) (n int) {
	for i := range from {
		if from[i] != to[i] {
			n++
		}
	}
	return n
}

// refuse ends the use of a process for this topic, and returns the reason.
func (t *Topic) refuse(p *pluginpool.Process, why error) error {
	t.mu.Lock()
	first := t.verdict.process != p || t.verdict.refusal == nil
	if t.verdict.process == p || t.verdict.process == nil {
		t.verdict.process, t.verdict.refusal = p, cmp.Or(t.verdict.refusal, why)
	}
	t.trusted.CompareAndSwap(p, nil)
	t.mu.Unlock()
	if plugin, err := t.findPlugin(); first && err == nil {
		plugin.Blame(fmt.Errorf("topic %s: %w", t.Name, why))
	}
	return why
}

// survey exchanges samples with all other brokers, and asks whether their processes have some digests.
func (t *Topic) survey(ctx context.Context, reference catalog.Digests) (s survey) {
	q := Question{Lineage: t.Lineage, Sample: t.entries(), Digests: reference}
	var mu sync.Mutex
	var asks sync.WaitGroup
	others := t.set.host.Others()
	for id, incarnation := range others {
		asks.Go(func() {
			a, err := Answer{Unsure: true}, error(nil)
			if incarnation > 0 {
				a, err = t.set.ask(ctx, id, q)
			}
			t.merge(a.Sample)
			mu.Lock()
			defer mu.Unlock()
			if a.Matches {
				s.witnesses = append(s.witnesses, id)
			} else if err != nil || a.Unsure {
				s.silent = append(s.silent, id)
			}
		})
	}
	asks.Wait()
	slices.Sort(s.silent)
	s.of, s.at, s.brokers = reference, time.Now(), len(others)+1
	return s
}

// confirm decides about the answers of a process with other digests than the reference. The sample may lack the keys
// in which they differ. So while a broker has the reference's digests, it checks every answer, and confirmed is true.
func (t *Topic) confirm(ctx context.Context, c call, v verdict) (confirmed bool, err error) {
	for again := false; ; again = true {
		t.mu.Lock()
		q := Question{Lineage: t.Lineage, Digests: t.reference, Keys: c.keys}
		t.mu.Unlock()
		for _, id := range v.witnesses {
			a, err := t.set.ask(ctx, id, q)
			if err != nil || !a.Matches || len(a.Partitions) != len(c.to) {
				continue
			}
			if n := CountMoved(a.Partitions, c.to); n > 0 {
				return false, t.refuse(c.Process, fmt.Errorf("%w: %d of %d get other partitions than at broker %d", errMoves, n, len(c.to), id))
			}
			return true, nil
		}
		if err = t.unproven(c.Process, v); again || err == nil && len(v.witnesses) == 0 {
			return false, err
		}
		v, err = t.judge(ctx, c.until, c.Process, true)
		if err == nil && t.unproven(c.Process, v) != nil && t.takeOver(ctx, c.Process, v) {
			v, err = t.judge(ctx, c.until, c.Process, false)
		}
		if err != nil || v.trusted {
			return v.trusted, err
		}
	}
}

// unproven returns why a process may not place keys without a witness: it has another configuration, or there is no sample.
func (t *Topic) unproven(p *pluginpool.Process, v verdict) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch away := slices.Concat(v.silent, v.witnesses); {
	case !p.HasConfigOf(t.reference):
		return errOtherConfig
	case len(t.sample.entries) > 0:
		return nil
	case len(away) > 0:
		return fmt.Errorf("%w without the brokers %v", errUnproven, away)
	case t.damaged:
		return fmt.Errorf("%w, because the stored sample is damaged", errUnproven)
	}
	return fmt.Errorf("%w until its logs can be read and the metadata store has the new digests", errUnproven)
}

// storeReference replaces the digests of the topic, unless another broker was faster. A failure is retried by Set.Run.
func (t *Topic) storeReference(ctx context.Context, from, to catalog.Digests) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	store, err := t.set.host.Metadata(ctx)
	for err == nil {
		var meta catalog.Topic
		if meta, err = catalog.Get(ctx, store, t.Name); err != nil || LineageOf(&meta) != t.Lineage {
			break
		}
		if meta.Reference.Digests == from && meta.State == catalog.Live && meta.Grow == nil {
			meta.Reference.Digests = to
			if err = catalog.Update(ctx, store, &meta); errors.Is(err, catalog.ErrUnknown) { // it has changed meanwhile
				err = nil
				continue
			} else if err != nil {
				break
			}
			t.set.log.Info("the topic has taken the digests of this broker's partitioner", "topic", t.Name, "partitioner", t.Partitioner, "sha256", to.File)
		}
		t.follow(&meta)
		return
	}
	t.set.log.Debug("the digests of a partitioner were not stored", "topic", t.Name, "err", err)
}

// Agrees reports whether a process has the reference's digests and has given the answers of the sample.
func (t *Topic) Agrees(ctx context.Context, p *pluginpool.Process) bool {
	v, _ := t.judge(ctx, time.Now().Add(askTime), p, false)
	return v.trusted
}

// review judges a process without a publish, and stores its digests if that is due. With again it asks the other brokers.
func (t *Topic) review(ctx context.Context, p *pluginpool.Process, again bool) error {
	t.mu.Lock()
	reference, old := t.reference, time.Since(t.verdict.at) > surveyAge
	t.mu.Unlock()
	until := time.Now().Add(askTime)
	v, err := t.judge(ctx, until, p, again || old)
	if err != nil || t.takeOver(ctx, p, v) || reference != (catalog.Digests{}) {
		return err
	}
	// The topic is from an earlier version, whose keys are in no sample.
	stored, ok := t.set.host.StoredKeys(ctx, t.Name)
	if keys, to := split(stored); len(to) > 0 { // an earlier plan may have placed them
		err = t.assign(ctx, call{p, until, &keys, to})
	}
	if ok && !isAbsence(err) {
		t.storeReference(ctx, reference, p.Digests)
	}
	return err
}
