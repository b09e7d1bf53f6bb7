package service

import (
	"context"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
)

const (
	// coldPartsMax limits the parts of a fetch for which blocks are downloaded at once. Later ones would not fit into the answer.
	coldPartsMax = 16
	// coldGrace is how long cold records wait for the downloads of the other parts, so that one answer has all.
	coldGrace = 250 * time.Millisecond
)

// awaitDownloads starts the downloads for the parts that are read from the bucket. It returns when they have ended, or when
// another part has records. So a slow bucket delays no local records, and an empty answer still means that there are none.
func (f *Fetch) awaitDownloads(ctx context.Context, wake, stop <-chan struct{}) {
	for begin := time.Now(); ; {
		found := f.prefetch()
		if !found.pending || found.local || found.cold && time.Since(begin) >= coldGrace {
			return
		}
		select {
		case <-wake:
			f.Parts = f.session.withChanged()
		case <-time.After(coldGrace):
		case <-stop:
			return
		case <-ctx.Done():
			for _, p := range f.Parts {
				p.isDeferred = false // the read reports the timeout
			}
			return
		}
	}
}

// awaitLeaders pauses and returns true if another broker is downloading the records of a part.
func (f *Fetch) awaitLeaders(stop <-chan struct{}) bool {
	if !slices.ContainsFunc(f.Parts, func(p *Part) bool { return p.isPending }) {
		return false
	}
	select {
	case <-time.After(tier.TurnTime):
		return true
	case <-stop:
		return false
	}
}

// partKinds says which kinds of parts a fetch has.
type partKinds struct {
	pending bool // a download is running
	cold    bool // its download has ended
	local   bool // it has a fault, or records that need no download here
}

// prefetch starts the downloads, and sets Part.isDeferred.
func (f *Fetch) prefetch() (found partKinds) {
	coldParts := 0
	for _, p := range f.Parts {
		p.isDeferred = false
		switch {
		case p.isQuiet:
		case p.Fault != "" || !p.log.Tiering().IsCold(p.off):
			found.local = found.local || p.Fault != "" || p.IsRedirected || p.off < p.log.ReadBound()
		case coldParts == coldPartsMax:
			p.isDeferred = true
		default:
			coldParts++
			p.isDeferred = p.log.Tiering().Prefetch(p.off)
			found.pending = found.pending || p.isDeferred
			found.cold = found.cold || !p.isDeferred
		}
	}
	return found
}
