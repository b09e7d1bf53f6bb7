package tiercatalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// tierTick limits the pause between two rounds of a tierJob.
const tierTick = 2 * time.Second

// tierJob is work for all tiered topics. Each has its own goroutine, so that a long deletion does not delay the token.
type tierJob struct{ failure atomic.Pointer[error] }

func (j *tierJob) problem() error {
	if err := j.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// repeat runs a job until ctx ends.
func (tg *Tiering) repeat(ctx context.Context, j *tierJob, name string, round func(context.Context) error) {
	for ctx.Err() == nil {
		err := round(ctx)
		if err == nil {
			j.failure.Store(nil)
		} else if ctx.Err() == nil && j.failure.Swap(&err) == nil {
			tg.log.Warn("maintenance of object storage has failed; will retry", "job", name, "err", err)
		}
		_ = backoff.Sleep(ctx, min(tierTick, tg.owner.Period()))
	}
}

// Run runs the jobs until ctx ends. Until ready is closed, it only checks that the bucket answers.
func (tg *Tiering) Run(ctx context.Context, ready <-chan struct{}, changer Changer) error {
	if tg.opt.Store == nil {
		return nil
	}
	var jobs sync.WaitGroup
	jobs.Go(func() { tg.meter.Check(ctx, tg.bucket) })
	select {
	case <-ready:
	case <-ctx.Done():
	}
	tokens := &tokenKeeper{tiering: tg}
	descriptions := &describer{tiering: tg, attachments: tg.Attachments(changer)}
	jobs.Go(func() { tg.repeat(ctx, &tg.tokenJob, "token", tokens.round) })
	jobs.Go(func() { tg.repeat(ctx, &tg.descriptionJob, "descriptions", descriptions.round) })
	jobs.Go(func() { tg.repeat(ctx, &tg.deletionJob, "deletions", tg.deleteDue) })
	jobs.Go(func() { tg.repeat(ctx, &tg.startJob, "starts", tg.tendStarts) })
	jobs.Go(func() { tg.repeat(ctx, new(tierJob), "leftovers", tg.deleteLeftovers) })
	jobs.Go(func() { tg.reportTightDisk(ctx) })
	takeovers := &takeoverWatch{tiering: tg}
	jobs.Go(func() { tg.repeat(ctx, new(tierJob), "takeovers", takeovers.round) })
	jobs.Wait()
	return nil
}

// tokenKeeper checks the token at each broker, and changes it at the controller.
type tokenKeeper struct {
	tiering *Tiering
	due     time.Time // of the next change
}

func (k *tokenKeeper) round(ctx context.Context) error {
	tg := k.tiering
	_, err := tg.owner.Load(ctx)
	owner := tg.owner.ID()
	if owner == "" {
		return nil
	}
	err = cmp.Or(tg.owner.Owns(ctx, owner, false), err)
	switch {
	case errors.Is(err, ErrLost) && !tg.topics.HasOwner(owner):
		return nil
	case err != nil, !tg.cluster.IsController(), time.Now().Before(k.due):
		return err
	}
	began := time.Now()
	if err := tg.owner.ChangeToken(ctx); err != nil {
		return err
	}
	k.due = began.Add(tg.owner.Period())
	return nil
}

// describer writes the descriptions of the cluster's topics, and follows those of attached ones.
type describer struct {
	tiering     *Tiering
	attachments *Attachments
	visits      map[string]descriptionVisit // by topic id
}

// descriptionVisit is the last comparison of a topic with its description.
type descriptionVisit struct {
	version metadata.Version
	next    time.Time
}

// followPause limits the time after which an attached topic gets the new partitions of its owner.
const followPause = 5 * time.Second

func (d *describer) round(ctx context.Context) (failure error) {
	tg := d.tiering
	before := d.visits
	d.visits = make(map[string]descriptionVisit)
	if !tg.cluster.IsController() {
		return nil
	}
	for _, t := range tg.topics.Tiered() {
		visit := before[t.Meta.ID]
		if visit.version != t.Meta.Version || time.Now().After(visit.next) {
			pause, err := d.visit(ctx, t)
			switch {
			case errors.Is(err, objects.ErrConflict):
				continue
			case err == nil, IsNotOwned(err), errors.Is(err, manifest.ErrDeleted): // the partitions report these
				visit = descriptionVisit{t.Meta.Version, time.Now().Add(pause)}
			default:
				failure = cmp.Or(failure, fmt.Errorf("topic %s: %w", t.Meta.Name, err))
			}
		}
		d.visits[t.Meta.ID] = visit
	}
	return failure
}

func (d *describer) visit(ctx context.Context, t *Served) (pause time.Duration, _ error) {
	tg := d.tiering
	if !t.IsAttached() {
		return tg.opt.DeleteDelay, tg.owner.Describe(ctx, t.Meta.Name, t.Meta.Tier)
	}
	source, err := ReadDescription(ctx, tg.bucket, t.Meta.Tier.ID)
	if errors.Is(err, objects.ErrMissing) { // a deletion leaves only the manifests
		if m, err := tg.bucket.ReadManifest(ctx, tier.FolderOf(t.Meta.Tier.ID, 0)); err == nil && m.Deleted {
			return tg.opt.DeleteDelay, manifest.ErrDeleted
		}
	}
	if err != nil {
		return 0, err
	}
	return followPause, d.attachments.follow(ctx, t, &source)
}

// DescribeNow lets other clusters see the change of a topic when it is answered. After a failure, describer repeats it.
func (tg *Tiering) DescribeNow(ctx context.Context, name string) {
	t := tg.topics.Lookup(name)
	if t == nil || t.Meta.Tier.Owner == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	_ = tg.owner.Describe(ctx, name, t.Meta.Tier)
}

// deleteDue continues the stored deletions at the controller.
func (tg *Tiering) deleteDue(ctx context.Context) error {
	if !tg.cluster.IsController() || tg.owner.ID() == "" {
		tg.deletions.Store(0)
		return nil
	}
	all, failure := tg.owner.Deletions(ctx)
	if failure != nil {
		return failure
	}
	tg.deletions.Store(int64(len(all)))
	for _, d := range all {
		if tg.cluster.RetentionPaused() || !tg.cluster.IsController() {
			break
		}
		err := tg.owner.Delete(ctx, d)
		if IsNotOwned(err) {
			tg.log.Warn("the history of a deleted topic stays in object storage", "topic", d.Name, "tier_id", d.ID, "reason", err)
		} else if err != nil {
			failure = cmp.Or(failure, fmt.Errorf("delete the history of %s (%s): %w", d.Name, d.ID, err))
		}
	}
	return failure
}

// Status has the problems of tiered storage that belong to no single partition.
type Status struct {
	URL    string
	Frozen []string // topics whose owner the cluster has lost; each needs a takeover
	Token  error    // why this broker cannot read or change the token

	// Only the controller has these.
	Description error // why a topic.json is out of date, or cannot be followed
	Deletions   int   // histories that wait for their removal
	Deletion    error // why one of them makes no progress
}

// Status returns the results of the last rounds. It makes no request.
func (tg *Tiering) Status() Status {
	s := Status{
		URL: tg.opt.URL, Token: tg.tokenJob.problem(), Description: tg.descriptionJob.problem(),
		Deletions: int(tg.deletions.Load()), Deletion: cmp.Or(tg.deletionJob.problem(), tg.startJob.problem()),
	}
	present := tg.owner.ID()
	isLost := errors.Is(s.Token, ErrLost)
	if isLost {
		s.Token = nil
	}
	for _, t := range tg.topics.Tiered() {
		switch owner := t.Meta.Tier.Owner; {
		case tg.opt.Store == nil:
			s.Token = tier.ErrNoStore
		case owner != "" && present != "" && (isLost || owner != present):
			s.Frozen = append(s.Frozen, t.Meta.Name)
		}
	}
	return s
}
