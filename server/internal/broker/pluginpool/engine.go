package pluginpool

import (
	"context"
	"path/filepath"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/commitlog"
)

// Engine is the server's side of a store. It holds the open files or sockets, and passes them to the next process if a
// plugin ends.
type Engine interface {
	Logs
	// Attach makes p the plugin of the store and opens all logs at it.
	Attach(ctx context.Context, p *logdir.Plugin) error
	// Detach reports that the plugin has ended.
	Detach()
	// Run does periodic syncs and retries until ctx ends.
	Run(ctx context.Context) error
	// Description returns the properties that the plugin reported.
	Description() storage.Description
	// Healthy returns why no log accepts appends, or nil.
	Healthy() error
	// Close releases everything that is still open.
	Close() error
}

// Logs are the methods of an Engine that topics use.
type Logs interface {
	OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error)
	Adoptable(ctx context.Context, topic string) (storage.Adoption, error)
	Delete(ctx context.Context, part storage.Partition) error
}

// leases is the engine of stores that lend files.
type leases struct{ *logdir.Dir }

func (d leases) OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
	l, cut, err := d.Open(ctx, part, o)
	if err != nil {
		return nil, nil, err
	}
	return commitlog.Lent(l), cut, nil
}

// streams is the engine of stores without files.
type streams struct{ *stream.Dir }

func (d streams) OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
	l, cut, err := d.Open(ctx, part, o)
	if err != nil {
		return nil, nil, err
	}
	return commitlog.Streamed(l), cut, nil
}

func (p *Pool) newEngine(store string, d storage.Description) Engine {
	if d.Streams {
		return streams{stream.NewDir(stream.Options{Instance: p.instance, Logger: p.log})}
	}
	o := logdir.Options{Instance: p.instance, SyncParallel: p.opt.SyncParallel, Budget: p.files, ObserveSync: p.opt.ObserveSync, Logger: p.log}
	if data := p.opt.Data; store == catalog.DefaultStore { // the files of other stores are their own business
		o.FS = data.FS
		o.Journal = logdir.JournalOptions{
			Dir: filepath.Join(data.Path, "logs"), Mark: data.MarkJournal, Marked: data.HasJournal(),
			GroupMax: int(p.opt.JournalMax), Permitted: p.opt.MayJournal,
			PermittedLarge: p.opt.MayGrowJournal, MarkLarge: data.MarkLargeJournal,
		}
	}
	return leases{logdir.NewDir(o)}
}
