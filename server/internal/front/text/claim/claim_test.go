package claim

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
)

// script runs the steps of a table row on the partition t/0.
type script struct {
	Set
	generation  group.Generation
	topicID     string
	truncations uint64
}

var first = group.Partition{Topic: "t"}

// step returns the outcome of a commit: the committed offset, "none", or the code of the error.
func (s *script) step(verb string, n record.Offset) string {
	switch verb {
	case "assign":
		s.generation++
		s.Assign(s.generation, group.StoredPosition{Position: group.Position{Partition: first, Next: n}, TopicID: s.topicID})
	case "deliver": // up to the offset n
		for c := s.Find(first); c.Next <= n; {
			c.Deliver(c.Next, s.truncations)
		}
	case "resume":
		s.Find(first).Deliver(n, s.truncations)
	case "release":
		s.Release(first)
	case "truncate":
		s.truncations++
	case "recreate":
		s.topicID += "new"
	case "all":
		return s.outcome(s.Through(s.Delivered(false), false))
	case "fail", "lose": // a transaction, whose outcome is known or not
		s.NoteFailed([]group.Position{{Partition: first, Next: n + 1}}, verb == "lose")
	default:
		return s.outcome(s.Through([]group.Position{{Partition: first, Next: n + 1}}, verb == "stage"))
	}
	return ""
}

func (s *script) outcome(commit Commit, err *errcode.Error) string {
	if err != nil {
		return string(err.Code)
	}
	s.NoteCommitted(commit)
	if len(commit) == 0 {
		return "none"
	}
	return fmt.Sprint(commit[s.generation][0].Next)
}

func TestCommitsOfAMember(t *testing.T) {
	const stale, outOfRange = "STALE_GENERATION", "OFFSET_OUT_OF_RANGE"
	const halfDone = "assign 0, deliver 9, commit 4 = 5, "
	for name, steps := range map[string]string{
		"through a record":         "assign 3, deliver 9, commit 3 = 4, commit 9 = 10",
		"all that was delivered":   "assign 3, all 0 = none, deliver 9, all 0 = 10, all 0 = 10",
		"record is not delivered":  "assign 0, deliver 4, commit 5 = " + outOfRange,
		"record is committed":      halfDone + "commit 2 = 5, stage 4 = " + outOfRange + ", stage 5 = 6",
		"partition is not owned":   "commit 0 = " + stale,
		"partition was revoked":    halfDone + "release 0, commit 5 = " + stale + ", all 0 = none",
		"partition has returned":   halfDone + "release 0, assign 5, commit 7 = " + outOfRange + ", deliver 9, commit 7 = 8",
		"seek forward":             halfDone + "assign 20, commit 5 = 20, all 0 = none",
		"seek without commits":     "assign 0, deliver 9, assign 0, deliver 9, commit 9 = 10",
		"seek after all commits":   halfDone + "all 0 = 10, assign 0, deliver 9, commit 9 = 10",
		"seek with records unread": halfDone + "assign 0, deliver 9, commit 5 = " + stale + ", commit 9 = " + stale + ", commit 0 = 1, commit 9 = 10",
		"seek, commit is repeated": halfDone + "assign 0, deliver 9, commit 9 = " + stale + ", commit 9 = 10",
		"seek, newer record":       halfDone + "assign 0, deliver 10, commit 10 = 11",
		"seek at another owner":    halfDone + "release 0, assign 0, deliver 9, commit 5 = " + stale,
		"seek, then a failover":    halfDone + "assign 0, release 0, assign 0, deliver 9, commit 5 = " + stale,
		"seek after another owner": "assign 0, deliver 9, release 0, assign 10, assign 0, deliver 9, commit 5 = " + stale,
		"replaced after a seek":    "assign 0, deliver 9, assign 10, release 0, recreate 0, assign 0, deliver 9, commit 5 = " + stale,
		"failed transaction":       halfDone + "fail 5, stage 6 = " + stale + ", fail 6, stage 5 = 6, stage 6 = 7",
		"failed and skipped":       halfDone + "fail 5, commit 5 = 6, stage 7 = 8",
		"failed while revoked":     halfDone + "release 0, fail 5, assign 5, deliver 9, stage 6 = " + stale + ", stage 5 = 6",
		"failed, other owner":      halfDone + "release 0, fail 5, assign 6, deliver 9, stage 7 = 8",
		"unknown outcome":          halfDone + "lose 5, stage 5 = " + stale + ", assign 5, deliver 9, stage 5 = 6",
		"topic was replaced":       "assign 0, deliver 9, release 0, recreate 0, assign 0, deliver 9, commit 3 = " + stale,
		"truncation, then ASSIGN":  halfDone + "truncate 0, assign 5, deliver 9, commit 8 = " + stale + ", commit 5 = 6",
		"truncation below commits": halfDone + "truncate 0, resume 2, commit 2 = 3",
		"truncation of later ones": halfDone + "truncate 0, deliver 12, commit 8 = 9",
	} {
		t.Run(name, func(t *testing.T) {
			s := script{topicID: "id"}
			for step := range strings.SplitSeq(steps, ", ") {
				action, want, _ := strings.Cut(step, " = ")
				var verb string
				var n record.Offset
				if _, err := fmt.Sscan(action, &verb, &n); err != nil {
					t.Fatal(err)
				}
				if got := s.step(verb, n); got != want {
					t.Fatalf("%s: got %s", step, got)
				}
			}
		})
	}
}

func TestCommitKeepsGenerationsApartAndIsRefusedWhole(t *testing.T) {
	var s Set
	var after []group.Position
	for id := range partition.ID(2) {
		at := group.Partition{Topic: "t", ID: id}
		s.Assign(group.Generation(id+1), group.StoredPosition{Position: group.Position{Partition: at}, TopicID: "id"})
		s.Find(at).Deliver(0, 0)
		after = append(after, group.Position{Partition: at, Next: 1})
	}
	if commit, err := s.Through(after, false); err != nil || !slices.Equal(commit[1], after[:1]) || !slices.Equal(commit[2], after[1:]) {
		t.Errorf("got %v, %v", commit, err)
	}
	s.Release(after[1].Partition)
	if commit, err := s.Through(after, false); err == nil {
		t.Errorf("got %v", commit)
	}
}

func TestOneRepetitionResolvesAllAmbiguousRecords(t *testing.T) {
	var s Set
	var after []group.Position
	for id := range partition.ID(3) {
		at := group.Partition{Topic: "t", ID: id}
		for _, topicID := range []string{"old", "new"} {
			s.Assign(1, group.StoredPosition{Position: group.Position{Partition: at}, TopicID: topicID})
			s.Find(at).Deliver(0, 0)
		}
		after = append(after, group.Position{Partition: at, Next: 1})
	}
	_, refusal := s.Through(after, false)
	if _, err := s.Through(after, false); refusal == nil || err != nil {
		t.Errorf("got %v, and then %v", refusal, err)
	}
}

func TestReleasedClaimsAreBounded(t *testing.T) {
	var s Set
	for i := range 2 * releasedMax {
		at := group.Partition{Topic: fmt.Sprint(i)}
		s.Assign(1, group.StoredPosition{Position: group.Position{Partition: at}, TopicID: "id"})
		s.Find(at).Deliver(0, 0)
		s.Release(at)
	}
	if len(s.owned) > 0 || len(s.released) != releasedMax {
		t.Errorf("%d topics are owned, and %d claims are released", len(s.owned), len(s.released))
	}
}
