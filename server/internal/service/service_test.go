package service

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/admin/request"
	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/internal/rules/setting"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/live"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

// expect compares the printed forms of two values.
func expect(t *testing.T, name string, got, want any) {
	t.Helper()
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("%s: got %v, want %v", name, got, want)
	}
}

// expectCode checks the code of an error. The empty code stands for success.
func expectCode(t *testing.T, name string, got *errcode.Error, want errcode.Code) {
	t.Helper()
	if cmp.Or(got, new(errcode.Error)).Code != want {
		t.Errorf("%s: got %v, want %q", name, got, want)
	}
}

func errorOf[T any](_ T, err *errcode.Error) *errcode.Error { return err }

// outcomeOf returns the code of an error, or else the value.
func outcomeOf(value any, err *errcode.Error) any {
	if err != nil {
		return err.Code
	}
	return value
}

// fixture is a service without background tasks or front ends.
type fixture struct {
	*testing.T
	svc   *Service
	local *Client // may do everything
}

// withoutTopics returns a service that has only users and rules.
func withoutTopics(t *testing.T) fixture {
	svc := New(Options{Logger: slog.New(slog.DiscardHandler), LiveSubjects: []string{"live.>"}})
	return fixture{t, svc, svc.NewClient(access.Local, nil)}
}

// withTopics returns a service with topics in memory, such as "t partitions=2".
func withTopics(t *testing.T, topics ...string) fixture {
	parts := membroker.Start(t)
	svc := New(Options{
		Broker: parts.Broker, Groups: parts.Groups, Subjects: parts.Subjects, Logger: parts.Logger,
		Router: live.NewRouter(), BrokerID: 1, Cluster: "own", LiveSubjects: []string{"live.>"},
	})
	svc.Tune(Tuning{AutoCreate: true})
	f := fixture{t, svc, svc.NewClient(access.Local, nil)}
	for _, text := range topics {
		f.must(f.do(f.local, f.creation(text)))
	}
	return f
}

// creation parses a name with settings. The JSON of a stream's configuration may follow them.
func (f fixture) creation(text string) request.CreateTopic {
	text, config, isStream := strings.Cut(text, " {")
	words := strings.Fields(text)
	r, err := request.ParseCreateTopic(words[0], words[1:])
	f.must(err)
	if isStream {
		r.Stream = []byte(`{"exact":"` + string(setting.Exact) + `","config":{"retention":"limits",` + config + `}`)
	}
	return r
}

// allow replaces the rules of the user alice, and returns a new client of hers. The user bob has all rules, and root is
// an administrator.
func (f fixture) allow(rules string) *Client {
	f.svc.SetAccess(access.NewSet(
		&access.User{Name: "alice", Rules: membroker.Rules(f.T, rules)},
		&access.User{Name: "bob", Rules: membroker.Rules(f.T, "all")},
		&access.User{Name: "root", Admin: true},
	), access.Change{Everybody: true})
	return f.svc.NewClient("alice", nil)
}

func (f fixture) must(err *errcode.Error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f fixture) do(c *Client, r request.Admin) *errcode.Error {
	return errorOf(c.Administer(f.Context(), Call{Request: r, Text: "request"}))
}

func TestOnlyAClientThatMayUseAGroupPlacesIt(t *testing.T) {
	c := withTopics(t, "shop.orders").allow("describe topic:>, describe group:>, consume group:orders:billing, create topic:events, consume topic:shop.orders")
	for name, want := range map[string]bool{
		"orders:billing": true, StreamGroups("events"): true, StreamGroups("shop_orders"): true, StreamGroups("orders"): false, "events": false,
	} {
		expect(t, name, c.mayPlace(name), want)
	}
}

func TestCheckWordsLimitsTheLengthOfARequest(t *testing.T) {
	svc := withoutTopics(t).svc
	svc.opt.RequestBytesMax = 5
	expectCode(t, "at the limit", svc.CheckWords("ab", "cd"), "")
	expectCode(t, "above the limit", svc.CheckWords("ab", "cde"), errcode.LineTooLong)
}
