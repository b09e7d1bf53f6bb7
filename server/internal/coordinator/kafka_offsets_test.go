package coordinator

import (
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/classicgroup"
)

func TestKafkaCommitsNeedCurrentMember(t *testing.T) {
	type row struct {
		before     func(*fixture)
		change     func(*KafkaCommit)
		isAccepted bool
	}
	expel := func(name string) func(*fixture) {
		return func(f *fixture) { f.c.Expel(func(user, _ string, _ bool) bool { return user == name }) }
	}
	rows := map[string]row{
		"member":                              {isAccepted: true},
		"next term":                           {before: (*fixture).restart, isAccepted: true},
		"next term after a snapshot":          {before: func(f *fixture) { f.apply(takeSnapshot, (*fixture).restart) }, isAccepted: true},
		"another user is expelled":            {before: expel("bob"), isAccepted: true},
		"expelled":                            {before: expel("ann")},
		"expelled in the next term":           {before: func(f *fixture) { f.apply((*fixture).restart, expel("ann")) }},
		"earlier generation":                  {change: func(r *KafkaCommit) { r.Generation = 0 }},
		"later generation":                    {change: func(r *KafkaCommit) { r.Generation++ }},
		"unknown member":                      {change: func(r *KafkaCommit) { r.ID = "n" }},
		"unknown member without a generation": {change: func(r *KafkaCommit) { r.ID, r.Generation = "n", -1 }},
		"session has ended":                   {before: func(f *fixture) { f.pass(2 * time.Minute) }},
		"after a seek":                        {before: seekTo(1)},
		"after lost records":                  {before: electUncleanly(2)},
		"full disk":                           {before: fillDisk},
		"deletion in progress":                {before: beginDeletion},
	}
	for name, join := range map[string]func(*fixture) int32{"classic": (*fixture).joinClassic, "consumer": (*fixture).joinConsumer} {
		prepare := func(f *fixture, row row) KafkaCommit {
			f.apply(commitAt(1))
			r := kafkaCommit("m", join(f), 4)
			f.apply(row.before)
			if row.change != nil {
				row.change(&r)
			}
			return r
		}
		t.Run(name, func(t *testing.T) {
			runRows(t, rows, func(f *fixture, row row) {
				r := prepare(f, row)
				code, fault := f.c.CommitKafka(f.Context(), groupName, r)
				f.expect("accepted", code == classicgroup.OK && fault == nil, row.isAccepted)
				f.expect("stored", f.stored().Positions[onlyPartition].Next == 4, row.isAccepted)
			})
		})
		t.Run(name+" in a transaction", func(t *testing.T) {
			runRows(t, rows, func(f *fixture, row row) {
				r := prepare(f, row)
				code, fault := f.c.StageKafka(f.Context(), groupName, inTransaction, r)
				f.expect("accepted", code == classicgroup.OK && fault == nil, row.isAccepted)
				f.expect("stored", len(f.stored().Pending) == 1, row.isAccepted)
			})
		})
	}
}

func TestKafkaClientCannotCommitInGroupOfAnotherKind(t *testing.T) {
	type row struct {
		before func(*fixture)
		want   classicgroup.Code
	}
	runRows(t, map[string]row{
		"text protocol":  {addMember, classicgroup.UnknownMember},
		"shared records": {createSharing, classicgroup.InconsistentProtocol},
	}, func(f *fixture, row row) {
		f.apply(row.before)
		code, _ := f.c.CommitKafka(f.Context(), groupName, kafkaCommit("", -1, 4))
		f.expect("OffsetCommit", code, row.want)
		code, _ = f.c.StageKafka(f.Context(), groupName, inTransaction, kafkaCommit("", -1, 4))
		f.expect("TxnOffsetCommit", code, row.want)
		joined, _ := f.c.JoinKafka(f.Context(), groupName, classicJoin("ann"))
		f.expect("JoinGroup", joined.Code, classicgroup.InconsistentProtocol)
	})
}
