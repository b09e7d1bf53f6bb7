package pluginpool

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/internal/system/vfs"
	"github.com/trunkline-mq/trunkline/protocol/partition"
	"github.com/trunkline-mq/trunkline/server/internal/catalog"
	"github.com/trunkline-mq/trunkline/server/internal/datadir"
)

// restarted returns a pool that starts no process, for a broker whose file has a configuration of the partitioner p.
func restarted(t *testing.T, dir, secret string, inFile *string) *Pool {
	p, err := New(Options{
		Data: &datadir.Dir{FS: vfs.OS(), Path: dir}, Launcher: new(notingLauncher), Logger: slog.New(slog.DiscardHandler),
		Secret: func() []byte { return []byte(secret) },
		ThirdParty: func() (ThirdParty, error) {
			return ThirdParty{Named: map[string]map[string]ThirdPartyPlugin{KindPartitioner: {"p": {Config: []byte(*inFile)}}}}, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	p.spawn = func(func(context.Context) error) {}
	return p
}

func TestTopicKeepsItsConfigurationWhateverTheFileSays(t *testing.T) {
	const accepted, changed = `{"a":1}`, `{"a":2}`
	for name, c := range map[string]struct {
		secret string // the cluster secret after the broker's restart
		named  string // the secret and the configuration in the digest that the topic then names; empty: it is deleted
		want   string
	}{
		"refused change":                   {"old", "old " + accepted, accepted},
		"change accepted while it is down": {"old", "old " + changed, changed},
		"first broker with a new secret":   {"new", "old " + accepted, accepted},
		"last broker with a new secret":    {"new", "new " + accepted, accepted},
		"no topic is left":                 {"old", "", changed},
	} {
		dir := t.TempDir()
		before := restarted(t, dir, "old", new(accepted))
		id := ConfigID{"p", before.Digest([]byte(accepted))}
		if _, fault := before.Partitioner(id); fault != nil {
			t.Fatal(fault)
		}
		before.Use([]ConfigID{id})

		var topics []catalog.Topic
		id.Digest = AnyConfig
		if secret, config, ok := strings.Cut(c.named, " "); ok {
			id.Digest = restarted(t, t.TempDir(), secret, new("")).Digest([]byte(config))
			topics = []catalog.Topic{{Plan: partition.Plan{Partitioner: "p"}, Reference: catalog.Reference{File: "f", Config: id.Digest}}}
		}
		after := restarted(t, dir, c.secret, new(changed))
		after.Retain(topics)
		one, _ := after.Partitioner(id)
		forNewTopics, _ := after.Partitioner(ConfigID{"p", AnyConfig})
		if string(one.config.text) != c.want || forNewTopics != one || topics != nil && !one.HasConfig(id.Digest) {
			t.Errorf("%s: the topic gets %s, and a new topic %s", name, one.config.text, forNewTopics.config.text)
		}
	}
}

func TestBrokerThatMissedAChangeFindsItInItsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inFile := `{"a":1}`
		p := restarted(t, t.TempDir(), "secret", &inFile)
		old, _ := p.Partitioner(ConfigID{"p", AnyConfig})
		p.Use([]ConfigID{{"p", old.Config()}})
		inFile = `{"a":2}`
		id := ConfigID{"p", p.Digest([]byte(inFile))}
		next, _ := p.Partitioner(id)
		p.Use([]ConfigID{id})
		if listed, _ := p.Partitioner(ConfigID{"p", AnyConfig}); listed != next || next == old || len(p.accepted.of("p")) != 2 {
			t.Fatalf("the topic gets %s, and a new topic %s", next.config.text, listed.config.text)
		}
		<-time.After(unusedTime)
		p.Use([]ConfigID{id})
		if stored := p.accepted.of("p"); p.find(ConfigID{"p", old.Config()}) != nil || len(stored) != 1 || stored[0].ConfigID != id {
			t.Errorf("the old configuration remains: %s", stored)
		}
	})
}
