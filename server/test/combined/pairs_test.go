package combined

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/test/combined/model"
	"github.com/trunkline-mq/trunkline/server/test/harness/manual"
)

// The columns of the table of pairs. Each has one or more rows of procedures.
const (
	switchingOver    = "Switchover"
	abandoning       = "Abandoned switchover"
	failingOver      = "Forced promotion"
	restoring        = "Backup and restore"
	takingOver       = "Release and takeover"
	changingTiering  = "Tiering on and off"
	electing         = "Unclean election"
	recovering       = "Metadata recovery"
	replacing        = "Replacing a topic"
	addingPartitions = "Adding partitions"
	removingOwner    = "Removing an owner"
)

var columns = []string{
	switchingOver, abandoning, failingOver, restoring, takingOver, changingTiering, electing, recovering, replacing, addingPartitions, removingOwner,
}

// feature is a row of the table of pairs.
type feature struct {
	name   string
	isUsed func(*world, *topic) bool
	// refusals has a regular expression for the error with which the product refuses a column. The error must name the cause.
	refusals map[string]string
}

func ofKind(has func(*kind) bool) func(*world, *topic) bool {
	return func(_ *world, t *topic) bool { return has(t.kind) }
}

func usedBy(rows ...string) func(*world, *topic) bool {
	return func(_ *world, t *topic) bool {
		return slices.ContainsFunc(rows, func(row string) bool { return t.usedRows[row] })
	}
}

// untiered returns the refusals of a feature that rules out tiering, and further ones.
func untiered(cause string, columnsAndCauses ...string) map[string]string {
	all := map[string]string{changingTiering: cause, takingOver: cause}
	for pair := range slices.Chunk(columnsAndCauses, 2) {
		all[pair[0]] = pair[1]
	}
	return all
}

var features = []feature{
	{name: "Several partitions", isUsed: func(_ *world, t *topic) bool { return t.count > 1 }},
	{name: "Replication", isUsed: func(w *world, t *topic) bool { return w.brokers > 1 && isReplicated(t.kind) }},
	{name: "Memory storage", isUsed: ofKind(func(k *kind) bool { return k.volatile }), refusals: untiered("memory", electing, "one replica")},
	{name: "Transactions", isUsed: usedBy("text commit", "Kafka commit", "late Kafka commit")},
	{name: "Tiered storage", isUsed: ofKind(isTiered)},
	{
		name: "Compaction", isUsed: ofKind(func(k *kind) bool { return k.limits.Compacted }),
		refusals: untiered("compact", addingPartitions, "compacted and has records"),
	},
	{
		name: "Stream with `max_msgs`", isUsed: ofKind(func(k *kind) bool { return k.limits.Messages > 0 }),
		refusals: untiered(exactStream, addingPartitions, "max_msgs"),
	},
	{name: "Key-value store", isUsed: ofKind(isBucket), refusals: untiered("key-value store", addingPartitions, "max_msgs_per_subject|rollup")},
	{name: "Work queue", isUsed: ofKind(func(k *kind) bool { return k.limits.WorkQueue }), refusals: untiered("work ?queue")},
	{name: "Scheduled messages", isUsed: ofKind(hasSchedules), refusals: untiered("schedule", addingPartitions, "schedule")},
	{name: "Atomic batches", isUsed: usedBy("atomic batch")},
	{name: "Share consumers", isUsed: usedBy("share worker", "share group")},
	{name: "Dead letters", isUsed: usedBy("failing worker")},
	{name: "Origin of a source", isUsed: func(_ *world, t *topic) bool { return t.has(withSource) }},
	{name: "Bridges", isUsed: usedBy("import", "export")},
}

// exactStream matches the refusal to tier a stream that has, or has had, limits or deleted messages.
const exactStream = "limits|deleted messages"

func pairName(f feature, column string) string { return f.name + " × " + column }

// reaches reports whether the step is a procedure that concerns a topic.
func (s *step) reaches(t *topic) bool {
	column := s.action.procedure
	isGlobal := s.action.global && column != electing && column != takingOver // these need all brokers, but change one topic
	return column != "" && (t == s.topic || isGlobal)
}

// aimsAtPair reports whether a seed's plan is drawn for a pair.
func aimsAtPair(seed uint64) bool { return *aimsAtPairs && seed%2 == 1 }

// pairOf returns the pair at which a seed aims. The seeds take turns, row by row.
func pairOf(seed uint64) (feature, string) {
	pair := int(seed / 2 % uint64(len(features)*len(columns)))
	return features[pair/len(columns)], columns[pair%len(columns)]
}

