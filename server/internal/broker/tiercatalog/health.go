package tiercatalog

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/logio"
	"github.com/trunkline-mq/trunkline/plugins/objects"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier"
	"github.com/trunkline-mq/trunkline/server/internal/log/tier/manifest"
)

const (
	backlogAgeMax = 10 * time.Minute
	// objectsAdvised keeps a manifest, which each upload rewrites, at a few megabytes.
	objectsAdvised = 50_000
)

// The kinds of problems.
const (
	problemTierBucket   = "tier_bucket"
	problemTierUnset    = "tier_unconfigured"
	problemTierOwner    = "tier_owner"
	problemTierRelease  = "tier_release"
	problemTierLocal    = "tier_local_damage"
	problemTierConflict = "tier_conflict"
	problemTierDamage   = "tier_damage"
	problemTierBacklog  = "tier_backlog"
	problemTierObjects  = "tier_objects"
	problemTierUpkeep   = "tier_upkeep"
)

// ProblemUnconfirmed is the kind for a paused retention. A recovery of the metadata also causes it.
const ProblemUnconfirmed = "unconfirmed_settings"

// ProblemKinds returns the kinds of problems that only tiered storage has.
func ProblemKinds() []string {
	return []string{
		problemTierBucket, problemTierUnset, problemTierOwner, problemTierConflict, problemTierDamage,
		problemTierBacklog, problemTierObjects, problemTierUpkeep, problemTierRelease, problemTierLocal,
	}
}

// tierCases has the descriptions of problems with tiered topics, by kind.
type tierCases map[string][]string

func (c tierCases) add(kind, format string, args ...any) {
	c[kind] = append(c[kind], fmt.Sprintf(format, args...))
}

// Examine passes the cases of each kind of problem to add. It makes no request to the bucket. serverFlag has the
// arguments with which the command line client reaches this broker.
func (tg *Tiering) Examine(serverFlag string, add func(kind string, failed bool, cases []string, fix string)) {
	failure := tg.meter.Failure()
	topics := tg.topics.Tiered()
	upkeep := tg.Status()
	cases := tierCases{}
	for _, t := range topics {
		if tg.opt.Store == nil {
			cases.add(problemTierUnset, "topic %s is tiered, but %v", t.Meta.Name, tier.ErrNoStore)
			continue
		}
		if errors.Is(upkeep.Token, ErrNoToken) && !t.IsAttached() {
			cases.addLostOwner(t.Meta.Name, upkeep.Token)
		}
		if tg.cluster.IsController() {
			cases.addHandover(t)
		}
		for id, s := range tg.led(t) {
			cases.addPartition(t.Meta.Name, id, s, failure != nil)
		}
	}
	cases.addUpkeep(upkeep, failure != nil)
	if failure != nil {
		add(problemTierBucket, len(topics) > 0, []string{fmt.Sprintf("object storage %s is failing: %v", tg.opt.URL, failure)}, fixBucket(failure))
	}
	report := func(kind string, failed bool, fix string) {
		slices.Sort(cases[kind])
		add(kind, failed, slices.Compact(cases[kind]), fix)
	}
	takeover := "if this cluster is to continue the topic, stop any other that writes it, and run trunkline tier takeover NAME --force" + serverFlag
	report(problemTierUnset, true, "give it the tier.* options with which the topic was uploaded, and restart it")
	report(problemTierOwner, true, "check tier.url; "+takeover)
	report(problemTierConflict, true, "save the records that are only here with the named command; "+takeover+
		"; if another cluster owns it or has deleted it, you can then delete the topic here")
	report(problemTierRelease, false, "repeat trunkline tier release NAME, or run trunkline tier takeover NAME to accept records again")
	report(ProblemUnconfirmed, false, "check retention.time and retention.bytes with trunkline topic info NAME, then run trunkline cluster confirm")
	report(problemTierLocal, true, "another replica repairs it automatically; without one, stop the server and replace the log by the result of "+
		"trunkline log repair, which loses only the damaged batch; see docs/guides/troubleshoot.md")
	report(problemTierDamage, true, "check tier.url and the S3 bucket's lifecycle rules; restore the object, or for a manifest any earlier copy; a "+
		"reader can continue after a lost object, whereas trunkline topic trim also deletes all earlier records")
	report(problemTierBacklog, false,
		"it is retried automatically, and the local log grows meanwhile; check the broker's log, the free space in object storage, and the bandwidth to it")
	report(problemTierUpkeep, false, "it is retried automatically; check the metadata store, the permissions in object storage, and the broker's log")
	report(problemTierObjects, false, "raise local.bytes, local.time, segment.bytes or segment.time for larger objects, or lower the retention")
}

