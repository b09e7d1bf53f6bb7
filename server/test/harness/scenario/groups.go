package scenario

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	trunkline "github.com/trunkline-mq/trunkline/clients/go"
	"github.com/trunkline-mq/trunkline/server/test/harness"
	"github.com/trunkline-mq/trunkline/server/test/harness/testcluster"
)

// Coordinator waits until exactly one of the brokers runs a group.
func Coordinator(t *testing.T, brokers []*testcluster.Broker, group string) *testcluster.Broker {
	t.Helper()
	var found []*testcluster.Broker
	harness.Eventually(t, "one broker runs "+group, func() bool {
		found = slices.DeleteFunc(slices.Clone(brokers), func(b *testcluster.Broker) bool {
			return !strings.Contains(Metrics(t, b), `trunkline_group_members{group="`+group+`"}`)
		})
		return len(found) == 1
	})
	return found[0]
}

// JoinBilling joins the group billing, and returns the connection and the generation of its assignment.
func JoinBilling(t *testing.T, s harness.Endpoint, positions string) (*harness.Line, string) {
	t.Helper()
	m := s.Line()
	if got := m.Ask("JOIN billing orders"); !strings.HasPrefix(got, "+OK m-") {
		t.Fatal(got)
	}
	got := m.Read()
	if !strings.HasPrefix(got, "ASSIGN ") || !strings.HasSuffix(got, " "+positions) {
		t.Fatalf("got %q, want %s", got, positions)
	}
	return m, strings.Fields(got)[2]
}

// CommitBilling joins the group billing, which must be at some positions, and commits others.
func CommitBilling(t *testing.T, s harness.Endpoint, from, to string) {
	t.Helper()
	m, generation := JoinBilling(t, s, from)
	for _, request := range []string{"COMMIT billing " + generation + " " + to, "LEAVE billing"} {
		if got := m.Ask(request); got != "+OK" {
			t.Fatalf("%s: %s", request, got)
		}
	}
}

// GroupAt waits until a broker describes a group.
func GroupAt(t *testing.T, s harness.Endpoint, name string) (g trunkline.Group) {
	t.Helper()
	harness.Eventually(t, "the group "+name+" is described", func() bool { return json.Unmarshal([]byte(Query(s, "GROUP INFO "+name)), &g) == nil })
	return g
}

// CreateElsewhere creates groups until one has another coordinator than the group other, and returns its name.
func CreateElsewhere(t *testing.T, s harness.Endpoint, other string) (name string) {
	t.Helper()
	n := 0
	harness.Eventually(t, "a new group runs at another broker", func() bool {
		n++
		name = fmt.Sprint("elsewhere", n)
		got := Query(s, "GROUP CREATE "+name)
		if strings.HasPrefix(got, "-ERR STORAGE_UNAVAILABLE") { // its coordinator is moving to a new broker
			return false
		}
		if !strings.HasPrefix(got, "+OK") {
			t.Fatalf("GROUP CREATE %s: %s", name, got)
		}
		return *GroupAt(t, s, name).Broker != *GroupAt(t, s, other).Broker
	})
	return name
}

// JoinAlone makes a connection the only member of a group, and returns the generation of its assignment.
func JoinAlone(t *testing.T, l *harness.Line, group, topic string) (generation string) {
	t.Helper()
	if got := l.Ask("JOIN " + group + " " + topic + " session=1h"); !strings.HasPrefix(got, "+OK m-") {
		t.Fatal(got)
	}
	return strings.Fields(l.Read())[2]
}
