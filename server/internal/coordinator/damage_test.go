package coordinator

import (
	"testing"

	"github.com/trunkline-mq/trunkline/internal/rules/group"
	"github.com/trunkline-mq/trunkline/protocol/errcode"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
)

func TestDamagedGroupAffectsNoOtherGroupAndCanBeDeleted(t *testing.T) {
	runRows(t, map[string]catalog.Group{
		"invalid value":    {Settings: map[string]string{"share": "records", "ack_wait": "soon"}},
		"contradiction":    {Settings: map[string]string{"share": "partitions", "dead_letter": "failed"}},
		"unknown setting":  {Settings: map[string]string{"colour": "red"}},
		"invalid metadata": {Damage: "it is no JSON"},
	}, func(f *fixture, damaged catalog.Group) {
		f.create(sharing, "")
		f.ack(f.subscribe(), 0)
		damaged.Name = "other:g"
		damaged.ID = "damaged"
		f.c.Close()
		f.beginTerm([]catalog.Group{f.group().meta, damaged})

		readings, ok := f.c.Readings(&f.topic.Topic, f.topic.log)
		f.expect("readings are known", ok && len(readings) == 1, true)
		f.expect("finished", readings[0].Done, group.Ranges{{To: 1}})
		list, fault := f.c.List(f.Context())
		f.must(fault)
		f.expect("damage in the list", []bool{list[0].Damage != "", list[1].Damage != ""}, []bool{true, false})
		_, fault = f.c.Subscribe(f.Context(), QueueRequest{Pattern: "other", Queue: "g"}, new(fakeReceiver))
		f.expect("response to a subscription", codeOf(fault), errcode.BadSetting)
		exported, fault := f.c.Export(f.Context(), damaged.Name)
		f.must(fault)
		f.must(f.c.Delete(f.Context(), damaged.Name, false))
		f.expect("groups after the deletion", len(f.c.groups.all()), 1)
		_, fault = f.c.Import(f.Context(), &exported)
		f.must(fault)
		f.expect("damage after a restore", f.c.groups.get(damaged.Name).damage, exported.Damage)
	})
}
