package tiercatalog

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/admin/request/bridging"
	"github.com/trunkline-mq/trunkline/internal/rules/partitioning"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/internal/system/backoff"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/plugins/storage"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/answer"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
	"github.com/trunkline-mq/trunkline/server/internal/transform"
)

// Attachments serves topics that exist in the bucket, and takes them over.
type Attachments struct {
	tiering *Tiering
	topics  Topics
	changer Changer
}

// Attachments returns the part that changes topics.
func (tg *Tiering) Attachments(changer Changer) *Attachments {
	return &Attachments{tiering: tg, topics: tg.topics, changer: changer}
}

// AttachCheck refuses a topic with this name and these settings, or returns nil. It is called before any change.
type AttachCheck func(name string, set *setting.Topic) *errcode.Error

// attachment is a topic of the bucket, and the name under which it is to be served.
type attachment struct {
	name     string
	source   Topic
	set      setting.Topic // those of source
	warnings []string      // about the effects of a takeover
}

// Attach carries out a request, which can be repeated after an error. Only a takeover writes to the bucket.
func (at *Attachments) Attach(ctx context.Context, r *request.Attach, check AttachCheck) (shown answer.TieredTopic, _ error) {
	tg := at.tiering
	if err := tg.CheckStore(); err != nil {
		return shown, err
	}
	ctx, cancel := context.WithTimeout(ctx, tierRequestTime)
	defer cancel()
	a, err := at.resolve(ctx, r)
	if err != nil {
		return shown, tg.explain(err)
	}
	if err := check(a.name, &a.set); err != nil {
		return shown, err
	}
	t := at.topics.Lookup(a.name)
	switch {
	case r.TakesOver && (t == nil || t.Meta.Tier.ID == a.source.ID || t.isCopyOf(a.source.ID)):
		t, err = at.takeOver(ctx, a, r)
	case t != nil && t.Meta.Tier != AttachedTo(a.source.ID):
		err = errOtherTopic(a.name)
	default:
		t, err = at.serve(ctx, a)
	}
	if err != nil {
		return shown, tg.explain(err)
	}
	if t != nil {
		t = t.Current()
	}
	shown = tg.show(ctx, &a.source, t)
	shown.Warning = strings.Join(a.warnings, "\n")
	return shown, nil
}

func errOtherTopic(name string) error {
	return errcode.New(errcode.TopicExists, fmt.Sprintf("this cluster has its own topic %s", name), "choose another name with --as, or as=<name>")
}

func (at *Attachments) resolve(ctx context.Context, r *request.Attach) (*attachment, error) {
	source, err := at.tiering.find(ctx, r)
	if err != nil {
		return nil, err
	}
	a := &attachment{name: cmp.Or(r.As, source.Name), source: source}
	named := at.topics.Lookup(r.Source)
	switch served := at.tiering.byTierID()[source.ID]; {
	case r.As != "":
	case named != nil && (named.Meta.Tier.ID == source.ID || named.isCopyOf(source.ID)):
		a.name = r.Source
	case served != nil && r.TakesOver:
		a.name = served.Meta.Name
	}
	a.set, err = setting.Parse(source.Settings)
	a.set.Restoring = false
	return a, err
}

// serve returns the attached topic, which it creates if necessary, when its readers get all uploaded records.
func (at *Attachments) serve(ctx context.Context, a *attachment) (*Served, error) {
	source := a.source.Description
	source.Stream = renameStream(source.Stream, address.Fold(a.name))
	set := a.set
	if set.Replicas == 1 { // it may come from a single server
		set.Replicas = 0
	}
	t, err := at.changer.EnsureAttached(ctx, a.name, &source, set)
	if err != nil {
		return nil, err
	}
	if t.Meta.Tier != AttachedTo(a.source.ID) {
		return nil, errOtherTopic(a.name)
	}
	return t, at.catchUp(ctx, t, a)
}

// AttachedTo returns the Tier of a topic that only reads a history.
func AttachedTo(id string) catalog.Tier { return catalog.Tier{ID: id, Attached: true} }

// renameStream returns a catalog.Topic.Stream with another name in its configuration, if it has one.
func renameStream(stored json.RawMessage, name string) json.RawMessage {
	var stream, config map[string]json.RawMessage
	if json.Unmarshal(stored, &stream) != nil || json.Unmarshal(stream["config"], &config) != nil || config == nil {
		return stored
	}
	config["name"], _ = json.Marshal(name) // strings and parsed JSON cannot fail
	stream["config"], _ = json.Marshal(config)
	renamed, _ := json.Marshal(stream)
	return renamed
}

// alterAttached fails unless the topic is still attached.
func (at *Attachments) alterAttached(ctx context.Context, t *Served, change Change) error {
	change.NeedsAttached = true
	return at.changer.Alter(ctx, t, change)
}

