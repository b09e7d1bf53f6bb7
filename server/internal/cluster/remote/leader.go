package remote

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
	"github.com/trunkline-mq/trunkline/server/internal/peer"
)

// Leader returns the id of the broker that leads the partition, or commitlog.NoLeader.
func (l *Log) Leader() int32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.leader
}

// SetLeader implements commitlog.Uplink.
func (l *Log) SetLeader(next commitlog.Leader) {
	l.mu.Lock()
	former, follows := l.leader, l.follows
	l.leader, l.epoch, l.replicated = next.Broker, next.Epoch, true
	if former == next.Broker {
		l.mu.Unlock()
		return
	}
	l.known.down, l.known.end = "", l.bound.HighWatermark()
	open := slices.Collect(maps.Keys(l.pending))
	l.mu.Unlock()
	if len(open) > 0 {
		time.AfterFunc(next.Grace, func() { l.cancel(open...) })
	}
	if follows {
		l.sendFollow(former, false)
		l.sendFollow(next.Broker, true)
	}
}

// KeepStart implements commitlog.Uplink.
func (l *Log) KeepStart(start record.Offset) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if start > l.known.start {
		l.known.start = start
		l.known.end = max(l.known.end, start)
		l.isStartOwn = true
	}
}

// Away implements commitlog.Uplink.
func (l *Log) Away() error {
	l.mu.Lock()
	leader, closed := l.leader, l.closed
	l.mu.Unlock()
	to := l.logs.link(leader)
	if to == nil || closed {
		return notRunning(leader)
	}
	if down := to.Down(); down != nil {
		return &peer.RequestError{Broker: leader, Kind: peer.ErrAway, Reason: down}
	}
	return nil
}

var errNoLeader = errors.New("no replica that is in sync can lead it")

func notRunning(leader int32) error {
	if leader == commitlog.NoLeader {
		return errNoLeader
	}
	return fmt.Errorf("broker %d is not running", leader)
}
