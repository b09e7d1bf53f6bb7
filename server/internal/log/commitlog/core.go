package commitlog

import (
	"context"
	"fmt"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/removal"
)

// core is the lowest layer of a partition: its settings, its leader, the lock of its log, and what readers may see. It
// refers to no feature and has no goroutine, so a test can run one feature on it. State that only one feature needs
// belongs to that feature.
type core struct {
	cfg       config
	route     router
	writeMu   writeLock
	disk      diskWatch
	watermark watermark
	removals  Removals
	watchers  watchers
	points    points

	ctx    context.Context // ends when the partition is closed
	cancel context.CancelFunc
}

// initCore gives the core its first route. closedBy returns why the partition refuses requests, or nil.
func (c *core) initCore(name storage.Partition, r route, o Options, closedBy func() *errcode.Error) {
	c.cfg = config{Options: o, name: name, address: fmt.Sprintf("%s/%d", name.Topic, name.ID)}
	c.cfg.current.Store(&o.Set)
	c.ctx, c.cancel = context.WithCancel(context.Background())
	r.changed = make(chan struct{})
	c.route = router{cfg: &c.cfg, closedBy: closedBy}
	c.route.current.Store(&r)
	c.writeMu = writeLock{route: &c.route, held: make(chan struct{}, 1)}
	c.disk.route = &c.route
	c.watermark.next.Store(int64(r.opened))
	c.removals = Removals{cfg: &c.cfg, disk: &c.disk, stored: removal.Store{FS: o.Removals.FS, Path: o.Removals.File(name, removal.FileSuffix)}}
	c.watchers = watchers{route: &c.route, closed: c.ctx.Done()}
}