// follow gives an attached topic the subjects, the partitions and the flag for transactions that it has in the bucket.
func (at *Attachments) follow(ctx context.Context, t *Served, source *Description) error {
	t = t.Current()
	subjects, err := source.subjectsBeyond(t.Set)
	if err != nil {
		return err
	}
	if !t.Meta.Bridging.Subjects.HasAll(bridging.Copied, subjects) {
		add := func(m *catalog.Topic) { m.Bridging.Subjects = m.Bridging.Subjects.With(bridging.Copied, subjects) }
		if err := at.alterAttached(ctx, t, Change{State: add}); err != nil {
			return err
		}
	}
	if source.Transactions && !t.Meta.Transactions {
		if err := at.alterAttached(ctx, t, Change{Transactions: true}); err != nil {
			return err
		}
	}
	if source.Partitions <= t.Meta.Partitions {
		return nil
	}
	return at.alterAttached(ctx, t, Change{Partitions: source.Partitions, AcceptReorder: true})
}

// followPartitioner adds the partitioner and its settings from the bucket, if the topic has others. So keys stay where the
// former owner has put them last.
func (c *Change) followPartitioner(t *Served, source *Description) error {
	settings, fault := partitioning.Parse(source.Settings[setting.PartitionerKey])
	if fault != nil {
		return fault
	}
	if source.Plan.By() != t.Meta.Plan.By() || settings.ID() != t.Set.Partitioner.ID() {
		c.Partitioner = source.Plan.By()
		c.PartitionerSettings = settings
		c.AcceptReorder = true
	}
	return nil
}

// subjectsBeyond returns patterns for the subjects that the records in the bucket may have, in addition to those that the
// settings of an attached topic show. These settings do not follow the owner's.
func (d *Description) subjectsBeyond(local *setting.Topic) ([]string, error) {
	set, err := setting.Parse(d.Settings)
	if err != nil {
		return nil, err
	}
	subjects := d.Bridging.Subjects.All()
	if set.Subjects != local.Subjects {
		subjects = append(subjects, set.Patterns()...)
	}
	if config := setting.ParseStream(d.Stream).Config.Transform; config.Destination != "" && config != local.Stream.Config.Transform {
		compiled, err := transform.New(config.Source, config.Destination)
		if err != nil {
			return nil, err
		}
		subjects = append(subjects, compiled.Pattern())
	}
	return subjects, nil
}

var errSubjectsUnknown = errors.New("new records wait until the attached topic has the new subjects of its owner, to which permissions apply")

// checkSubjectsKnown implements tier.Options.CheckAttached. The owner describes a subject before it uploads its records, and
// the controller follows the description within followPause.
func (tg *Tiering) checkSubjectsKnown(ctx context.Context, topicID string) error {
	t := tg.topics.ByID(topicID)
	if t == nil || !t.IsAttached() {
		return nil
	}
	source, err := ReadDescription(ctx, tg.bucket, t.Meta.Tier.ID)
	if errors.Is(err, objects.ErrMissing) { // a deletion leaves only the manifests
		return nil
	}
	if err != nil {
		return err
	}
	subjects, err := source.subjectsBeyond(t.Set)
	if err == nil && !t.Meta.Bridging.Subjects.HasAll(bridging.Copied, subjects) {
		return errSubjectsUnknown
	}
	return err
}

func (at *Attachments) catchUp(ctx context.Context, t *Served, a *attachment) error {
	if err := at.follow(ctx, t, &a.source.Description); err != nil {
		return err
	}
	return at.syncAll(ctx, t.Current())
}

// errMismatch is the cause of an error about a local log that does not continue the bucket.
var errMismatch = errors.New("the log does not match object storage")

// errNoLeader is the cause of an error about a partition that has had no working leader during a whole wait.
var errNoLeader = errors.New("the partition has no working leader")

var syncPauses = backoff.Backoff{Min: 20 * time.Millisecond, Max: time.Second, Jitter: 0.2}

// syncTime limits one attempt of a leader.
const syncTime = 10 * time.Second

// SyncArgs are the arguments of SyncOwn. They travel as JSON.
type SyncArgs struct {
	TopicID   string       `json:"topic_id"`
	Partition partition.ID `json:"partition"`
	Tier      catalog.Tier `json:"tier"`              // that the topic must have
	Release   bool         `json:"release,omitempty"` // the leader completes a release instead
}

// SyncResult is the answer of a working leader. It is zero if its log continues the bucket.
type SyncResult struct {
	Mismatch string `json:"mismatch,omitempty"` // why the log cannot continue the bucket
	Failure  string `json:"failure,omitempty"`  // why they could not be compared

	IsRepairable bool `json:"repairable,omitempty"` // Mismatch names the command that repairs the log
}

