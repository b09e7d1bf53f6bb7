package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/internal/admin/request/backup"
	"github.com/trunkline-mq/trunkline/internal/rules/sequence"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// backingUp is one call of trunkline backup.
type backingUp struct {
	task
	keep          int
	verify        bool
	skipsInactive bool
	allowsSplit   bool

	client   *trunkline.Client
	dir      *directory
	previous *run                     // the newest complete run; empty if there is none
	checked  map[string]file          // by path: files that this process has written or read completely
	starts   map[string]record.Offset // by topic id and partition: where the logs began at the first attempt
	safe     map[string]record.Offset // like starts: the files of this run need no tombstone below these offsets

	hasTiered  bool             // the server has tiered topics
	unreadable map[string]error // by topic id; nil until the run goes on without such topics
	inactive   []error          // see inactiveTopics
	isAtCut    bool             // the logs that are being copied are those of BACKUP CUT
}

func (b *backingUp) run(ctx context.Context, c *trunkline.Client) error {
	b.client, b.previous, b.checked, b.starts = c, &run{}, make(map[string]file), make(map[string]record.Offset)
	b.safe = make(map[string]record.Offset)
	defer func() {
		if b.dir != nil {
			b.dir.close()
		}
	}()
	var r *run
	attempt := func() (_ bool, err error) {
		before := b.summary.Bytes
		r, err = b.attempt(ctx)
		return b.summary.Bytes > before, err
	}
	err := b.retry(ctx, attempt)
	if b.hasTiered && ctx.Err() == nil && isTransient(err) { // a failing bucket must not stop the backup of everything else
		b.unreadable = make(map[string]error)
		_, err = attempt()
	}
	if err == nil {
		err = b.dir.commit(r, b.keep)
	}
	if err != nil && ctx.Err() != nil && b.dir != nil {
		b.note("The backup is incomplete. Earlier runs are intact, and the same command continues this one.")
	}
	if _, local := errors.AsType[*fs.PathError](err); local && b.dir != nil {
		return fmt.Errorf("%w; earlier runs are intact, and the same command continues this one", err)
	} else if err != nil {
		return err
	}
	s := &b.summary
	s.Run, s.Began, s.Topics, s.Groups, s.Users, s.Missed = r.Number, r.Began, len(r.Topics), len(r.Groups), len(r.Users), r.Missed
	if err := b.dir.sweep(b.keep > 0); err != nil {
		return fmt.Errorf("run %d is complete, but files that are not needed remain: %w", r.Number, err)
	}
	return errors.Join(b.errUnreadable(r), b.errInactive(r))
}