// skips reports whether the run leaves a seed out, because it spends the last quarter of its time on the missing pairs.
func (r *run) skips(seed uint64) bool {
	if !needsAllPairs() || time.Since(r.began) < *runTime*3/4 {
		return false
	}
	missing := r.missingPairs()
	return len(missing) > 0 && (!aimsAtPair(seed) || !slices.Contains(missing, pairName(pairOf(seed))))
}

func needsAllPairs() bool { return *runTime >= pairsTime && *aimsAtPairs }

// drawPair draws plans until a procedure follows the use of a feature.
func drawPair(random *rand.Rand, f feature, column string) plan {
	for range 100_000 {
		p := drawPlan(random, true)
		isPlanned := false
		for _, s := range p.steps {
			meets := func(t *topic) bool { return s.reaches(t) && f.isUsed(&world{plan: p}, t) }
			isPlanned = isPlanned || s.action.procedure == column && slices.ContainsFunc(p.topics, meets)
			s.topic.usedRows[s.action.name] = true
		}
		for _, t := range p.topics {
			clear(t.usedRows)
		}
		if isPlanned {
			return p
		}
	}
	panic("no plan has the pair " + pairName(f, column))
}

// duePairs returns the pairs that take effect if the step succeeds: its procedure, and the features of topics with records.
func (c *call) duePairs() (pairs []string) {
	for _, t := range c.topics {
		if !c.reaches(t) || !slices.ContainsFunc(t.logs[:], func(log *model.Topic) bool { return log.End() > 0 }) {
			continue
		}
		for _, f := range features {
			if f.isUsed(c.world, t) {
				pairs = append(pairs, pairName(f, c.action.procedure))
			}
		}
	}
	return pairs
}

// countRefusal reports whether an error is one with which a feature of the step's topic refuses the step's procedure.
func (c *call) countRefusal(err error) bool {
	refusal, isAnswer := errors.AsType[*answerError](err)
	if !isAnswer {
		return false
	}
	column := c.action.procedure
	for _, f := range features {
		cause, isListed := f.refusals[column]
		if isListed && f.isUsed(c.world, c.topic) && regexp.MustCompile(cause).MatchString(refusal.text) {
			c.count(pairName(f, column) + refusedSuffix)
			return true
		}
	}
	needsTiering := column == changingTiering || column == takingOver
	return needsTiering && c.topic.mayBeExact && regexp.MustCompile(exactStream).MatchString(refusal.text)
}

const refusedSuffix = " refused"

// missingPairs returns the pairs that have not had the outcome that the table lists.
func (r *run) missingPairs() (missing []string) {
	for _, f := range features {
		for _, column := range columns {
			pair := pairName(f, column)
			_, isRefused := f.refusals[column]
			hasEffect := r.counts[pair] > 0
			if isRefused == hasEffect || isRefused && r.counts[pair+refusedSuffix] == 0 {
				missing = append(missing, pair)
			}
		}
	}
	return missing
}

func markdownOfPairs(cell func(f feature, column string) string) string {
	lines := []string{"| | " + strings.Join(columns, " | ") + " |", strings.Repeat("|---", len(columns)+1) + "|"}
	for _, f := range features {
		cells := []string{f.name}
		for _, column := range columns {
			cells = append(cells, cell(f, column))
		}
		lines = append(lines, "| "+strings.Join(cells, " | ")+" |")
	}
	return strings.Join(lines, "\n") + "\n"
}

// pairTable shows how often each pair has taken effect, or was refused.
func (r *run) pairTable() string {
	table := markdownOfPairs(func(f feature, column string) string {
		pair := pairName(f, column)
		if refusals := r.counts[pair+refusedSuffix]; refusals > 0 && r.counts[pair] == 0 {
			return fmt.Sprint(refusals, refusedSuffix)
		}
		return fmt.Sprint(r.counts[pair])
	})
	all := len(features) * len(columns)
	return fmt.Sprintf("%s%d of %d pairs have taken effect or were refused\n", table, all-len(r.missingPairs()), all)
}

func TestManualListsThePairsOfFeaturesAndProcedures(t *testing.T) {
	want := markdownOfPairs(func(f feature, column string) string {
		if _, isRefused := f.refusals[column]; isRefused {
			return "**No**"
		}
		return "Yes"
	})
	if !strings.Contains(manual.Read(t, "../../../docs/reference/feature-combinations.md"), want) {
		t.Errorf("the page lacks this table:\n%s", want)
	}
}
