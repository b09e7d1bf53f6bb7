package pluginpool

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/trunkline-mq/trunkline/plugins/host"
	"github.com/trunkline-mq/trunkline/server/internal/broker/launch"
)

func TestSlowVoterLengthensTimeLimitsForAWhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		want := func(limit time.Duration) {
			t.Helper()
			if got := p.Stretch(2 * time.Second); got != limit {
				t.Errorf("got %v, want %v", got, limit)
			}
		}
		want(2 * time.Second)
		p.NoteSlowVoter()
		<-time.After(time.Minute)
		want(8 * time.Second)
		<-time.After(slowVoterTime)
		want(2 * time.Second)
	})
}

// notingLauncher keeps the description of the last plugin, and starts nothing.
type notingLauncher struct {
	launch.Launcher
	spec launch.Spec
}

func (l *notingLauncher) Supervise(spec launch.Spec, _ host.Options) launch.Supervisor {
	l.spec = spec
	return nil
}

func TestSlowVoterLengthensTheCallsOfTheMetadataPlugin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := new(notingLauncher)
		p := Pool{opt: Options{Launcher: l, Metadata: Metadata{Name: "quorum", Config: []byte("{}")}}}
		p.newMetadataSupervisor()
		p.NoteSlowVoter()
		if l.spec.Stretch == nil || l.spec.Stretch(time.Second) != slowVoterFactor*time.Second {
			t.Error("the plugin keeps its usual time limit")
		}
	})
}
