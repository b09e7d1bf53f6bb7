package streams

import (
	"fmt"
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/access"
	"github.com/trunkline-mq/trunkline/protocol/address"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/protocol/jetstream"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/protocol/record"
	"github.com/trunkline-mq/trunkline/server/internal/broker"
	"github.com/trunkline-mq/trunkline/server/internal/service"
	"github.com/trunkline-mq/trunkline/server/test/harness/membroker"
)

const moving = `"subject_transform":{"src":"s.*","dest":"moved.$1"}`

func TestUpdateChecksTransformAndItsPermission(t *testing.T) {
	f := withStream(t, "", "")
	for _, row := range []struct {
		fields, rules string
		want          int
	}{
		{`"subject_transform":{}`, "", 0},
		{`"subject_transform":{"src":"s..a","dest":"a"}`, "", codeTransformSource},
		{`"subject_transform":{"src":"s.*","dest":"$2"}`, "", codeTransformDestination},
		{moving, ", produce topic:moved.a", denied},
		{moving, ", produce topic:moved.*", 0},
	} {
		fault := faultIn(f.s.UpdateStream(t.Context(), f.allow("alter topic:S"+row.rules), streamOf(t, row.fields)))
		expect(t, fmt.Sprint(row), codeOf(fault), row.want)
	}
}

// setOwner makes a user the owner of S.
func (f fixture) setOwner(user string) {
	stream := stored(f.topic())
	stream.Owner = user
	if err := f.s.broker.AlterTopic(f.Context(), "S", broker.Alteration{Stream: stream.encode()}); err != nil {
		f.Fatal(err)
	}
}

// placer returns a function that places a message for a subject, and returns its stored subject or the error code.
func (f fixture) placer(c *service.Client, subject string) func() ([]byte, errcode.Code) {
	addr := &address.Address{Topic: []byte(subject), Partition: partition.None}
	m := new(service.Message)
	return func() ([]byte, errcode.Code) {
		m.Record = record.Record{Headers: m.Record.Headers[:0]}
		route, err := c.Resolve(addr.Topic)
		if err != nil {
			return nil, err.Code
		}
		if _, refusal := route.Place(f.Context(), addr, m); refusal != nil {
			return nil, refusal.Err.Code
		}
		return jetstream.Subject(&m.Record, ""), ""
	}
}

func TestPlaceRenamesWithoutAllocating(t *testing.T) {
	f := withStream(t, `"subject_transform":{"src":"s.*","dest":"{{left(1,1)}}.$1"}`, "")
	place := f.placer(f.local, "s.ab")
	subject, _ := place()
	expect(t, "subject", string(subject), "a.ab")
	expect(t, "allocations", testing.AllocsPerRun(100_000, func() { place() }), 0) // the broker keeps a sample of the first keys
	_, code := f.placer(f.local, "s.>b")()
	expect(t, "invalid result", code, errcode.BadName)
}

func TestRenamingNeedsPermissionOfOwnerOrPublisher(t *testing.T) {
	f := withStream(t, moving, "")
	f.setOwner("bob")
	svc := f.s.role.opt.Service
	place := f.placer(svc.NewClient("alice", nil), "s.a")
	for _, row := range []struct {
		publisher, owner string
		want             errcode.Code
	}{
		{"produce topic:s.a", "produce topic:moved.*", ""},
		{"produce topic:s.a", "produce topic:s.*", errcode.NotAllowed},
		{"produce topic:s.a, produce topic:moved.*", "produce topic:s.*", ""},
		{"produce topic:moved.*", "produce topic:>", errcode.NotAllowed},
	} {
		alice := &access.User{Name: "alice", Rules: membroker.Rules(t, row.publisher)}
		svc.SetAccess(access.NewSet(alice, &access.User{Name: "bob", Rules: membroker.Rules(t, row.owner)}), access.Change{Everybody: true})
		_, code := place()
		expect(t, fmt.Sprint(row), code, row.want)
	}
}
