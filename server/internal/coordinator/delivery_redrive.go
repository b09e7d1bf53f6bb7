package coordinator

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/coordinator/deadletter"
)

// Redrive has a group receive the records again that it has given up and stored as dead letters. Each dead letter
// counts once. The change is stored when Redrive returns. The letters of an earlier topic wait unless mayRead allows
// the topic with the letters, for the group's owner.
func (c *Coordinator) Redrive(ctx context.Context, r request.Redrive, mayRead func(owner, topic string) bool) (answer.Redriven, *errcode.Error) {
	name := r.Name
	dryRun := r.DryRun
	result := answer.Redriven{Group: name, DryRun: dryRun}
	g, fault := c.groups.find(ctx, name)
	if fault != nil {
		return result, fault
	}
	if !dryRun {
		done, fault := g.admitAlteration()
		if fault != nil {
			return result, fault
		}
		defer done()
		g.admin.Lock() // the settings must stay
		defer g.admin.Unlock()
	}
	release, err := g.progress.reserveLetters(ctx)
	if err != nil {
		return result, errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the dead letters of group %s are being stored or read", name), "try again")
	}
	defer release()
	var scan deadletter.Scan
	g.mu.Lock()
	topic := g.set.Records.DeadLetter
	owner := g.meta.Owner
	givenUp := g.delivered.statusLocked().givenUp
	had := topic == "" && givenUp > 0
	if topic != "" {
		if g.state.HasBegun() { // a topic may have been created again just now
			g.updateTopicsLocked(time.Now())
		}
		rules := g.set.Records.Rules
		scan = deadletter.Scan{Box: g.sender.letters.boxLocked(), Hash: func(r *record.Record) uint64 { return hashKey(&rules, r) }}
	}
	g.mu.Unlock()
	if had {
		return result, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s has no dead-letter topic now, but has given up on records", name),
			"if it had a topic then, set dead_letter=<that topic> with GROUP ALTER, and try again; otherwise move back to them with GROUP SEEK")
	}
	if topic == "" {
		return result, errcode.New(errcode.BadSetting, fmt.Sprintf("group %s stores no dead letters", name),
			"set dead_letter=<topic> with GROUP ALTER before records fail")
	}
	if fault := scan.Read(ctx); fault != nil {
		return result, fault
	}
	stored := make(chan *errcode.Error, 1)
	run := redrive{sender: g.sender, scan: &scan, result: &result, givenUp: givenUp, taken: make(map[group.Position]bool)}
	run.mayInherit = mayRead(owner, topic)
	if fault := run.limitTo(r.Expect); fault != nil {
		return result, fault
	}
	if dryRun {
		result.Preview = run.preview(len(scan.Letters) - run.later)
		result.Oldest = oldestLetters(scan.Letters)
	}
	run.apply(func(err *errcode.Error) { stored <- err })
	if fault := <-stored; fault != nil || dryRun {
		return result, fault
	}
	c.env.log.Info("a consumer group receives failed records again", "group", name, "records", result.Records, "deleted", result.Deleted)
	return result, nil
}

// oldestLetters returns the first letter of each partition. A scan has the letters of a partition together and in order.
func oldestLetters(letters []deadletter.Letter) (all []answer.PartitionPosition) {
	for i, l := range letters {
		if i == 0 || letters[i-1].At.ID != l.At.ID {
			all = append(all, answer.PartitionPosition{Topic: l.At.Topic, Partition: l.At.ID, Offset: l.At.Offset})
		}
	}
	return all
}

// boxWait is how long a redrive waits for the dead letters that are being stored.
const boxWait = 10 * time.Second

// redrive is one GROUP REDRIVE. Its methods that end in Locked need the group's lock.
type redrive struct {
	sender *sender
	scan   *deadletter.Scan
	result *answer.Redriven
	taken  map[group.Position]bool // offsets that earlier letters of the scan have got

	mayInherit bool  // see deadletter.Letter.IsInherited
	givenUp    int64 // records that the group had given up before the scan
	later      int   // letters at the end of the scan that were stored after the preview
}

// preview returns a text that identifies the group and the first n letters of the scan.
func (r *redrive) preview(n int) string {
	places := make([]group.Copy, n)
	for i := range places {
		places[i] = r.scan.Letters[i].At
	}
	return strconv.Itoa(n) + "-" + previewDigest(r.sender.group.meta.ID, places)
}

// limitTo restricts the redrive to the letters of a preview, or fails if they have changed. An empty preview allows all.
func (r *redrive) limitTo(preview string) *errcode.Error {
	if preview == "" {
		return nil
	}
	count, _, _ := strings.Cut(preview, "-")
	n, err := strconv.Atoi(count)
	if err != nil || n > len(r.scan.Letters) || r.preview(n) != preview {
		return errcode.New(errcode.ExpectationFailed, "the group or its dead letters have changed since the preview",
			"nothing was redriven; check a new preview")
	}
	r.later = len(r.scan.Letters) - n
	return nil
}