// syncAll calls SyncOwn at the leader of each partition.
func (at *Attachments) syncAll(ctx context.Context, t *Served) error {
	return ForEach(ctx, int(t.Meta.Partitions), func(ctx context.Context, id int) error { return at.syncPartition(ctx, t, id) })
}

// syncPartition waits through elections and failures of the bucket.
func (at *Attachments) syncPartition(ctx context.Context, t *Served, id int) error {
	wait, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	address := t.address(id)
	var failure string // the last one of a working leader
	for try := 1; ; try++ {
		result, err := at.askLeader(wait, t, id, false)
		failure = cmp.Or(result.Failure, failure)
		switch {
		case result.IsRepairable:
			return errcode.Wrap(errcode.StorageUnavailable, errMismatch, result.Mismatch,
				"repair it and repeat the request, or set the local logs of all partitions aside with --discard-local; until then the topic is read-only")
		case result.Mismatch != "":
			return errcode.Wrap(errcode.NotSupported, errMismatch, fmt.Sprintf("%s stays read-only, because %s", address, result.Mismatch),
				fmt.Sprintf("save the local records with trunkline get %[1]s --until latest --json, then run trunkline tier takeover %[1]s --discard-local, "+
					"which moves the local logs to the folder discarded", errcode.Quote(t.Meta.Name)))
		case err == nil && result.Failure == "":
			return nil
		case syncPauses.Wait(wait, try) == nil:
		case ctx.Err() != nil:
			return ctx.Err()
		case failure != "":
			return errcode.New(errcode.StorageUnavailable, fmt.Sprintf("the leader of %s has not read object storage: %s", address, failure),
				"see trunkline doctor, and repeat the request")
		default:
			return errcode.Wrap(errcode.StorageUnavailable, errNoLeader, fmt.Sprintf("no leader of %s has answered: %v", address, err),
				"see trunkline doctor, and repeat the request; if its replicas are lost permanently, run trunkline cluster elect "+
					"--unclean first, or set the local logs of all partitions aside with --discard-local")
		}
	}
}

func (at *Attachments) askLeader(ctx context.Context, t *Served, id int, release bool) (SyncResult, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTime+askTime) // so a leader can report its own timeout
	defer cancel()
	args := SyncArgs{TopicID: t.Meta.ID, Partition: partition.ID(id), Tier: t.Meta.Tier, Release: release}
	switch leader, inCluster := t.leader(id); {
	case !inCluster, leader == at.tiering.cluster.BrokerID():
		return at.SyncOwn(ctx, args)
	case leader == catalog.NoBroker:
		return SyncResult{}, errors.New("the partition has no leader")
	default:
		return at.tiering.opt.Calls.Sync(ctx, leader, args)
	}
}

var errNotLed = errors.New("this broker does not lead the present version of the partition")

// SyncOwn compares a log with its manifest. It returns an error unless this broker is a working leader of the partition.
func (at *Attachments) SyncOwn(ctx context.Context, args SyncArgs) (SyncResult, error) {
	ctx, cancel := context.WithTimeout(ctx, syncTime)
	defer cancel()
	t := at.topics.ByID(args.TopicID)
	if t == nil || t.Meta.Tier != args.Tier {
		return SyncResult{}, errNotLed
	}
	p, fault := t.Partition(args.Partition)
	switch {
	case t.LacksLastCopy(args.Partition) && !t.IsAttached():
		return SyncResult{Mismatch: "its last replica is missing"}, nil
	case fault == nil:
	case errors.Is(fault, storage.ErrQuarantined): // it can have records that were never uploaded
		return SyncResult{Mismatch: fault.What, IsRepairable: true}, nil
	case errors.Is(fault, storage.ErrDataMissing) && !t.IsAttached():
		return SyncResult{Mismatch: fault.What}, nil
	case errors.Is(fault, errEndUnknown):
		return SyncResult{Failure: fault.What}, nil
	default:
		return SyncResult{}, fault
	}
	var err error
	switch cold := p.Tiering().Uploaded(); {
	case cold == nil:
		return SyncResult{}, errNotLed
	case args.Release:
		err = p.Tiering().Release(ctx, p)
	case t.IsAttached():
		err = p.Tiering().Sync(ctx)
	case t.Meta.Closed:
		err = p.Tiering().CheckDrained(ctx)
	case errors.Is(cold.Problem(), manifest.ErrStale):
		return SyncResult{Mismatch: manifest.ErrStale.Error()}, nil
	default:
		err = cold.Reload(ctx)
		if conflict := cold.Conflict(); conflict != nil {
			return SyncResult{Mismatch: conflict.Error()}, nil
		}
	}
	switch {
	case errors.Is(err, manifest.ErrDiverged):
		return SyncResult{Mismatch: err.Error()}, nil
	case err != nil:
		return SyncResult{Failure: CauseText(err)}, nil
	}
	return SyncResult{}, nil
}
