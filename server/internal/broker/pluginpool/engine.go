package pluginpool

import (
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/plugins/storage/logdir"
	"github.com/trunkline-mq/trunkline/plugins/storage/stream"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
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
type leases struct {
	*logdir.Dir
	names storeNames
}

func (d leases) OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
	stored, done, err := d.names.reserve(part, o)
	if err != nil {
		return nil, nil, err
	}
	defer done()
	l, cut, err := d.Open(ctx, stored, o)
	if err != nil {
		return nil, nil, err
	}
	return commitlog.Lent(l), cut, nil
}

func (d leases) Delete(ctx context.Context, part storage.Partition) error {
	return d.names.delete(ctx, part, d.Dir.Delete)
}

// streams is the engine of stores without files.
type streams struct {
	*stream.Dir
	names storeNames
}

func (d streams) OpenLog(ctx context.Context, part storage.Partition, o logdir.OpenOptions) (commitlog.Log, *storage.Cut, error) {
	stored, done, err := d.names.reserve(part, o)
	if err != nil {
		return nil, nil, err
	}
	defer done()
	l, cut, err := d.Open(ctx, stored, o)
	if err != nil {
		return nil, nil, err
	}
	return commitlog.Streamed(l), cut, nil
}

func (d streams) Delete(ctx context.Context, part storage.Partition) error {
	return d.names.delete(ctx, part, d.Dir.Delete)
}

// storeNames translates partitions to the names that they have in one store. See datadir.Alias.
type storeNames struct {
	data   *datadir.Dir
	folder string // the store's folder in the data directory, which need not exist
}

// reserve returns the name under which to open a partition. The caller calls done after the open.
func (n storeNames) reserve(part storage.Partition, o logdir.OpenOptions) (stored storage.Partition, done func(), err error) {
	stored, err = n.data.ReserveName(n.folder, part, o.Create || o.Adopt)
	if err != nil || stored == part || !o.Adopt {
		return stored, func() {}, err
	}
	if !strings.HasPrefix(stored.Topic, part.Topic) { // the store would miss the topic's entry in Kafka's checkpoint
		return stored, nil, errors.New("its name is too long for an alias, and differs only in case from another topic's; adopt it under a shorter name")
	}
	done, err = n.data.OfferAs(part, stored)
	return stored, done, err
}

// delete deletes a partition under its name in the store, and then frees that name.
func (n storeNames) delete(ctx context.Context, part storage.Partition, remove func(context.Context, storage.Partition) error) error {
	stored, err := n.data.StoredName(n.folder, part)
	if err != nil {
		return err
	}
	if err := remove(ctx, stored); err != nil {
		return err
	}
	return n.data.ReleaseName(n.folder, part)
}

func (p *Pool) newEngine(store string, d storage.Description) Engine {
	names := storeNames{data: p.opt.Data, folder: store}
	if store == catalog.DefaultStore {
		names.folder = datadir.LogsName
	}
	if d.Streams {
		return streams{stream.NewDir(stream.Options{Instance: p.instance, Logger: p.log}), names}
	}
	o := logdir.Options{Instance: p.instance, SyncParallel: p.opt.SyncParallel, Budget: p.files, ObserveSync: p.opt.ObserveSync, Logger: p.log}
	if data := p.opt.Data; store == catalog.DefaultStore { // the files of other stores are their own business
		o.FS = data.FS
		o.Journal = logdir.JournalOptions{
			Dir: filepath.Join(data.Path, "logs"), Mark: data.MarkJournal, Marked: data.HasJournal(),
			GroupMax: int(p.opt.JournalMax),
		}
	}
	return leases{logdir.NewDir(o), names}
}