// fate is what a redrive does with a letter.
type fate uint8

const (
	ownOffset fate = iota
	spareOffset
	pendingAnyway // the group has not finished the original
	leftWaiting   // until the next redrive
	repeated      // an earlier letter has the same record
)

// apply makes the records of dead letters available again. done is called once, when this is stored.
func (r *redrive) apply(done func(*errcode.Error)) {
	g := r.sender.group
	g.mu.Lock()
	defer g.mu.Unlock()
	fates := r.planLocked()
	if r.result.DryRun {
		done(nil)
		return
	}
	var waiting []group.Copy
	for i, l := range r.scan.Letters {
		p := r.targetLocked(&l)
		switch fates[i] {
		case ownOffset:
			p.records.Redrive(l.Offset, l.Key, l.At, l.Original != deadletter.Present)
		case spareOffset:
			p.records.Redrive(p.records.Spare(l.At), l.Key, l.At, true)
		case pendingAnyway:
			p.records.SetCopy(l.Offset, l.At)
		case leftWaiting:
			waiting = append(waiting, l.At)
			continue
		case repeated:
			continue
		}
		p.incomplete = true
		r.sender.changedLocked(p, time.Now())
	}
	r.sender.letters.redriven = r.scan.Advance(r.sender.letters.redriven).WithWaiting(waiting)
	r.sender.letters.unsaved = true
	if len(waiting) == 0 {
		r.sender.letters.handled = r.givenUp
	}
	r.sender.saveLocked(func(err *errcode.Error) {
		if err != nil {
			err = errcode.Wrap(errcode.StorageUnknown, err, "the redrive has begun, but may not be stored: "+err.What, "try again")
		}
		done(err)
	})
	r.sender.signal()
}

// planLocked returns the fate of each letter, and counts them in the result.
func (r *redrive) planLocked() []fate {
	clear(r.taken)
	r.result.Records = 0
	r.result.Deleted = 0
	seen := make(map[deadletter.Digest]bool)
	fates := make([]fate, len(r.scan.Letters))
	for i, l := range r.scan.Letters {
		if seen[l.Record] {
			fates[i] = repeated
			continue
		}
		seen[l.Record] = true
		if i >= len(fates)-r.later {
			fates[i] = leftWaiting
			continue
		}
		p := r.targetLocked(&l)
		if p != nil {
			fates[i] = r.fateLocked(p, &l)
		}
		switch {
		case p == nil:
			fates[i] = leftWaiting
			r.result.Deleted++
		case fates[i] == ownOffset, fates[i] == spareOffset:
			r.result.Records++
		}
	}
	return fates
}

// targetLocked returns the partition that delivers a letter, or nil. A new topic may have fewer partitions.
func (r *redrive) targetLocked(l *deadletter.Letter) *sharedPartition {
	p := cmp.Or(r.sender.parts.byName[l.Source], r.sender.parts.byName[group.Partition{Topic: l.Source.Topic}])
	if p == nil || p.topicID != l.ComparedWith || l.IsInherited && !r.mayInherit {
		return nil
	}
	return p
}

func (r *redrive) fateLocked(p *sharedPartition, l *deadletter.Letter) fate {
	at := group.Position{Partition: p.name, Next: l.Offset}
	if l.Original == deadletter.Foreign || p.name != l.Source || r.taken[at] {
		return spareOffset
	}
	r.taken[at] = true
	if p.records.IsGivenUp(l.Offset) {
		return leftWaiting
	}
	if log := p.openLog(r.sender.group.env); log != nil && l.Original == deadletter.Deleted { // the group may not have passed it, after a seek
		r.sender.trimRecordsLocked(p, log.Log().LogStart())
		p.records.Remove(l.Offset)
	}
	switch {
	case p.records.State(l.Offset) == group.Done:
		return ownOffset
	case l.Original == deadletter.Present:
		return pendingAnyway
	}
	return spareOffset
}

// removeWithTopicLocked ends the use of a deleted partition. Its redriven records wait for the next redrive.
func (s *sender) removeWithTopicLocked(p *sharedPartition) {
	s.removeLocked(p)
	if copies := p.records.Copies(); len(copies) > 0 {
		s.letters.postponeLocked(slices.Collect(maps.Values(copies)))
		s.saveLocked(nil)
	}
}

func (rp recordProgress) storeRedriven(ctx context.Context) error {
	s := rp.sender
	s.group.mu.Lock()
	box := s.letters.boxLocked()
	for _, p := range s.parts.list {
		box.Ends = box.Ends.WithWaiting(slices.Collect(maps.Values(p.records.Copies())))
	}
	s.group.mu.Unlock()
	return box.StoreMarks(ctx)
}

func (rp recordProgress) reserveLetters(ctx context.Context) (release func(), _ error) {
	ctx, cancel := context.WithTimeout(ctx, boxWait)
	defer cancel()
	if err := rp.sender.letters.box.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	return func() { rp.sender.letters.box.Release(1) }, nil
}