// attempt copies the present state. It reads the groups before the ends of the logs, so that no position is ahead of its
// records, and no dead letter is missing. Another attempt keeps the files of this one.
func (b *backingUp) attempt(ctx context.Context) (*run, error) {
	r := &run{Began: time.Now().UTC()}
	var list backup.List
	if err := b.ask(ctx, b.client, "BACKUP LIST", nil, &list); err != nil {
		return nil, err
	}
	if err := b.open(list.Cluster); err != nil {
		return nil, err
	}
	r.Number, r.Users = b.dir.Newest+1, list.Users
	if err := b.readGroups(ctx, r, list.Groups); err != nil {
		return nil, err
	}
	all, err := b.topics(ctx)
	if err != nil {
		return nil, err
	}
	if err := b.copyAll(ctx, r, all); err != nil {
		return nil, err
	}
	now, err := b.topics(ctx)
	if err == nil && (needsCut(r, now) || b.mustCheckCopies(now)) {
		err = b.advanceToWholeCut(ctx, r, now)
		if err == nil {
			now, err = b.topics(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	return r, b.confirm(r, now)
}

// copyAll makes some topics those of a run, and copies their records.
func (b *backingUp) copyAll(ctx context.Context, r *run, all backup.Topics) error {
	b.inactive = inactiveTopics(&all)
	r.Topics = nil
	for _, t := range all.Topics {
		if !plainName.MatchString(t.ID) {
			return fmt.Errorf("the server gives topic %s the id %q", t.Name, t.ID)
		}
		for id, l := range t.Logs {
			if _, known := b.starts[logKey(t.ID, id)]; !known && l.Unreadable == "" {
				b.starts[logKey(t.ID, id)] = l.Start
			}
		}
		r.Topics = append(r.Topics, topic{Topic: t, Files: make([][]file, len(t.Logs))})
	}
	return b.copyReadable(ctx, r)
}

func (b *backingUp) topics(ctx context.Context) (all backup.Topics, _ error) {
	err := b.ask(ctx, b.client, "BACKUP TOPICS cleaned tiered", nil, &all)
	return all, err
}

// whereLost returns what becomes of records that only the previous run has.
func (b *backingUp) whereLost() string {
	if b.keep == 1 {
		return "--keep 1 deletes that run, and so the backup of these records"
	}
	return fmt.Sprintf("restore --run %d has these records until --keep deletes that run", b.previous.Number)
}

func logKey(topicID string, partition int) string { return fmt.Sprint(topicID, "/", partition) }

// open opens the directory at the first call. Later calls find a server that has become another one.
func (b *backingUp) open(cluster string) (err error) {
	if b.dir != nil {
		if cluster != b.dir.Cluster {
			return fmt.Errorf("the server at %s now belongs to another cluster", b.client.Address())
		}
		return nil
	}
	if b.dir, err = openForBackup(b.summary.Directory, cluster); err != nil || b.dir.Newest == 0 {
		return err
	}
	if previous, err := b.dir.readRun(b.dir.Newest); err == nil {
		b.previous = previous
	} else {
		b.note("everything is copied again, because run %d cannot be read: %v", b.dir.Newest, err)
	}
	return nil
}

func (b *backingUp) readGroups(ctx context.Context, r *run, names []string) error {
	var unknown []string
	for _, name := range names {
		var g backup.Group
		if err := b.ask(ctx, b.client, "BACKUP GROUP "+name, nil, &g); errors.Is(err, errcode.Of(errcode.UnknownGroup)) {
			unknown = append(unknown, name)
		} else if err != nil {
			return fmt.Errorf("read group %s: %w", name, err)
		} else {
			r.Groups = append(r.Groups, g)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	var now backup.List
	if err := b.ask(ctx, b.client, "BACKUP LIST", nil, &now); err != nil {
		return err
	}
	for _, name := range unknown {
		if slices.Contains(now.Groups, name) { // so it was not deleted
			return fmt.Errorf("group %s is not served, see the server's log, or %w", name, errChanged)
		}
	}
	return nil
}

// confirm checks that the records are from the logs that the run describes, and fits the groups to them.
func (b *backingUp) confirm(r *run, all backup.Topics) error {
	now := make(map[string][]backup.Log)
	for _, t := range all.Topics {
		now[t.ID] = t.Logs
	}
	r.Topics = slices.DeleteFunc(r.Topics, func(t topic) bool {
		if now[t.ID] == nil { // its files may have records of a later topic with the same name
			b.note("topic %s is left out, because it was deleted during the backup", t.Name)
		}
		return now[t.ID] == nil
	})
	logs := make(map[string][]backup.Log)
	for _, t := range r.Topics {
		logs[t.ID] = t.Logs
		if !t.CopiedAt.IsZero() {
			continue
		}
		imports := t.Bridging.Imports()
		for id, l := range t.Logs {
			if id >= len(now[t.ID]) || now[t.ID][id].Epoch != l.Epoch {
				return fmt.Errorf("%s/%d may have lost records: %w", t.Name, id, errChanged)
			}
			if !maps.EqualFunc(l.Imports, imports, func(sequence.Position, []sequence.Position) bool { return true }) {
				return fmt.Errorf("an import into %s has begun: %w", t.Name, errChanged)
			}
			if now[t.ID][id].Cleaned && !l.Cleaned {
				return fmt.Errorf("the cleaner may have begun with %s/%d: %w", t.Name, id, errChanged)
			}
		}
	}
	for _, t := range b.previous.Topics {
		if logs[t.ID] == nil {
			b.note("topic %s was deleted since run %d; %s", t.Name, b.previous.Number, b.whereLost())
		}
	}
	for i := range r.Groups {
		s := &r.Groups[i].State
		s.Positions = slices.DeleteFunc(s.Positions, func(p backup.Position) bool { return int(p.Partition) >= len(logs[p.TopicID]) })
		for j := range s.Positions { // a position is beyond the end only if the log has lost records
			p := &s.Positions[j]
			p.Cut(logs[p.TopicID][p.Partition].End)
		}
	}
	return nil
}
