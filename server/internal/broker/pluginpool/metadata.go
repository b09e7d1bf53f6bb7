package pluginpool

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/metadata"
	"github.com/trunkline-mq/trunkline/plugins/metadata/metadatarpc"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

// Metadata selects the metadata plugin.
type Metadata struct {
	Name   string          // name of the plugin; empty: embedded
	Config json.RawMessage // configuration of the plugin; empty: it gets only the data directory
	Advice string          // what to do if its backend does not answer; may be empty
	// Started is called for each process of the plugin, before the process is used. It may be nil.
	Started func(*launch.Instance)
}

const (
	// remindEvery is how often a start logs that it still waits for the metadata backend.
	remindEvery = 30 * time.Second
	// changeEvery takes its place when the reason has changed.
	changeEvery = 3 * time.Second
	// admitTimeout limits one attempt to join a cluster, which may write all metadata. Each call has a shorter limit.
	admitTimeout = 10 * time.Minute
	backendPoll  = 250 * time.Millisecond
)

// defaultMetadata is the metadata plugin if the configuration names no other.
const defaultMetadata = "embedded"

func (p *Pool) metadataName() string { return cmp.Or(p.opt.Metadata.Name, defaultMetadata) }

// Metadata waits for the metadata store until ctx ends.
func (p *Pool) Metadata(ctx context.Context) (metadata.Store, error) { return p.metadata.get(ctx) }

func (p *Pool) newMetadataSupervisor() launch.Supervisor {
	admitted := false // used only by the supervisor's goroutine
	return p.newSupervisor(KindMetadata, p.metadataName(), launch.Spec{
		Config: p.opt.Metadata.Config, Stretch: p.stretchForVoters,
		OnUp: func(ctx context.Context, inst *launch.Instance) error {
			if started := p.opt.Metadata.Started; started != nil {
				started(inst)
			}
			store := inst.Metadata
			var d metadata.Description
			begin := func(ctx context.Context) (err error) {
				if d, err = store.Describe(ctx); err != nil || !d.Shared || admitted {
					return err
				}
				ctx, cancel := context.WithTimeout(ctx, admitTimeout)
				defer cancel()
				return p.opt.Admit(ctx, store)
			}
			var err error
			if admitted { // the supervisor repeats a failed restart
				err = begin(ctx)
			} else {
				err = p.RetryStart(ctx, begin)
			}
			if err != nil {
				return err
			}
			// From now on, a restarted plugin is used even if its backend is not available.
			if admitted = true; d.Shared {
				store = p.opt.Guard(store)
			}
			p.metadata.set(watchedStore{store, p.opt.Unsettled})
			p.opt.MetadataUp()
			return nil
		},
		OnDown: func(*launch.Instance, error) { p.metadata.clear() },
	})
}

// RetryStart repeats a step of the start until the metadata backend answers, or ctx ends.
func (p *Pool) RetryStart(ctx context.Context, step func(context.Context) error) error {
	var why error // of the last attempt
	var logged time.Time
	var loggedText string
	for {
		err := step(ctx)
		_, conflict := errors.AsType[*metadata.ConflictError](err) // with a late commit of an earlier attempt
		_, waits := errors.AsType[catalog.WaitError](err)
		late := errors.Is(err, context.DeadlineExceeded) // for example, the plugin is being restarted
		switch {
		case waits:
			if why == nil || why.Error() != err.Error() {
				p.log.Warn("startup is waiting", "reason", err)
			}
		case err == nil || !Temporary(err) && !conflict && !late:
			return err
		case time.Since(logged) > remindEvery, time.Since(logged) > changeEvery && err.Error() != loggedText:
			logged = time.Now()
			loggedText = err.Error()
			p.log.Warn("waiting for the metadata backend", "err", err,
				"do", cmp.Or(p.opt.Metadata.Advice, "start the backend of the metadata plugin "+p.metadataName()))
		}
		if why = err; p.opt.Waiting != nil {
			p.opt.Waiting(err)
		}
		if backoff.Sleep(ctx, backendPoll) != nil {
			return errors.Join(err, context.Cause(ctx))
		}
	}
}

// Temporary reports whether an error of the metadata store can disappear without an operator.
func Temporary(err error) bool {
	return errors.Is(err, metadata.ErrUnavailable) || errors.Is(err, metadata.ErrUnknown) || errors.Is(err, metadatarpc.ErrDeadline)
}

// watchedStore is a metadata store that reports changes that have failed or whose outcome is unknown.
type watchedStore struct {
	metadata.Store
	unsettled func()
}

// Commit commits and reports a temporary error, unless the transaction only checks versions or changes replicas.
// The watch of the assignments delivers such changes.
func (s watchedStore) Commit(ctx context.Context, t metadata.Txn) (metadata.Revision, error) {
	rev, err := s.Store.Commit(ctx, t)
	if Temporary(err) && len(t.Puts)+len(t.Deletes) > 0 && !catalog.IsReplicaChange(t) {
		s.unsettled()
	}
	return rev, err
}
