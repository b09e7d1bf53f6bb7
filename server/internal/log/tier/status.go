package tier

import (
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

// Status describes a tiered partition at its leader.
type Status struct {
	LocalStart record.Offset
	LocalBytes int64

	IsLoaded    bool          // otherwise the next three are 0, and the backlog has all closed segments
	Uploaded    record.Offset // the end of the records in the bucket
	RemoteBytes int64
	Objects     int

	// After a conflict, the bucket lacks the local records [StrandedFrom, LocalEnd).
	StrandedFrom, LocalEnd record.Offset

	BacklogBytes int64
	BacklogAge   time.Duration // how long its oldest segment has waited in this leadership

	Problem  error // see Log.Problem
	Conflict error // see Log.Conflict
	Damage   error // a hole, or an object that a reader has found missing or damaged
}

// Status returns the present state. It makes no request.
func (l *Log) Status() Status {
	files := l.files.Stats()
	s := Status{LocalStart: files.LogStart, LocalBytes: files.Bytes, Problem: l.Problem(), Conflict: l.Conflict()}
	s.LocalEnd = files.Confirmed
	s.StrandedFrom = max(l.OwnUploadedEnd(), files.LogStart)
	if v := l.view.Load(); v != nil {
		s.IsLoaded = true
		s.Uploaded = v.End
		s.RemoteBytes = v.bytes
		s.Objects = len(v.Objects)
		s.Damage = l.damageIn(v)
	}
	for _, segment := range l.local().Backlog(s.Uploaded) {
		s.BacklogBytes += segment.BytesFrom(s.Uploaded)
		s.BacklogAge = max(s.BacklogAge, l.bucket.opt.Clock.Late().Sub(time.UnixMilli(segment.Written)))
	}
	// A segment can be closed long after its last record.
	s.BacklogAge = min(s.BacklogAge, time.Since(l.opened)-time.Duration(l.drained.Load()))
	return s
}

// isDamage reports whether an object stays unreadable until an operator restores it.
func isDamage(err error) bool {
	return errors.Is(err, objects.ErrMissing) || errors.Is(err, manifest.ErrDamaged) || errors.Is(err, objects.ErrArchived)
}

func (l *Log) damageIn(v *view) error {
	if d := l.damage.Load(); d != nil && d.next > v.Start {
		return d.err
	}
	for i := range v.Objects {
		if o := &v.Objects[i]; o.IsHole() {
			return l.unreadable(o, errHole)
		}
	}
	return nil
}

// Cold returns the size and the number of the objects that end at or below the start of the local log.
func (l *Log) Cold(localStart record.Offset) (bytes int64, count int) {
	v := l.view.Load()
	if v == nil {
		return 0, 0
	}
	bytes = v.bytes
	local := v.From(localStart)
	for i := range local {
		bytes -= local[i].Bytes
	}
	return bytes, len(v.Objects) - len(local)
}
