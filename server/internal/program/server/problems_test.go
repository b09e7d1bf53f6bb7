//go:build linux || darwin

package server

import (
	"slices"
	"testing"
	"time"

	"github.com/trunkline-mq/trunkline/server/internal/program/config"
)

func TestGivenUpRecordsCountForAnHour(t *testing.T) {
	r, begin := rises{}, time.Now()
	for _, step := range []struct {
		minute int
		a, b   int64
		want   []string
	}{
		{0, 1, 0, []string{"a"}},
		{59, 1, 5, []string{"a", "b"}},
		{61, 1, 5, []string{"b"}},
		{200, 1, 2, []string{"b"}}, // b was reset
		{300, 1, 2, nil},
	} {
		got := r.update(map[string]int64{"a": step.a, "b": step.b}, begin.Add(time.Duration(step.minute)*time.Minute))
		if !slices.Equal(got, step.want) {
			t.Errorf("minute %d: %v, want %v", step.minute, got, step.want)
		}
	}
}

func TestOpenStoreIsAProblemOnlyWithUsersAndBeyondLoopback(t *testing.T) {
	near, far := []string{"localhost:1", "[::1]:1"}, []string{"127.0.0.1:1", "store.example:1"}
	for name, test := range map[string]struct {
		cfg           config.Config
		open, problem bool
	}{
		"embedded":                {config.Config{}, false, false},
		"ZooKeeper on loopback":   {config.Config{Zookeeper: config.Zookeeper{Servers: near}}, true, false},
		"ZooKeeper":               {config.Config{Zookeeper: config.Zookeeper{Servers: far}}, true, true},
		"ZooKeeper with a digest": {config.Config{Zookeeper: config.Zookeeper{Servers: far, Digest: "u:p"}}, false, false},
		"etcd":                    {config.Config{Etcd: config.Etcd{Servers: far, CAFile: "/ca"}}, true, true},
		"etcd with a user":        {config.Config{Etcd: config.Etcd{Servers: far, User: "u"}}, false, false},
		"etcd with a certificate": {config.Config{Etcd: config.Etcd{Servers: far, CertFile: "/c"}}, false, false},
	} {
		if e := exposureOf(test.cfg); (e.What != "") != test.open || e.isNote(false) != test.open || e.isNote(true) != (test.open && !test.problem) {
			t.Errorf("%s: %+v", name, e)
		}
	}
}