func fixBucket(failure error) string {
	if errors.Is(failure, objects.ErrDenied) {
		return "correct the S3 bucket or its permissions; or correct the tier.* options, and restart the broker"
	}
	if errors.Is(failure, objects.ErrFull) {
		return "add space or raise the S3 bucket's quota; trims, retention and deleted topics also free space, after tier.delete_delay"
	}
	return "check object storage and the network to it; requests are retried, and tiered topics grow on the disks meanwhile"
}

func (c tierCases) addLostOwner(topic string, err error) {
	cause := ErrLost
	if errors.Is(err, ErrNoToken) {
		cause = ErrNoToken
	}
	c.add(problemTierOwner, "topic %s uploads and evicts nothing: %v", topic, cause)
}

func (c tierCases) addUpkeep(s Status, bucketFails bool) {
	for _, topic := range s.Frozen {
		c.addLostOwner(topic, ErrLost)
	}
	isExplained := bucketFails || len(c[problemTierUnset]) > 0 || len(c[problemTierOwner]) > 0
	if errors.Is(s.Token, ErrNoToken) { // without topics, the next one gets a new token
		s.Token = nil
	}
	if err := cmp.Or(s.Token, s.Deletion, s.Description); err != nil && !isExplained {
		c.add(problemTierUpkeep, "maintenance of object storage %s has failed: %v", s.URL, err)
	}
}

func (c tierCases) addPartition(topic string, id int, s tier.Status, bucketFails bool) {
	isAny := func(causes ...error) bool {
		return slices.ContainsFunc(causes, func(cause error) bool { return errors.Is(s.Problem, cause) })
	}
	switch {
	case s.Conflict != nil:
		c.add(problemTierConflict, "%s/%d accepts no records: %v%s", topic, id, s.Conflict, describeStranded(topic, id, s))
	case isAny(manifest.ErrDeleted, manifest.ErrForeign, manifest.ErrDiverged, manifest.ErrBehind, manifest.ErrStale):
		c.add(problemTierConflict, "%s/%d does not match object storage: %v%s", topic, id, s.Problem, describeStranded(topic, id, s))
	case isAny(ErrLost, ErrNoToken):
		c.addLostOwner(topic, s.Problem)
	case isAny(objects.ErrMissing, objects.ErrArchived, manifest.ErrDamaged):
		c.add(problemTierDamage, "%s/%d: %s", topic, id, CauseText(s.Problem))
	case errors.As(s.Problem, new(*logio.CorruptError)):
		c.add(problemTierLocal, "%s/%d uploads nothing, because its local log is damaged: %v", topic, id, s.Problem)
	case bucketFails: // one finding covers all partitions
	case s.Problem != nil:
		c.add(problemTierBacklog, "tiering of %s/%d has failed: %s", topic, id, CauseText(s.Problem))
	case s.BacklogAge > backlogAgeMax:
		c.add(problemTierBacklog, "records of %s/%d have waited %v for their upload", topic, id, s.BacklogAge.Truncate(time.Second))
	}
	if s.Damage != nil {
		c.add(problemTierDamage, "%s", CauseText(s.Damage))
	}
	if s.Objects > objectsAdvised {
		c.add(problemTierObjects, "%s/%d has %d objects in object storage, and each upload rewrites their list", topic, id, s.Objects)
	}
}

func (c tierCases) addHandover(t *Served) {
	if t.Meta.Closed {
		c.add(problemTierRelease, "topic %s is read-only, because its release or takeover is incomplete", t.Meta.Name)
	}
	if t.Meta.RetentionPaused && !t.IsAttached() {
		c.add(ProblemUnconfirmed, "the retention of topic %s is paused since its takeover", t.Meta.Name)
	}
}

// describeStranded names the local records that the bucket may lack, and the command that saves them.
func describeStranded(topic string, id int, s tier.Status) string {
	from := s.StrandedFrom
	if errors.Is(cmp.Or(s.Conflict, s.Problem), manifest.ErrDiverged) {
		from = s.LocalStart
	}
	if from >= s.LocalEnd {
		return ""
	}
	return fmt.Sprintf("; the %d records from offset %d on may be only in this cluster (trunkline get %s/%d@%d --until latest --json)",
		s.LocalEnd-from, from, errcode.Quote(topic), id, from)
}

// CauseText returns the text of an error without the code and the hint for clients.
func CauseText(err error) string {
	if coded, ok := errors.AsType[*errcode.Error](err); ok {
		return coded.What
	}
	return err.Error()
}
